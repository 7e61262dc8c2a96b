// Every fault of the Patroni lab, against real Patroni. Each takes about 45 s.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import {
  ask,
  etcdctl,
  eventually,
  isInstalled,
  LAB_MS_MAX,
  labDir,
  leaderIn,
  patronictl,
  sql,
  start,
  untilNothingIsLeft,
  useLab,
} from '../support/patroni-lab.ts';

useLab();

describe.runIf(isInstalled)('the Patroni lab', { timeout: LAB_MS_MAX }, () => {
  it.each(['etcd3', 'etcd'])(
    'with --dcs %s keeps PostgreSQL writable without an etcd quorum only in failsafe mode',
    async (dcs) => {
      await start('--nodes', '2', '--dcs', dcs, '--failsafe');
      expect(await ask('dcs-outage')).toMatch(
        /failsafe mode is enabled.*Writes: \d+ acknowledged, 0 failed/s,
      );
      await sql('create table written_without_quorum ()');
      await ask('heal');

      await ask('failsafe', 'off');
      expect(await ask('dcs-outage')).toMatch(/demot.*have been unavailable for/s);
      await expect(sql('create table refused ()')).rejects.toThrow('read-only');
      expect(await ask('heal')).toContain('Writes were unavailable for');
      expect(await sql('select count(*) from written_without_quorum')).toBe('0');
    },
  );

  it('recovers from a cut etcd connection, high etcd latency and a full etcd quota', async () => {
    await start('--nodes', '2', '--tls');
    expect(await ask('cut')).toMatch(/pg1 +demot.*pg2 +promoted/s);
    expect(await ask('list')).toContain('Fault: pg1 is cut off');
    expect(leaderIn(await ask('heal'))).toBe('pg2');

    const log = () => readFileSync(join(labDir(), 'pg2.log'), 'utf8');
    const from = log().length;
    expect(await ask('latency', '6s', 'pg2')).toMatch(/pg2 +demot/);
    // Until pg2 has seen the new leader, Patroni before 3.0.3 would overwrite the leader key.
    await eventually(() => log().slice(from)).toMatch(/Lock owner: pg1|following a leader \(pg1/);
    expect(await ask('heal')).toMatch(
      /Writes were unavailable for.*No acknowledged row is missing.*All replicas follow pg1/s,
    );

    expect(await ask('fill-quota')).toContain('database space exceeded');
    await ask('stop');
    // Patroni could not get a lease if the alarm were still raised.
    await start();
    await sql('create table recovered ()');
    expect(await ask('heal')).toBe('No fault is active.\n');
  });

  it('in failsafe mode keeps a primary that loses etcd, but demotes one that is fully isolated', async () => {
    await start('--nodes', '2', '--failsafe');
    for (const fault of [['black-hole'], ['dcs-hang'], ['cut-member', 'etcd2', 'leader']]) {
      const output = await ask(...fault, 'for', '25s');
      expect(output).toMatch(/pg1 +continue to run as a leader.* 0 failed.*No acknowledged row/s);
    }
    const isolated = await ask('partition');
    expect(isolated).toMatch(/pg1 +demoting self because DCS/);
    await eventually(() => sql('select 1', 2)).toBe('1');
    expect(await ask('heal')).toMatch(/LOST WRITES: pg2 lacks [1-9].*All replicas follow pg2/s);
  });

  it.each(['etcd3', 'etcd'])(
    'restores etcd from a backup and wipes it, and replication continues (--dcs %s)',
    async (dcs) => {
      await start('--nodes', '2', '--dcs', dcs);
      await expect(ask('restore-dcs')).rejects.toThrow('there is no backup');
      await ask('backup-dcs');
      await ask('set', 'maximum_lag_on_failover=7654321');
      expect(await patronictl('show-config')).toContain('7654321');
      expect(await ask('restore-dcs')).toMatch(/with a new cluster token.*All replicas follow/s);
      expect(await patronictl('show-config')).not.toContain('7654321');
      await etcdctl('put', 'later', 'value');
      expect(await ask('wipe-dcs')).toMatch(/with a new cluster token.*All replicas follow/s);
      expect(await etcdctl('get', 'later')).toBe('');
    },
  );

  it('can kill PostgreSQL and Patroni separately, and leaves no process behind when it is killed itself', async () => {
    const lab = await start('--members', '1');
    const startedAt = () => sql('select pg_postmaster_start_time()');
    const first = await startedAt();
    expect(await ask('kill-postgres', 'for', '3s')).toMatch(/FAIL on pg1.*were unavailable/s);
    const second = await startedAt();
    expect(second).not.toBe(first);
    expect(await ask('kill-patroni', 'for', '1s')).toContain('the Patroni of pg');
    expect(await startedAt()).toBe(second);

    // Patroni gives up the leader key when a restart of PostgreSQL fails, so any node may lead now.
    const [replica, other] =
      leaderIn(await ask('list')) === 'pg3' ? ['pg2', 'pg3'] : ['pg3', 'pg2'];
    await ask('kill', replica);
    await expect(ask('freeze-postgres', replica)).rejects.toThrow(
      `PostgreSQL of ${replica} is not running`,
    );
    await expect(ask('cut-member', 'etcd1')).rejects.toThrow('etcd1 has no peers');
    expect(await ask('verdict')).toMatch(new RegExp(`Not following pg\\d: ${replica}`));

    const asked = Promise.allSettled([ask('freeze-postgres', other), ask('kill-patroni', 'pg1')]);
    await eventually(() => ask('list')).toMatch(/Fault: the P.*Fault: the P/s);
    lab.kill('SIGKILL');
    await asked;
    await untilNothingIsLeft();
  });
});
