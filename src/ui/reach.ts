/** Summarizes which members the web UI's own member can reach, and whether they are a quorum. */

import type { Member } from './gateway.ts';

export interface ReachedMember extends Member {
  readonly isReachable: boolean;
}

/** How many more voting members may fail. It is negative if this member reaches no quorum. */
export function failuresTolerated(members: readonly ReachedMember[]): number {
  const voters = members.filter(({ isLearner }) => !isLearner);
  const quorum = Math.floor(voters.length / 2) + 1;
  return voters.filter(({ isReachable }) => isReachable).length - quorum;
}

export function toleranceText(members: readonly ReachedMember[]): string {
  const count = failuresTolerated(members);
  if (count < 0) return 'This member cannot reach a quorum.';
  const further = members.every(({ isReachable }) => isReachable) ? '' : 'further ';
  if (count === 0) return `No ${further}failure is tolerated.`;
  return `${count} ${further}${count === 1 ? 'failure is' : 'failures are'} tolerated.`;
}

/** Says why this member cannot serve requests. Returns null if no reason is known. */
export function outageText(
  hasLeader: boolean,
  members: readonly ReachedMember[] | null,
): string | null {
  if (members === null || failuresTolerated(members) >= 0) {
    return hasLeader ? null : 'This member has no leader.';
  }
  const missing = members.filter(({ isReachable }) => !isReachable);
  const names = missing.map(({ name, id }) => name || BigInt(id).toString(16));
  return `This member has no quorum. It cannot reach ${names.sort().join(', ')}.`;
}
