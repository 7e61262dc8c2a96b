import { expect, it } from 'vitest';
import { clusterOf } from '../../../../test/support/lab-result.ts';
import { filesWith } from '../../../../test/support/patroni-rules.ts';
import { misplacedIn } from './misplaced.ts';
import { readingsOf } from './reading.ts';

const PG = 'bootstrap.dcs.postgresql';

it.each([
  [`${PG}.synchronous_mode`, 'bootstrap.dcs.synchronous_mode'],
  [`${PG}.parameters.use_pg_rewind`, 'postgresql.use_pg_rewind'],
  [`${PG}.initdb`, 'bootstrap.initdb'],
  ['bootstrap.dcs.pg_hba', 'postgresql.pg_hba'],
  ['postgresql.watchdog', 'watchdog'],
  ['nosync', 'tags.nosync'],
  ['postgresql.use_slots', `${PG}.use_slots`],
  ['postgresql.parameters.wal_keep_size', `${PG}.parameters.wal_keep_size`],
  ['bootstrap.dcs.synchronous_commit', `${PG}.parameters.synchronous_commit`],
])('the check warns that the misplaced Patroni setting %s belongs at %s', (id, place) => {
  const warningsOf = (both = {}) => misplacedIn(clusterOf(...filesWith({ both }))).warnings;
  expect(warningsOf({ [id]: 'on' })).toEqual([
    { id, text: expect.stringContaining(` is ${place}.`) },
  ]);
  expect(warningsOf({ [place]: 'on' })).toEqual([]);
});

it('a configuration key that Patroni never reads is listed as unread, without a warning', () => {
  const both = { 'bootstrap.dcs.pg_version': 15, 'bootstrap.dcs.name': 'a', 'ctl.password:x': 1 };
  const cluster = clusterOf(...filesWith({ both }));
  expect(readingsOf(cluster)).toEqual([]);
  const unread = ['bootstrap.dcs.pg_version', 'bootstrap.dcs.name', 'ctl.password:***'];
  expect(misplacedIn(cluster)).toEqual({ warnings: [], unread });
});
