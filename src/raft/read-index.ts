/**
 * ReadIndex requests, local or forwarded by a follower. The leader postpones them until it has
 * committed an entry in its term, confirms them with a heartbeat round, and responds. Requests
 * between two `takeReady` calls share one round, and a follower's request may need none.
 *
 * Unlike in etcd, a single voter also waits for the first commit of its term, because the commit
 * index that it restored from disk may be stale.
 */

import type { MemberId } from '../base/types.ts';
import { type Core, sendNow } from './core.ts';
import { jointIndex } from './quorum.ts';
import type { ConfirmedRead, PendingRead } from './reads.ts';
import { isRecoveryRead } from './recovery.ts';

/** Returns false if the request was dropped: without a leader, in recovery, or by a full queue. */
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
 * Whether this leader and the requesting follower form a quorum, as they do among three voters.
 * Such a read needs no heartbeat round.
 *
 * Safety: a follower, in Go's etcd too, drops a response from an earlier term. So a follower that
 * accepts ours had voted in no later term when the read began. A heartbeat would prove no more.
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
