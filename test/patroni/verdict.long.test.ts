// The verdict of the Patroni lab on real Patroni, compared with what psql sees.
import { describe, expect, it } from 'vitest';
import {
  ask,
  eventually,
  isInstalled,
  LAB_MS_MAX,
  leaderIn,
  patronictl,
  pidsOf,
  sql,
  start,
  useLab,
} from '../support/patroni-lab.ts';

useLab();

const numberIn = (text: string, pattern: RegExp): number => Number(pattern.exec(text)?.[1]);
const canWrite = (node: number): Promise<string> => sql('select true', node).catch(() => 'f');

describe.runIf(isInstalled)('the verdict of the Patroni lab', { timeout: LAB_MS_MAX }, () => {
  it('reports two primaries and lost rows after Patroni is frozen from outside the lab', async () => {
    await start('--nodes', '2', '--members', '1');
    const [patroni = Number.NaN] = pidsOf(/patroni .*pg1\.yml/);
    process.kill(patroni, 'SIGSTOP');
    try {
      await ask('latency', '10ms');
      await eventually(() => canWrite(2)).toBe('t');
      expect(await canWrite(1)).toBe('t');
      await eventually(() => ask('verdict')).toMatch(/SPLIT BRAIN.*Durability: unknown/s);
    } finally {
      process.kill(patroni, 'SIGCONT');
    }
    expect(await ask('heal')).toMatch(/SPLIT BRAIN: pg1 and pg2.*LOST WRITES/s);

    // The rows are numbered without gaps, so each one that psql misses is accounted for.
    const verdict = await ask('verdict');
    const missing = Number(await sql('select max(id) + 1 - count(*) from etcd_node_lab.writes'));
    const certain = numberIn(verdict, /lacks (\d+)/) + numberIn(verdict, /(\d+) failed/);
    expect(missing).toBeGreaterThanOrEqual(certain);
    expect(missing).toBeLessThanOrEqual(certain + numberIn(verdict, /(\d+) unknown/));
  });

  it("reports no lost rows after the primary's Patroni is frozen in synchronous mode", async () => {
    await start('--nodes', '2', '--members', '1', '--sync');
    await ask('patroni-hang');
    await eventually(() => canWrite(2)).toBe('t');
    await eventually(() => ask('verdict')).toMatch(/No two nodes.*pg1 and pg2 are primaries/s);
    // Patroni 3.0.2 could take the leader key back when it wakes.
    await ask('kill', 'pg1');
    await ask('start', 'pg1');
    await eventually(() => ask('verdict')).toMatch(
      /No two nodes.*No acknowledged row is missing from pg2.*All replicas follow/s,
    );
  });

  it("reports a stall for a frozen PostgreSQL, and unknown if the lab's table is dropped", async () => {
    await start('--nodes', '2', '--members', '1');
    const frozen = await ask('freeze-postgres', 'for', '5s');
    expect(frozen).toContain('STALL on pg1');
    expect(numberIn(frozen, /Longest stall: ([\d.]+)/)).toBeGreaterThan(3);

    await sql('drop table etcd_node_lab.writes');
    await eventually(() => ask('verdict')).toMatch(
      /Availability: unknown.*primaries: unknown.*Durability: unknown.*Replicas: unknown/s,
    );
  });

  it('reports no lost rows after a switchover to the synchronous standby; another target is refused', async () => {
    await start('--members', '1');
    await ask('kill', 'pg2');
    await patronictl('edit-config', '--force', '--quiet', '--set', 'synchronous_mode=true');
    await eventually(() => patronictl('list')).toMatch(/pg3 .*Sync Standby/);
    await ask('start', 'pg2');
    await eventually(() => ask('verdict')).toContain('All replicas follow pg1');
    await eventually(() => patronictl('list')).toMatch(/pg2 .*Replica +\| (running|streaming)/);

    await expect(ask('switchover', 'pg2')).rejects.toThrow(/refused the switchover: 412.*sync/);
    const output = await ask('switchover');
    expect(leaderIn(output)).toBe('pg3');
    expect(output).toMatch(/were unavailable.*No two nodes.*No acknowledged row is missing/s);
  });
});
