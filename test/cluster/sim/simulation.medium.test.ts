/** The simulation is deterministic, and healed members agree. `seeds.slow.test.ts` runs many seeds. */

import { describe, expect, it } from 'vitest';
import { must } from '../../../src/base/assert.ts';
import type { StateMachine } from '../../../src/replica/apply/state-machine.ts';
import { Cluster } from './cluster.ts';
import { areEqual, simulate } from './simulation.ts';

describe('a simulation', () => {
  it.each([1, 2, 3, 4, 5, 8, 13])(
    'gives the same trace when run twice with seed %d',
    async (seed) => {
      const once = await simulate(seed);
      expect(once.failure).toBeNull();
      const again = await simulate(seed, { isVerbose: true });
      expect(again.traceHash).toBe(once.traceHash);
      expect(again.events).toBe(once.events);
      expect(again.lines.length).toBeGreaterThan(100);
    },
  );

  it('gives different traces for different seeds', async () => {
    const hashes = new Set<string>();
    for (const seed of [21, 23, 25]) hashes.add((await simulate(seed)).traceHash);
    expect(hashes.size).toBe(3);
  });
});

describe('the consistency check between members', () => {
  const renamed = { name: 'other', clientUrls: [] };

  async function healthy() {
    const cluster = new Cluster(1, { initialMembers: 3, isStorm: false, isVerbose: false });
    for (const machine of cluster.machines) machine.boot();
    const pass = (ms: number) => cluster.timeline.run(cluster.timeline.nowMs + ms, () => false);
    await pass(20_000);
    return { cluster, pass, one: must(cluster.running[0], 'a member') };
  }

  it('retries if an entry is applied during the comparison', async () => {
    const { cluster, pass, one } = await healthy();
    const { memberId } = one.replica;
    const { store } = one.replica.view() as StateMachine;
    const hashKv = store.hashKv.bind(store);
    store.hashKv = async (revision) => {
      await new Promise<void>((resolve) => cluster.timeline.after(1000, resolve));
      return hashKv(revision);
    };
    const compared = areEqual(cluster.running);
    const request = { memberId, memberAttributes: renamed };
    const proposed = one.replica.propose('clusterMemberAttrSet', request);
    await pass(2000);
    await proposed;
    await expect(compared).resolves.toBe(false);
    const again = areEqual(cluster.running);
    await pass(2000);
    await expect(again).resolves.toBe(true);
  });

  it('detects diverged members', async () => {
    const { cluster, one } = await healthy();
    (one.replica.view() as StateMachine).members.publish(one.replica.memberId, renamed.name, []);
    await expect(areEqual(cluster.running)).rejects.toThrow('members differ');
  });
});
