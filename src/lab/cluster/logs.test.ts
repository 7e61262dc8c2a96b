import { mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { decisionIn, withoutArguments } from '../observe/timeline.ts';
import { errorsIn, keepLogs, postgresErrorIn } from './logs.ts';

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

it('the kept logs lack the passwords in logged commands, and keep the other lines', async () => {
  const dir = mkdtempSync(join(tmpdir(), 'logs-'));
  const lines = [
    'DETAIL:  The failed archive command was: push -p Secret-1 pg_wal/1',
    "ERROR: Failed to execute ['/bin/move', 'Secret-2', 'on_start']",
    'INFO: connecting to postgres://copy:Secret-3@db1 with password=Secret-4',
    'INFO: Trying to archive 000000010000000000000001: push -p Secret-5',
    'INFO: Trying to fetch the missing wal: pull -p Secret-6',
    'INFO: no action. I am (pg1), the leader with the lock',
  ];
  writeFileSync(join(dir, 'pg1.log'), lines.join('\n'));
  await keepLogs(dir, join(dir, 'kept.'));
  const kept = readFileSync(join(dir, 'kept.pg1.log'), 'utf8');
  expect(kept).not.toContain('Secret');
  expect(kept).toMatch(
    /was: push\n.*\/bin\/move.*\n.*db1.*\n.*: push\n.*: pull\n.*the leader with the lock$/,
  );
});

it.each([
  ['INFO: Running custom bootstrap script: init -p Secret', 'script: init'],
  ['ERROR: post_init script fill -p Secret returned non-zero code 1', 'fill returned non-zero'],
  ["ERROR: callback move -p Secret 'on_start' primary main failed", 'callback move failed'],
  ['ERROR: Exception when calling `drain -p Secret`: OSError()', 'calling `drain'],
])('the line "%s" is kept without the arguments of its command', (line, rest) => {
  expect(withoutArguments(line)).toContain(rest);
  expect(withoutArguments(line)).not.toContain('Secret');
});

it("the kept logs lack all that PostgreSQL's sessions log, but for the cause of their end", async () => {
  const dir = mkdtempSync(join(tmpdir(), 'logs-'));
  const ofSession = (text: string) => `2026-01-02 03:04:05.678 UTC [7] (session) ${text}`;
  const kept = [
    ofSession('FATAL:  no pg_hba.conf entry for host "10.0.0.2"'),
    '2026-01-02 03:04:05.678 UTC [6] LOG:  a message of the server',
    '\tand its second line',
    '2026-01-02 03:04:05,678 INFO: no action. I am (pg1), the leader with the lock',
  ];
  const lines = [
    ofSession('LOG:  statement: CREATE ROLE app'),
    "\tIN ROLE INFO PASSWORD 'Secret-1'",
    ofSession('ERROR:  syntax error at or near "Secret-2"'),
    ofSession("LOG:  statement: select '] (session) FATAL:  Secret-3'"),
    kept[0],
    ofSession("STATEMENT:  ALTER ROLE app PASSWORD 'Secret-4'"),
    ...kept.slice(1),
  ];
  writeFileSync(join(dir, 'pg1.log'), lines.join('\n'));
  await keepLogs(dir, join(dir, 'kept.'));
  expect(readFileSync(join(dir, 'kept.pg1.log'), 'utf8').split('\n')).toEqual(kept);
  const quoted = [errorsIn(lines as string[]), lines.map((line) => decisionIn(`${line}`))];
  expect(JSON.stringify(quoted)).not.toContain('Secret');
});
