/** The advice logged for operators when damage cannot be repaired. Tests cover each step. */

import { isInValues } from '../../repair/online-repair.ts';

/** A damaged member cannot send a snapshot, so the damage itself may be what prevents a quorum. */
export const WITHOUT_QUORUM: string =
  'without a quorum, start the members that are down; if none can return, stop all members, run ' +
  'etcdutl salvage on each, and restore the snapshot with the highest revision on all';

export function adviceFor(damage: Error): string {
  const withQuorum = isInValues(damage)
    ? 'with a quorum, overwrite or delete the keys that cannot be read, then compact'
    : 'the member may not start again with this backend';
  return `intact keys are served; ${withQuorum}; ${WITHOUT_QUORUM}`;
}
