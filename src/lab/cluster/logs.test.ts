import { expect, it } from 'vitest';
import { postgresErrorIn } from './logs.ts';

const FORKED = 'new timeline 2 forked off current database system timeline 1';

it.each([
  [['[1] FATAL:  could not access file "x"', 'Traceback (most'], 'could not access file "x"'],
  [['initdb: error: invalid locale name'], 'initdb: error: invalid locale name'],
  [['LOG:  invalid value', 'FATAL:  configuration file "c" contains errors'], 'invalid value'],
  [[`[1] LOG:  ${FORKED}`, 'FATAL:  could not start WAL streaming'], FORKED],
  [[`LOG:  ${FORKED}`, 'LOG:  started streaming WAL'], undefined],
  [['FATAL:  the database system is starting up'], undefined],
])(
  'postgresErrorIn extracts the cause of a PostgreSQL failure, if any, from the log lines %j',
  (lines, reason) => {
    expect(postgresErrorIn(lines)).toBe(reason);
  },
);
