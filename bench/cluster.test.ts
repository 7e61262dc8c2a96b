import { tmpdir } from 'node:os';
import { expect, it, onTestFinished, vi } from 'vitest';
import { Cluster } from './cluster.ts';

/** The second of three members leads once it has been asked `times` times. */
function electedAfter(times: number): Cluster {
  const cluster = new Cluster({} as never, tmpdir());
  onTestFinished(() => cluster.remove());
  let asked = 0;
  for (const isLeader of [() => false, () => ++asked > times, () => false]) {
    cluster.members.push({ isLeader, stop() {} } as never);
  }
  return cluster;
}

it('the search for the leader waits for an election', async () => {
  const cluster = electedAfter(2);
  expect(await cluster.leader()).toBe(cluster.members[1]);
});

it('the search for the leader fails if none is elected', async () => {
  const cluster = electedAfter(Number.POSITIVE_INFINITY);
  let nowMs = 0;
  const now = vi.spyOn(performance, 'now').mockImplementation(() => {
    nowMs += 10_000;
    return nowMs;
  });
  onTestFinished(() => now.mockRestore());
  await expect(cluster.leader()).rejects.toThrow('not within 30 s: the cluster has a leader');
});
