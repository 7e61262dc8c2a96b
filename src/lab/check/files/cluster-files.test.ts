import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { clusterOf } from '../../../../test/support/lab-result.ts';
import { UserConfig } from '../../config/user-config.ts';
import { readCluster } from './cluster-files.ts';

function read(files: Readonly<Record<string, string>>) {
  const dir = mkdtempSync(join(tmpdir(), 'cluster-files-'));
  onTestFinished(() => rmSync(dir, { recursive: true }));
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(dir, name)), { recursive: true });
    writeFileSync(join(dir, name), text);
  }
  const tops = new Set(Object.keys(files).map((name) => join(dir, name.replace(/\/.*/, ''))));
  return readCluster([...tops]);
}

it('the check merges a configuration directory as Patroni does, and gives show-config output precedence', () => {
  const cluster = read({
    'conf/2.yaml': 'tags: {nosync: null, clonefrom: true}',
    'conf/1.yml': 'tags: {nosync: true}\nbootstrap: {dcs: {ttl: 99, pause: true}}',
    'conf/3.yml.bak': 'tags: {nostream: true}',
    live: 'ttl: 40',
  });
  expect(cluster.optionsFor(3)).toEqual({
    settings: { tags: { clonefrom: true }, bootstrap: { dcs: { ttl: 40 } } },
  });
});

it('the check reads show-config output as dynamic configuration despite a misplaced watchdog key', () => {
  const { dynamic } = read({ a: 'etcd3: {}\npostgresql: {}', live: 'ttl: 30\nwatchdog: {}' });
  expect(dynamic).toEqual({ ttl: 30, watchdog: {} });
});

it.each([
  [{ 'd/a.yml': 'name: a', 'd/b.yml': 'name: b' }, 'files of several nodes'],
  [{ 'd/a.txt': '' }, 'no .yml or .yaml file'],
  [{ a: 'ttl: 20', b: 'loop_wait: 2' }, 'both look like the output of show-config'],
  [{ a: 'name: a\nloop_wait: 2\nttl: 20' }, 'dynamic settings go under bootstrap.dcs'],
  [{ a: 'services: {}' }, 'expected a patroni.yml'],
  [{ a: 'tags: {nofailover: true}', b: 'tags: {failover_priority: 0}' }, 'forbid a promotion'],
])('the check refuses the invalid configuration files %j', (files, error) => {
  expect(() => read(files)).toThrow(error);
});

it('the check maps real node names to lab names, and puts a promotable node first', () => {
  const cluster = clusterOf(
    { name: 'db-c.dc2', tags: { nofailover: true, replicatefrom: 'db-b' } },
    { name: 'db-a', watchdog: { mode: 'required' } },
    { name: 'db-b' },
    {
      ttl: 30,
      slots: { db_c_dc2: null, feed: { database: 'shop', plugin: 'wal2json' } },
      postgresql: { parameters: { synchronous_standby_names: 'ANY 1 ("db-b", db-c.dc2)' } },
    },
  );
  const options = cluster.optionsFor(3);
  expect(options.nodeOverrides?.['pg2']).toMatchObject({ tags: { replicatefrom: 'pg3' } });
  expect(options.settings?.['bootstrap']).toMatchObject({
    dcs: {
      slots: { pg2: null, feed: { database: 'postgres', plugin: 'test_decoding' } },
      postgresql: { parameters: { synchronous_standby_names: 'ANY 1 ("pg3", pg2)' } },
    },
  });
  expect(cluster.withLabNames('db-a=db-a,etcd1/b=db-b')).toBe('db-a=pg1,etcd1/b=pg3');
  expect(JSON.stringify(new UserConfig(options).changes)).not.toMatch(/no watchdog|replicatefrom/);
});

const CHANGE = { 'bootstrap.dcs.failsafe_mode': true, 'watchdog.mode': 'required' };

const WATCHDOG = { watchdog: { mode: 'required' } };

it.each([
  [
    'keeps the other settings',
    { a: 'bootstrap:\n  dcs:\n    ttl: 30\n' },
    [{ bootstrap: { dcs: { ttl: 30, failsafe_mode: true } }, ...WATCHDOG }],
  ],
  [
    'fills an empty section',
    { a: 'bootstrap:\nwatchdog:\n' },
    [{ bootstrap: { dcs: { failsafe_mode: true } }, ...WATCHDOG }],
  ],
  [
    "adds a node's file to the output of show-config",
    { a: 'ttl: 30\n' },
    [{ ttl: 30, failsafe_mode: true }, WATCHDOG],
  ],
])('applying a recommended change to Patroni configuration files %s', (_, files, expected) => {
  const { sources } = read(files).changed(CHANGE);
  expect(sources.map(({ settings }) => settings)).toEqual(expected);
});
