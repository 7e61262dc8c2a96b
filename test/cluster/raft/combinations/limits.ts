/** The times that docs/internals/raft.md states, and the cases that exceed them. */

import { type Case, nameOf } from './cases.ts';
import { ELECTION_TICKS, Group } from './group.ts';

/** An election that slow disks take part in needs three of their syncs, and may have to be repeated. */
export function waitMax({ healths, members }: Case): number {
  return ELECTION_TICKS * (healths.includes('slow') ? 25 : members < 5 ? 10 : 15);
}

export const RECOVERY_MAX = 12 * ELECTION_TICKS;

export function stuck(cases: readonly Case[]): Case[] {
  return cases.filter((one, seed) => new Group(one, seed).longestWait() > waitMax(one));
}

/** The cases whose living members are not all served soon after faults of `ticks` have ended. */
export function slowToRecover(cases: readonly Case[], ticks: number): string[] {
  return cases.flatMap((one, seed) => {
    const group = new Group(one, seed);
    group.longestWait(ticks);
    const time = group.recoveryTime();
    return time > RECOVERY_MAX ? `${nameOf(one)}: ${time} ticks` : [];
  });
}
