/**
 * The road of a linearizable read through the core: asked here or forwarded by a follower, held
 * until this leader knows the commit index of its term, numbered, confirmed by a heartbeat round,
 * answered. Reads that arrive between two `takeReady` share one round; a follower's may need none.
 *
 * etcd answers a group of one voter at once. Here even it waits for the first commit of its term:
 * the commit mark on disk may trail, so right after a restart it is not the commit index yet.
 */

import type { MemberId } from '../base/types.ts';
import { type Core, sendNow } from './core.ts';
import { jointIndex } from './quorum.ts';
import type { ConfirmedRead, PendingRead } from './reads.ts';

/** False when it was dropped: no leader is known, or too many reads wait already. */
export function requestRead(core: Core, from: MemberId, context: Uint8Array): boolean {
  if (core.state !== 'leader') {
    if (core.state !== 'follower' || core.lead === null) return false;
    sendNow(core, { type: 'read-index', from, to: core.lead, context });
    return true;
  }
  if (core.reads.full) return false;
  if (core.log.termAt(core.log.commit) === core.term) addRead(core, { from, context });
  else core.reads.addEarly({ from, context });
  return true;
}

function addRead(core: Core, read: PendingRead): void {
  const { from, context } = read;
  const indexed = { from, context, index: core.log.commit };
  if (isQuorumWith(core, from)) respond(core, indexed);
  else {
    core.reads.add(indexed);
    core.outbox.readsDue = true;
  }
}

/**
 * Whether this leader and the follower that asks are a quorum, as they are among three voters.
 * Such a read needs no heartbeat round.
 *
 * Safety: a follower drops a response from an earlier term, in etcd too. By accepting this one it
 * confirms what a heartbeat response would: it had voted in no later term when the read began.
 */
function isQuorumWith(core: Core, from: MemberId): boolean {
  if (from === core.id) return false;
  const { voters, votersOutgoing } = core.config;
  return jointIndex(voters, votersOutgoing, (id) => (id === core.id || id === from ? 1 : 0)) > 0;
}

/** The first commit of a term has told this leader where the group stands. */
export function releaseEarlyReads(core: Core): void {
  if (core.reads.pending === 0 || core.log.termAt(core.log.commit) !== core.term) return;
  for (const read of core.reads.takeEarly()) addRead(core, read);
}

/** Answers every read that a quorum has confirmed by now. */
export function answerConfirmedReads(core: Core): void {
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
