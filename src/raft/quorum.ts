/**
 * Majority and joint quorums (thesis 4.3): computes the index that a quorum has acknowledged, and
 * the result of a vote.
 *
 * As in etcd-io/raft, an empty set of voters counts as having acknowledged every index and granted
 * every vote. A configuration that is not joint has an empty set of outgoing voters, so the joint
 * functions give the right result for it without a special case.
 */

import type { Index, MemberId } from '../base/types.ts';

type VoteResult = 'won' | 'lost' | 'pending';

/**
 * The index that an empty set of voters counts as having acknowledged. It exceeds every real index,
 * so an empty set never holds back a commit.
 */
export const MAX_INDEX: Index = Number.MAX_SAFE_INTEGER;

/** The largest index that more than half of the voters have acknowledged. */
export function majorityIndex(
  voters: readonly MemberId[],
  acknowledged: (id: MemberId) => Index,
): Index {
  const size = voters.length;
  if (size === 0) return MAX_INDEX;
  const sorted: Index[] = [];
  for (const id of voters) {
    const index = acknowledged(id);
    let at = sorted.length;
    for (; at > 0 && (sorted[at - 1] ?? 0) > index; at--) sorted[at] = sorted[at - 1] ?? 0;
    sorted[at] = index;
  }
  // `sorted` is in ascending order, so its last `floor(size / 2) + 1` values belong to a majority.
  // The lowest of those values is the highest index that this whole majority has acknowledged.
  return sorted[size - (Math.floor(size / 2) + 1)] ?? 0;
}

/** The largest index that both the incoming and the outgoing majority have acknowledged. */
export function jointIndex(
  incoming: readonly MemberId[],
  outgoing: readonly MemberId[],
  acknowledged: (id: MemberId) => Index,
): Index {
  const index = majorityIndex(incoming, acknowledged);
  return outgoing.length === 0 ? index : Math.min(index, majorityIndex(outgoing, acknowledged));
}

function majorityVote(
  voters: readonly MemberId[],
  votes: ReadonlyMap<MemberId, boolean>,
): VoteResult {
  if (voters.length === 0) return 'won';
  const quorum = Math.floor(voters.length / 2) + 1;
  let granted = 0;
  let missing = 0;
  for (const id of voters) {
    const vote = votes.get(id);
    if (vote === undefined) missing++;
    else if (vote) granted++;
  }
  if (granted >= quorum) return 'won';
  return granted + missing >= quorum ? 'pending' : 'lost';
}

export function jointVote(
  incoming: readonly MemberId[],
  outgoing: readonly MemberId[],
  votes: ReadonlyMap<MemberId, boolean>,
): VoteResult {
  const left = majorityVote(incoming, votes);
  const right = majorityVote(outgoing, votes);
  if (left === right) return left;
  return left === 'lost' || right === 'lost' ? 'lost' : 'pending';
}
