/**
 * Commit hints, an extension that etcd-io/raft does not have. A commit hint is the index and term
 * of the sender's last committed entry. A candidate in a joint configuration adds a hint to its
 * vote and pre-vote requests, and each voter adds its own hint to the response. A receiver whose
 * log has the hinted entry advances its commit index to that entry.
 *
 * A conf change takes effect on a member only once the member knows that the change is committed,
 * and in standard Raft only a leader spreads the commit index. Without hints, losing the leader
 * during a joint change could leave no member able to win an election:
 * - The longest log may be on a learner that does not know yet that it was promoted, and that
 *   therefore never campaigns.
 * - A new voter may not know yet that the joint configuration was left, and so still needs the
 *   votes of the outgoing voters. If they have longer logs they reject it, and they no longer
 *   campaign themselves.
 *
 * Safety: by Raft's Log Matching Property, a log that has an entry with the hint's index and term
 * equals the sender's log up to that entry. So a hint commits only entries that are committed.
 */

import { must } from '../base/assert.ts';
import { reached } from '../base/rare-states.ts';
import { becomeFollower, type Core, hasHeardFromLeader } from './core.ts';
import type { CommitHint, Message } from './messages.ts';

export function commitHint({ log }: Core): CommitHint {
  const term = must(log.termAt(log.commit), 'the term of the commit index is known');
  return { committed: { index: log.commit, term } };
}

/**
 * Returns the commit hint to add to a vote or pre-vote response. The response gets a hint only if
 * the request had one, so elections outside a joint configuration use plain Raft messages.
 */
export function hintInReturn(core: Core, request: CommitHint): CommitHint {
  return request.committed === undefined ? {} : commitHint(core);
}

/**
 * Advances the commit index to the entry that a vote message's commit hint names, if this member's
 * log has it. The hint is ignored while there is an active leader, whose own messages carry the
 * commit index.
 */
export function takeCommitHint(core: Core, message: Message): void {
  if (!('committed' in message) || message.committed === undefined) return;
  if (core.state === 'leader' || hasHeardFromLeader(core)) return;
  const { index, term } = message.committed;
  if (index <= core.log.commit || !core.log.matches(index, term)) return;
  reached('a vote tells of a commit');
  // Abandon any campaign, because the newly committed entries may change the set of voters. Also
  // adopt the sender's term if it is higher. A follower responds to a stale append by acknowledging
  // its commit index, and a leader of an earlier term must not get that acknowledgement, because
  // its log may have different entries up to that index.
  becomeFollower(core, Math.max(core.term, message.term), null);
  core.log.commitTo(index);
}
