/** Whether some members of a cluster can commit entries and confirm reads without the others. */

import type { Member } from '../replica/apply/members.ts';

/** Whether `some` includes a majority of the voters among `all`. */
export function isQuorum(some: readonly Member[], all: readonly Member[]): boolean {
  const voters = (members: readonly Member[]): number =>
    members.filter(({ isLearner }) => !isLearner).length;
  return 2 * voters(some) > voters(all);
}
