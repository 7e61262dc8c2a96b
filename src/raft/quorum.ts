/**
 * Majority and joint quorums (thesis 4.3): computes the index that a quorum has acknowledged, and
 * the result of a vote.
 *
 * An empty set of voters commits everything and wins every vote. It is thus the neutral element of
 * a joint quorum, and a configuration that is not joint needs no special case.
 */

import type { Index, MemberId } from '../base/types.ts';

type VoteResult = 'won' | 'lost' | 'pending';

/** The quorum index of an empty set of voters. It exceeds every real index. */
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
    while (at > 0 && (sorted[at - 1] ?? 0) > index) at--;
    sorted.splice(at, 0, index);
  }
  // The list ascends, so the voters from this position on are a majority with at least this index.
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
