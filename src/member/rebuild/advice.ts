/**
 * The advice that is logged for operators when a damaged backend cannot be repaired automatically.
 * Each step that it recommends is covered by a test.
 */

import { isInValues } from '../../repair/online-repair.ts';

/**
 * The advice for a cluster without a quorum. The damage itself may be what prevents a quorum,
 * because a member with a damaged backend cannot send a snapshot to a follower that needs one.
 */
export const WITHOUT_QUORUM: string =
  'without a quorum, start the members that are down; if none can return, stop all members, run ' +
  'etcdutl salvage on each, and restore the snapshot with the highest revision on all';

export function adviceFor(damage: Error): string {
  const withQuorum = isInValues(damage)
    ? 'with a quorum, overwrite or delete the keys that cannot be read, then compact'
    : 'the member may not start again with this backend';
  return `intact keys are served; ${withQuorum}; ${WITHOUT_QUORUM}`;
}
