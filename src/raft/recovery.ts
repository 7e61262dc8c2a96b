/**
 * A member that has lost its WAL has forgotten its entries, its term and its vote. Until it has
 * recovered, it follows a leader but counts for no quorum. etcd-io/raft has no such state.
 *
 * 1. It responds to no leader until one has confirmed a read for it. A quorum without this member
 *    has then followed that leader since the loss, so the leader is not a deposed one.
 * 2. It then takes entries, but acknowledges only committed ones, and confirms no reads.
 * 3. The caller ends the recovery once a proposal of this member is applied.
 *
 * Safety: a quorum without this member has committed that proposal, after the loss. The log
 * therefore has every entry that was committed with this member's help, and no candidate that holds
 * a forgotten vote can still win, because its log lacks the proposal. See docs/raft.md.
 */

import { EMPTY_BYTES, type Term } from '../base/types.ts';
import { becomeFollower, type Core, type Recovery, sendNow } from './core.ts';
import { followLeader, handleApp, handleSnapshot } from './follower.ts';
import type { Message } from './messages.ts';

/** The term of the entries that the founders of a cluster derive from their flags. */
export const BOOTSTRAP_TERM: Term = 1;

const CONTEXT_PREFIX = 'recovery ';

export function beginRecovery(core: Core): void {
  const { log, settings } = core;
  becomeFollower(core, core.term, null);
  core.recovery = {
    // The random part tells a response from one that was meant for an earlier process.
    context: Buffer.from(`${CONTEXT_PREFIX}${settings.random.u64()}`, 'latin1'),
    isLeaderConfirmed: false,
    doubtsBootstrap: log.first === 1 && log.lastTerm === BOOTSTRAP_TERM,
  };
}

/** Whether a read was requested by a recovering member, which must not count towards its quorum. */
export function isRecoveryRead(context: Uint8Array): boolean {
  const { length } = CONTEXT_PREFIX;
  return (
    context.length > length && Buffer.from(context).toString('latin1', 0, length) === CONTEXT_PREFIX
  );
}

/** Asks once per tick. Asking on each heartbeat would loop, because a read causes a heartbeat. */
export function tickRecovery(core: Core, { context, isLeaderConfirmed }: Recovery): void {
  if (isLeaderConfirmed || core.lead === null) return;
  sendNow(core, { type: 'read-index', from: core.id, to: core.lead, context });
}

/** Handles a message of the current term that is no vote request. */
export function stepRecovering(core: Core, recovery: Recovery, message: Message): void {
  const { type, from } = message;
  if (type === 'read-index-resp' && Buffer.compare(message.context, recovery.context) === 0) {
    recovery.isLeaderConfirmed = true;
  }
  if (type !== 'app' && type !== 'heartbeat' && type !== 'snap') return;
  followLeader(core, from);
  // Any response would pass a deposed leader's quorum check, and let it go on renewing leases.
  if (!recovery.isLeaderConfirmed) return;
  const response = { from: core.id, to: from, term: core.term };
  switch (type) {
    case 'heartbeat':
      // The commit index is not taken, because it may rest on acknowledgements of the lost log.
      // It does show that the leader has counted entries, and will not send those again.
      if (message.commit > 0) recovery.doubtsBootstrap = false;
      sendNow(core, { type: 'heartbeat-resp', ...response, context: EMPTY_BYTES });
      break;
    case 'app': {
      const { index } = message;
      if (index === 0) recovery.doubtsBootstrap = false;
      if (!recovery.doubtsBootstrap) handleApp(core, message);
      else
        sendNow(core, {
          type: 'app-resp',
          ...response,
          index,
          reject: true,
          rejectHint: 0,
          logTerm: 0,
        });
      break;
    }
    case 'snap':
      if (recovery.doubtsBootstrap && message.snapshot.metadata.index <= core.log.commit) break;
      recovery.doubtsBootstrap = false;
      handleSnapshot(core, from, message.snapshot);
      break;
    default:
      break;
  }
}
