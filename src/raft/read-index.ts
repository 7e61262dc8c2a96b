/**
 * Handles ReadIndex requests, both the leader's own and those that followers forward. The leader
 * postpones a request until it has committed an entry in its term, confirms its leadership with a
 * round of heartbeats, and then responds with the commit index. All requests between two
 * `takeReady` calls share one round, and a follower's request may need no round (`isQuorumWith`).
 *
 * Unlike in etcd, a leader that is the only voter also waits for the first commit of its term. The
 * commit index is not written to the WAL at once, so the value that it restored may be stale.
 *
 * A member that is recovering from a lost WAL must count towards no quorum (`recovery.ts`). It
 * serves no linearizable reads. It sends a ReadIndex request only to verify the leader, and the
 * leader always confirms that request with a round of heartbeats.
 */

import type { MemberId } from '../base/types.ts';
import { type Core, sendNow } from './core.ts';
import { jointIndex } from './quorum.ts';
import type { ConfirmedRead, PendingRead } from './reads.ts';
import { isRecoveryRead } from './recovery.ts';

/**
 * Handles a ReadIndex request of member `from`: a leader queues it, and a follower forwards it to
 * the leader. Returns false if the request was dropped, because no leader is known, this member is
 * recovering from a lost WAL, or the leader's queue of reads is full.
 */
export function requestRead(core: Core, from: MemberId, context: Uint8Array): boolean {
  if (core.state !== 'leader') {
    if (core.state !== 'follower' || core.lead === null || core.recovery !== null) return false;
    sendNow(core, { type: 'read-index', from, to: core.lead, context });
    return true;
  }
  if (core.reads.full) return false;
  if (core.log.termAt(core.log.commit) === core.term) addRead(core, { from, context });
  else core.reads.postpone({ from, context });
  return true;
}

function addRead(core: Core, read: PendingRead): void {
  const { from, context } = read;
  const indexed = { from, context, index: core.log.commit };
  if (isQuorumWith(core, from) && !isRecoveryRead(context)) respond(core, indexed);
  else {
    core.reads.add(indexed);
    core.outbox.readsDue = true;
  }
}

/**
 * Whether this leader and the requesting follower together form a quorum, as they do among three
 * voters. If so, the leader can respond to the follower's read without a round of heartbeats.
 *
 * Safety: the read could be stale only if a later leader was elected before the read began. This
 * leader is still in its term when it responds. The follower is not in a later term either, because
 * a follower (in Go's etcd too) drops a response from an earlier term than its own. So neither of
 * the two had voted in a later term when the read began. They are a quorum, so there was no later
 * leader. A round of heartbeats would prove no more than that.
 */
function isQuorumWith(core: Core, from: MemberId): boolean {
  if (from === core.id) return false;
  const { voters, votersOutgoing } = core.config;
  return jointIndex(voters, votersOutgoing, (id) => (id === core.id || id === from ? 1 : 0)) > 0;
}

/** Starts the postponed reads once this leader has committed an entry in its term. */
export function releasePostponedReads(core: Core): void {
  if (core.reads.pending === 0 || core.log.termAt(core.log.commit) !== core.term) return;
  for (const read of core.reads.takePostponed()) addRead(core, read);
}

export function respondToConfirmedReads(core: Core): void {
  const { voters, votersOutgoing } = core.config;
  for (const read of core.reads.takeConfirmed(core.id, voters, votersOutgoing)) respond(core, read);
}

function respond(core: Core, { from, context, index }: ConfirmedRead): void {
  if (from === core.id) core.outbox.reads.push({ context, index });
  else {
    sendNow(core, {
      type: 'read-index-resp',
      from: core.id,
      to: from,
      term: core.term,
      index,
      context,
    });
  }
}
