import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { SETTINGS } from '../../../test/support/lab-result.ts';
import type { Lab } from '../cluster/lab.ts';
import { synchronousModeOf } from '../config/features.ts';
import { ignoredByPatroni, ignoredByPostgres, readIgnored } from './settings.ts';

it.each([
  ['3.0.2', ['tags.failover_priority', 'bootstrap.dcs.synchronous_mode', 'bootstrap.dcs.ttl']],
  ['4.1.5', ['bootstrap.dcs.ttl']],
])('the lab lists the settings that Patroni %s ignores or adjusts', (version, paths) => {
  const dcs = { ttl: 5, loop_wait: 10, synchronous_mode: 'quorum' };
  const file = { bootstrap: { dcs }, tags: { failover_priority: 0, nostream: false } };
  const effective = { ...SETTINGS, synchronous_mode: synchronousModeOf('quorum', version) };
  expect([...ignoredByPatroni(file, effective, version, 3)].map(([path]) => path)).toEqual(paths);
});

it('the lab lists the parameters that PostgreSQL does not use, whatever their spelling', () => {
  const parameters = {
    wal_level: 'hot_standby',
    fsync: true,
    Work_Mem: '1024kB',
    max_connections: 7,
    absent: 1,
  };
  const rows = [
    { name: 'wal_level', written: 'replica', shown: 'replica' },
    { name: 'fsync', written: 'True', shown: 'on' },
    { name: 'work_mem', written: '1024kB', shown: '1MB' },
    { name: 'max_connections', written: '100', shown: '100' },
  ];
  expect([...ignoredByPostgres({ postgresql: { parameters } }, rows)]).toEqual([
    ['postgresql.parameters.max_connections', 'PostgreSQL runs with 100'],
    ['postgresql.parameters.absent', expect.stringContaining('no such parameter')],
  ]);
});

it('the lab reads the settings of a standby that is being restarted', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'settings-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const restapi = { connect_address: 'a' };
  const postgresql = { ...restapi, data_dir: 'data' };
  writeFileSync(join(folder, 'pg1.yml'), JSON.stringify({ restapi, postgresql }));
  writeFileSync(join(folder, 'pg2.yml'), JSON.stringify({ restapi, postgresql, tags: { dc: 1 } }));
  const ofStandby = vi.fn().mockRejectedValueOnce(new Error('ECONNREFUSED')).mockResolvedValue([]);
  const lab = {
    ...{ folder, nodes: ['pg1', 'pg2'], end: new AbortController() },
    ...{ versions: { patroni: '4', postgres: '15' }, timeline: { record: { roles: [] } } },
    ...{ processes: { isActive: () => true }, watchdogs: { isArmed: () => false } },
    probes: {
      nodesThatAre: () => ['pg1'],
      query: (node: string) => (node === 'pg2' ? ofStandby() : []),
    },
  };
  expect(await readIgnored(lab as unknown as Lab)).toMatchObject([{ path: 'tags.dc' }]);
});
