/**
 * *Recovery* is how a member rejoins its cluster under its old ID after it has lost its WAL. Such a
 * member has forgotten its entries, its term and its vote. If it took part in Raft as usual, it
 * could vote twice in a term, elect a leader that lacks committed entries, or give a deposed leader
 * a quorum. So until it has recovered, it follows a leader but counts towards no quorum.
 * etcd-io/raft has no such state.
 *
 * 1. The member sends the leader a ReadIndex request, and responds to no append, heartbeat or
 *    snapshot until it gets the response. The response shows that a quorum without this member has
 *    followed that leader since the loss, so the leader had not been deposed.
 * 2. The member then accepts entries and snapshots. It acknowledges only entries that are already
 *    committed, and does not echo the context of heartbeats, so it helps to confirm no read.
 * 3. The member makes a proposal. Once that is applied, the caller ends the recovery with
 *    `Raft.resumeVoting`.
 *
 * Safety: a quorum without this member has committed the proposal of step 3, after the loss. The
 * member's log therefore has every entry that was committed with its help before the loss. And a
 * candidate that got one of its forgotten votes can no longer win, because that candidate's log
 * lacks the proposal. docs/internals/raft.md has the full argument.
 */

import { EMPTY_BYTES, type Term } from '../base/types.ts';
import { becomeFollower, type Core, type Recovery, sendNow } from './core.ts';
import { followLeader, handleApp, handleSnapshot } from './follower.ts';
import type { Message } from './messages.ts';

/**
 * The term of the bootstrap entries: the conf changes that each initial member of a new cluster
 * derives from `--initial-cluster`. A member that restarts with an empty data directory and its
 * original flags writes them again. As in etcd, the first leader is elected in a later term.
 */
export const BOOTSTRAP_TERM: Term = 1;

const CONTEXT_PREFIX = 'recovery ';

export function beginRecovery(core: Core): void {
  const { log, settings } = core;
  becomeFollower(core, core.term, null);
  core.recovery = {
    // The context has a random nonce. Without it, a delayed response to a request from before a
    // restart could be mistaken for the response to this request.
    context: Buffer.from(`${CONTEXT_PREFIX}${settings.random.u64()}`, 'latin1'),
    isLeaderConfirmed: false,
    doubtsBootstrap: log.first === 1 && log.lastTerm === BOOTSTRAP_TERM,
  };
}

/**
 * Whether a ReadIndex request comes from a member that is recovering from a lost WAL. The leader
 * normally counts the requesting follower towards the quorum that confirms a read. It must not
 * count a recovering member, which may have forgotten that it voted for a later leader.
 */
export function isRecoveryRead(context: Uint8Array): boolean {
  const { length } = CONTEXT_PREFIX;
  return (
    context.length > length && Buffer.from(context).toString('latin1', 0, length) === CONTEXT_PREFIX
  );
}

/**
 * Sends the ReadIndex request with which a member that has lost its WAL verifies that a quorum
 * still follows the leader, once per tick until the response arrives. Sending it on each heartbeat
 * instead would cause an endless loop, because the leader reacts to each ReadIndex request by
 * sending heartbeats.
 */
export function tickRecovery(core: Core, { context, isLeaderConfirmed }: Recovery): void {
  if (isLeaderConfirmed || core.lead === null) return;
  sendNow(core, { type: 'read-index', from: core.id, to: core.lead, context });
}

/**
 * Handles a message on a member that is recovering from a lost WAL, in place of the usual follower
 * logic. `step` has already checked the message's term, and handles vote requests itself.
 */
export function stepRecovering(core: Core, recovery: Recovery, message: Message): void {
  const { type, from } = message;
  if (type === 'read-index-resp' && Buffer.compare(message.context, recovery.context) === 0) {
    recovery.isLeaderConfirmed = true;
  }
  if (type !== 'app' && type !== 'heartbeat' && type !== 'snap') return;
  followLeader(core, from);
  // Do not respond until a ReadIndex response has shown that a quorum still follows this leader.
  // Any response would count towards the leader's quorum check, so a deposed leader could stay in
  // office and go on renewing leases.
  if (!recovery.isLeaderConfirmed) return;
  const response = { from: core.id, to: from, term: core.term };
  switch (type) {
    case 'heartbeat':
      // Do not adopt the heartbeat's commit index. The leader derives it from what this member has
      // acknowledged, possibly before the WAL was lost, so our log may not match up to there.
      //
      // While `doubtsBootstrap` is set, this member rejects appends in order to make the leader
      // send its log from entry 1. A commit index above 0 shows that this cannot work: the leader
      // believes that this member has those entries, and never resends them in its term. So clear
      // the flag.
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
