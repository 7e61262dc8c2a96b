/** Summarizes which members the member behind the page's address can reach, and if they are a quorum. */

import type { Member } from './gateway.ts';
import type { Metrics } from './metrics.ts';

export interface ReachedMember extends Member {
  readonly isReachable: boolean;
}

/** One member's connections to the others. */
export type Connections = Pick<Metrics, 'memberId' | 'peers'>;

export function reached(
  members: readonly Member[],
  { memberId, peers }: Connections,
): readonly ReachedMember[] {
  return members.map((member) => ({
    ...member,
    isReachable: member.id === memberId || peers.has(member.id),
  }));
}

/**
 * Chooses the report that describes the cluster. That is the latest one, unless its member has no
 * quorum, and the last report of another member shows a quorum without it.
 */
export function bestReport(
  members: readonly Member[],
  latest: Connections,
  earlier: readonly Connections[],
): Connections {
  const hasQuorum = (one: Connections): boolean => failuresTolerated(reached(members, one)) >= 0;
  if (hasQuorum(latest)) return latest;
  const other = earlier.findLast(({ memberId }) => memberId !== latest.memberId);
  return other && hasQuorum(other) && !other.peers.has(latest.memberId) ? other : latest;
}

/** How many more voting members may fail. It is negative if the reached ones are no quorum. */
export function failuresTolerated(members: readonly ReachedMember[]): number {
  const voters = members.filter(({ isLearner }) => !isLearner);
  const quorum = Math.floor(voters.length / 2) + 1;
  return voters.filter(({ isReachable }) => isReachable).length - quorum;
}

export function nameOf({ name, id }: Member): string {
  return name || BigInt(id).toString(16);
}

export function namesOf(members: readonly Member[]): string {
  return members.map(nameOf).sort().join(', ');
}

/** `subject` names the member that has reported, such as "This member". */
export function toleranceText(subject: string, members: readonly ReachedMember[]): string {
  const count = failuresTolerated(members);
  if (count < 0) return `${subject} cannot reach a quorum.`;
  const further = members.every(({ isReachable }) => isReachable) ? '' : 'further ';
  if (count === 0) return `No ${further}failure is tolerated.`;
  return `${count} ${further}${count === 1 ? 'failure is' : 'failures are'} tolerated.`;
}

/** Returns null if the member that `subject` names reaches a quorum. */
export function noQuorumText(subject: string, members: readonly ReachedMember[]): string | null {
  if (failuresTolerated(members) >= 0) return null;
  const missing = members.filter(({ isReachable }) => !isReachable);
  return `${subject} has no quorum. It cannot reach ${namesOf(missing)}.`;
}
