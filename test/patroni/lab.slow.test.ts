// The Patroni lab through a failover, a loss of quorum and a restart. Needs PostgreSQL and Patroni.
import { once } from 'node:events';
import { chmodSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import {
  ask,
  isInstalled,
  LAB_MS_MAX,
  labDir,
  launch,
  leaderIn,
  left,
  sql,
  start,
  untilNothingIsLeft,
  useLab,
} from '../support/patroni-lab.ts';

useLab();

it.runIf(isInstalled)(
  'patroni: a lab fails over, and leaves nothing behind',
  async () => {
    const killed = await start('--nodes', '2', '--tls');
    await sql("create table t as select 'kept' as word");
    expect(leaderIn(await ask('list'))).toBe('pg1');
    const failover = await ask('failover');
    expect(leaderIn(failover)).toBe('pg2');
    expect(failover).toMatch(/^pg2 is the leader after .*^Verdict/ms);
    expect(failover).toMatch(/Writes were unavailable for.*All replicas follow pg2/s);
    expect(await sql('select word from t')).toBe('kept');
    await expect(ask('kill', 'pg7')).rejects.toThrow(
      'expected one of pg1, pg2, etcd1, etcd2, etcd3',
    );
    await expect(ask('cut', 'etcd1')).rejects.toThrow('expected one of pg1, pg2');
    await expect(ask('latency', 'slow')).rejects.toThrow('expected a duration');
    await expect(ask('heal', 'pg1')).rejects.toThrow('usage: heal');

    const outage = await ask('dcs-outage');
    expect(outage).toMatch(/pg2 +demot.*^ +Writes have been unavailable for/ms);
    expect(outage).toMatch(/and still are\..*^The fault lasts until "heal"\.$/ms);
    await expect(sql('create table u ()')).rejects.toThrow('read-only');
    expect(await ask('heal')).toMatch(/succeed on pg.*^ +Writes were unavailable for [\d.]+ s\./ms);

    killed.kill('SIGKILL');
    await untilNothingIsLeft();

    const again = await start();
    expect(await sql('select word from t')).toBe('kept');
    const ended = once(again, 'exit');
    await ask('stop');
    expect(left()).toEqual([]);
    expect(await ended).toEqual([0, null]);
  },
  LAB_MS_MAX,
);

it.runIf(isInstalled)(
  'patroni: creating a lab in <dir> does not touch an existing <dir>.new directory',
  async () => {
    const dir = join(labDir(), 'lab');
    chmodSync(labDir(), 0o755);
    mkdirSync(`${dir}.new`);
    writeFileSync(join(`${dir}.new`, 'notes.txt'), 'mine');
    const lab = launch(['--dir', dir, '--members', '1']);
    await lab.printed(/Wrote commented/);
    lab.child.kill('SIGINT');
    expect(await lab.exitCode).toBe(0);
    expect(readdirSync(labDir()).sort()).toEqual(['lab', 'lab.new']);
    expect(readdirSync(`${dir}.new`)).toEqual(['notes.txt']);
  },
  LAB_MS_MAX,
);
