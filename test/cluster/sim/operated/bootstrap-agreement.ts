/** Interrupts a bootstrap under `--ext-join-may-found` at each of its disk operations. */

import { expect } from 'vitest';
import { must } from '../../../../src/base/assert.ts';
import type { Machine } from '../../../../src/kit/simulation/machine.ts';
import { checkNoAlarm, checkSameData, checkServing } from './checks.ts';
import { PATIENCE_MS, Site } from './site.ts';

export const FAULTS = ['a kill', 'a power loss', 'a power loss of all', 'a lost disk'] as const;

/**
 * Configured initial members that have not started, and the IDs under which any host has opened a
 * WAL.
 */
export function initialMembers(size: number, seed = 1) {
  const site = new Site(seed);
  site.mayBootstrap = true;
  site.members = site.machines.slice(0, size);
  for (const machine of site.members) site.configure(machine, 'new');
  const [clusterIds, memberIds] = [new Set<bigint>(), new Set<bigint>()];
  must(site.monitor, 'a site has a monitor').joined = ({ clusterId, memberId }) => {
    clusterIds.add(clusterId);
    memberIds.add(memberId);
  };
  const [a, b, c] = site.members as [Machine, Machine, Machine];
  return { site, clusterIds, memberIds, a, b, c };
}

/** Returns how many operations were interrupted. It ends when the victim serves before the fault. */
export async function interruptEachStep(
  fault: (typeof FAULTS)[number],
  size: number,
  position: number,
): Promise<number> {
  for (let step = 0; ; step++) {
    const { site, clusterIds, memberIds } = initialMembers(size);
    const victim = must(site.members[position], 'an initial member');
    site.isBusy = true;
    for (const machine of site.members) site.start(machine);
    victim.interruptAfter(step, fault === 'a kill' ? 'kill' : 'power loss');
    const isOver = () => victim.proc === null || site.accepts(victim);
    expect(await site.until(PATIENCE_MS, isOver)).toBe(true);
    if (victim.proc !== null) return step;
    if (fault === 'a lost disk') victim.disk.replace();
    if (fault === 'a power loss of all') for (const machine of site.members) machine.losePower();
    try {
      await checkServing(site, site.members);
      await checkSameData(site, false);
      checkNoAlarm(site);
      expect(clusterIds.size).toBe(1);
      if (fault !== 'a lost disk') expect(memberIds.size).toBe(size);
      expect(await victim.disk.list('data/member')).not.toContain('founding');
    } catch (cause) {
      throw new Error(`${fault} at operation ${step} of ${victim.name}`, { cause });
    }
  }
}
