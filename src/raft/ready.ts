/**
 * Builds a `Ready` from the core's pending outputs, and tracks which state is durable.
 *
 * A `Persist` is one write to the WAL that Raft asks its caller to make, like `MsgStorageAppend` in
 * etcd-io/raft. Only one is in flight at a time. Everything that needs the disk in the meantime
 * accumulates into the next `Persist`, which is how writes are batched.
 *
 * A new commit index does not cause a write at once. It is included in the next `Persist`. If there
 * is none before the next tick, it gets a `Persist` of its own, which the WAL only buffers and does
 * not fsync. Safety does not depend on the stored commit index, because a leader determines the
 * commit index again. The stored value only tells a restarting member and the offline tools how
 * many entries they can apply.
 */

import { assert } from '../base/assert.ts';
import type { Core, ReadState, Role } from './core.ts';
import { countOwnVote } from './election.ts';
import type { Entry, HardState, Message, Snapshot } from './messages.ts';
import { flushForwarded } from './proposals.ts';
import { respondToConfirmedReads } from './read-index.ts';
import { acknowledgeSelf, broadcastAppends, broadcastHeartbeat } from './replication.ts';

export interface Persist {
  /** `null` if the term, vote and commit index are unchanged since the previous WAL write. */
  readonly hardState: HardState | null;
  /** Entries to append. They replace any stored entries at or after the first one's index. */
  readonly entries: readonly Entry[];
  /**
   * A snapshot that replaces the whole log and precedes `entries`. The caller must install it in
   * the state machine before calling `persisted()`.
   */
  readonly snapshot: Snapshot | null;
  /** False if only the commit index changed, which needs no fsync. */
  readonly mustSync: boolean;
  /** Messages to send once this write is durable. */
  readonly thenSend: readonly Message[];
}

export interface Ready {
  /** Messages that may be sent immediately, before `persist` is durable. */
  readonly send: readonly Message[];
  readonly persist: Persist | null;
  /** Entries that are committed and locally durable, in order. Each is returned only once. */
  readonly apply: readonly Entry[];
  /** Confirmed reads. Each may be served once its `index` is applied. */
  readonly reads: readonly ReadState[];
  /** The state, leader and term, or `null` if none changed since the last `Ready`. */
  readonly role: Role | null;
}

const NOTHING: readonly never[] = [];

export function takeReady(core: Core, reported: Role | null): Ready {
  if (core.state === 'leader') flushLeader(core);
  flushForwarded(core);
  const { outbox } = core;
  const persist = nextPersist(core);
  const send = outbox.now;
  outbox.now = [];
  if (persist === null && core.durability.inFlight === null) {
    // No WAL write is needed or in flight, so the term, vote and entries that the messages in
    // `afterPersist` were waiting for are already durable. The messages can be sent now.
    for (const message of outbox.afterPersist) send.push(message);
    outbox.afterPersist = [];
  }
  const reads = outbox.reads;
  if (reads.length > 0) outbox.reads = [];
  return {
    send,
    persist,
    apply: core.log.takeCommitted(core.settings.applyBytesMax),
    reads: reads.length > 0 ? reads : NOTHING,
    role: changedRole(core, reported),
  };
}

function flushLeader(core: Core): void {
  const { outbox } = core;
  if (outbox.readsDue) {
    outbox.readsDue = false;
    respondToConfirmedReads(core);
    if (core.reads.heartbeatContext().length > 0) broadcastHeartbeat(core);
  }
  if (outbox.appendsDue) {
    outbox.appendsDue = false;
    broadcastAppends(core);
  }
}

function nextPersist(core: Core): Persist | null {
  const { durability, outbox, log } = core;
  if (durability.inFlight !== null) return null;
  const { durable } = durability;
  const termOrVoteChanged = durable.term !== core.term || durable.vote !== core.vote;
  const commitChanged = durable.commit !== log.commit;
  const mustSync = termOrVoteChanged || log.hasUnpersisted;
  if (!mustSync && !(commitChanged && outbox.commitDue)) return null;
  const { snapshot, entries } = log.takeUnstable();
  const hardState: HardState = { term: core.term, vote: core.vote, commit: log.commit };
  const thenSend = outbox.afterPersist;
  outbox.afterPersist = [];
  outbox.commitDue = false;
  durability.inFlight = hardState;
  durability.inFlightTicks = 0;
  return {
    hardState: termOrVoteChanged || commitChanged ? hardState : null,
    entries,
    snapshot,
    mustSync,
    thenSend,
  };
}

/**
 * Records that the WAL write in flight has completed. Only now does a candidate count its vote for
 * itself, and a leader count its own copy of the written entries towards the commit quorum.
 */
export function persisted(core: Core): void {
  const { durability } = core;
  const written = durability.inFlight;
  assert(written !== null, 'an append is in flight');
  durability.durable = written;
  durability.inFlight = null;
  durability.inFlightTicks = 0;
  core.log.persisted();
  countOwnVote(core);
  if (core.state === 'leader') acknowledgeSelf(core);
}

export function hasReady(core: Core, reported: Role | null): boolean {
  const { outbox, durability, log } = core;
  if (outbox.now.length + outbox.reads.length + outbox.forward.length > 0) return true;
  if (outbox.appendsDue || outbox.readsDue || log.hasApplicable) return true;
  if (changedRole(core, reported) !== null) return true;
  if (durability.inFlight !== null) return false;
  const { durable } = durability;
  return (
    outbox.afterPersist.length > 0 ||
    log.hasUnpersisted ||
    durable.term !== core.term ||
    durable.vote !== core.vote ||
    (outbox.commitDue && durable.commit !== log.commit)
  );
}

function changedRole(core: Core, reported: Role | null): Role | null {
  const { state, lead, term } = core;
  if (reported !== null && reported.state === state && reported.lead === lead) {
    if (reported.term === term) return null;
  }
  return { state, lead, term };
}

/**
 * Whether the `Ready` contains nothing except, possibly, messages to send. Sending messages does
 * not change Raft's state, so the caller need not ask for another `Ready` after handling this one.
 */
export function isIdle({ persist, apply, reads, role }: Ready): boolean {
  return persist === null && apply.length === 0 && reads.length === 0 && role === null;
}
