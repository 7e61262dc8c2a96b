/**
 * The quorum test for member lists: whether a subset of a cluster's members can commit entries and
 * confirm linearizable reads without the other members.
 */

import type { Member } from './members.ts';

/**
 * Whether the members in `some` include a majority of the voters in `all`. Learners do not count.
 */
export function isQuorum(some: readonly Member[], all: readonly Member[]): boolean {
  const voters = (members: readonly Member[]): number =>
    members.filter(({ isLearner }) => !isLearner).length;
  return 2 * voters(some) > voters(all);
}
