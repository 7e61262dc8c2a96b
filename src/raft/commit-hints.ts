/**
 * Passes the commit index on with the votes of a joint configuration. etcd-io/raft does not.
 *
 * A conf change takes effect once it is known to be committed, and otherwise only a leader spreads
 * that knowledge. Without one, the members with the longest logs may be unable to win: new voters
 * that still take themselves for learners, or that still ask for the votes of outgoing voters,
 * which refuse a shorter log and no longer campaign themselves.
 *
 * Safety: a log that has the hint's index and term equals the sender's up to there.
 */

import { must } from '../base/assert.ts';
import { reached } from '../base/rare-states.ts';
import { becomeFollower, type Core, hasHeardFromLeader } from './core.ts';
import type { CommitHint, Message } from './messages.ts';

export function commitHint({ log }: Core): CommitHint {
  const term = must(log.termAt(log.commit), 'the term of the commit index is known');
  return { committed: { index: log.commit, term } };
}

/** A response has a hint if its request has one. */
export function hintInReturn(core: Core, request: CommitHint): CommitHint {
  return request.committed === undefined ? {} : commitHint(core);
}

export function takeCommitHint(core: Core, message: Message): void {
  if (!('committed' in message) || message.committed === undefined) return;
  if (core.state === 'leader' || hasHeardFromLeader(core)) return;
  const { index, term } = message.committed;
  if (index <= core.log.commit || !core.log.matches(index, term)) return;
  reached('a vote tells of a commit');
  // A campaign ends, because its voters may change. The sender's term is adopted, so that no
  // earlier leader gets an acknowledgement of this commit index.
  becomeFollower(core, Math.max(core.term, message.term), null);
  core.log.commitTo(index);
}
