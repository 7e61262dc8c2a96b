import { expect, it } from 'vitest';
import { clusterOf } from '../../../../test/support/lab-result.ts';
import { filesWith } from '../../../../test/support/patroni-rules.ts';
import type { Settings } from '../../config/options.ts';
import { misplacedIn } from './misplaced.ts';
import { readingsOf } from './reading.ts';

const PG = 'bootstrap.dcs.postgresql';
const warningsOf = (both: Settings) => misplacedIn(clusterOf(...filesWith({ both }))).warnings;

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
  expect(warningsOf({ [id]: 'other' })).toMatchObject([
    { id, text: expect.stringContaining(` is ${place}.`) },
  ]);
  expect(warningsOf({ [place]: 'on' })).toEqual([]);
});

it.each<[string, unknown]>([
  [`${PG}.synchronous_mode`, true],
  ['bootstrap.failsafe_mode', false],
  ['bootstrap.dcs.watchdog', { mode: 'required' }],
  ['bootstrap.dcs.tags', { nofailover: true }],
  ['postgresql.parameters.wal_keep_size', '2GB'],
  ['bootstrap.dcs.synchronus_mode', true],
  ['bootstrap.dcs.synchronous-mode', true],
  ['bootstrap.dcs.Synchronous_Mode', true],
  ['bootstrap.dcs.sync_mode', true],
  ['bootstrap.dcs.failsafe', true],
  ['watchdgo', { mode: 'required' }],
  ['watchdog.mod', 'required'],
  ['tags.no_failover', true],
  [`${PG}.use_pgrewind`, true],
  [`${PG}.parameters.synchronous_comit`, 'remote_apply'],
  ['bootstrap.dcs.synchronous_mode', 'ture'],
  ['watchdog.mode', 'requierd'],
])('it is a fault that Patroni ignores %s: %j', (id, value) => {
  expect(warningsOf({ [id]: value })).toMatchObject([{ id, status: 'failed' }]);
});

it.each<Settings>([
  { 'postgresql.parameters': { wal_level: 'hot_standby', max_wal_senders: '10' } },
  { 'postgresql.use_slots': 'on' },
  { replicatefrom: false },
  {
    site: 'east',
    'bootstrap.dcs': { synchronous_cross_site: 'Prefer_Remote', primary_race_backoff: 9 },
  },
  {
    postgresql: { parameters_primary: { work_mem: 9 }, pg_ident_replica: [], rewind: ['progress'] },
  },
  { 'bootstrap.dcs.use_pg_rewind': true },
  { 'bootstrap.dcs.synchronous_mode': 'quorum', 'watchdog.mode': false },
  { 'bootstrap.dcs.synchronous_mode': '$MODE' },
  { tags: { sync: 'daily', nosync: false } },
  { 'postgresql.parameters': { Synchronous_Commit: 'on', synchronized_standby_slots: 'a' } },
])('%j is no finding, since it is in effect or equals what is', (both) => {
  expect(warningsOf(both)).toEqual([]);
});

it.each<Settings>([
  { 'postgresql.parameters.max_connections': 500 },
  { 'bootstrap.dcs.tags': { nofailover: false } },
])('%j is ignored, but that harms no failover', (both) => {
  expect(warningsOf(both)).toMatchObject([{ status: 'conditional' }]);
});

it.each<[string, Settings, string]>([
  ['bootstrap.postgresql', { use_pg_rewind: false }, 'use_pg_rewind'],
  ['bootstrap.postgresql', { parameters: { wal_keep_size: '2GB' } }, 'wal_keep_size'],
  ['bootstrap.dcs.parameters', { archive_mode: 'on', work_mem: '8MB' }, 'archive_mode'],
  ['bootstrap.dcs.postgres', { parameters: { wal_level: 'logical' } }, 'wal_level'],
  ['dcs', { synchronous_mode: true, ttl: 20 }, 'synchronous_mode'],
])('it is a fault that Patroni ignores the block %s: %j', (id, block, key) => {
  const text = expect.stringContaining(`, and with it ${key}.`);
  expect(warningsOf({ [id]: block })).toMatchObject([{ id, status: 'failed', text }]);
});

it.each<[Settings, string]>([
  [{ 'bootstrap.postgresql': { use_pg_rewind: true, parameters: { work_mem: 9 } } }, 'conditional'],
  [{ 'postgresql.parameters.max_wal_senders': 5 }, 'conditional'],
  [{ 'postgresql.parameters.max_wal_senders': 11 }, 'failed'],
  [
    {
      'postgresql.parameters.max_replication_slots': 15,
      [`${PG}.parameters.max_replication_slots`]: 20,
    },
    'conditional',
  ],
  [
    { 'postgresql.parameters.wal_keep_size': '1GB', [`${PG}.parameters.wal_keep_size`]: 2048 },
    'conditional',
  ],
  [
    { 'postgresql.parameters.wal_keep_size': '3GB', [`${PG}.parameters.wal_keep_size`]: 2048 },
    'failed',
  ],
  [
    { 'postgresql.parameters.wal_keep_segments': 64, [`${PG}.parameters.wal_keep_size`]: '1GB' },
    'conditional',
  ],
  [{ 'postgresql.parameters.wal_keep_segments': 9 }, 'failed'],
  [
    { 'postgresql.parameters.wal_level': 'replica', [`${PG}.parameters.wal_level`]: 'logical' },
    'conditional',
  ],
  [{ 'postgresql.parameters.wal_level': 'logical' }, 'failed'],
  [{ [`${PG}.parameters_primary.wal_keep_size`]: '2GB' }, 'failed'],
  [{ 'postgresql.parameters_replica.synchronous_comit': 'on' }, 'failed'],
  [{ 'bootstrap.dcs.synchronous_cross_site': 'remote' }, 'failed'],
  [{ [`${PG}.synchronous_cross_site`]: 'remote_only' }, 'failed'],
])('%j is judged by the value that applies: %s', (both, status) => {
  expect(warningsOf(both)).toMatchObject([{ status }]);
});

it('a configuration key that Patroni never reads is listed as unread, without a warning', () => {
  const both = { 'bootstrap.dcs.pg_version': 15, 'bootstrap.dcs.name': 'a', 'ctl.password:x': 1 };
  const cluster = clusterOf(...filesWith({ both }));
  expect(readingsOf(cluster)).toEqual([]);
  const unread = ['bootstrap.dcs.pg_version', 'bootstrap.dcs.name', 'ctl.password:***'];
  expect(misplacedIn(cluster)).toEqual({ warnings: [], unread });
});
