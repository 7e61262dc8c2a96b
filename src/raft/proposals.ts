/**
 * A leader appends a proposal, a follower with a leader forwards it, and other members drop it.
 *
 * As in etcd, the leader replaces a conf change with an empty entry if another one is pending or
 * the rules of joint consensus forbid it. The proposer of the replaced change times out.
 *
 * Unlike in etcd, a follower can bind a proposal to the current term by setting the entry's term
 * field, which etcd leaves at 0. A bound proposal is either appended by the leader of that term or
 * dropped. It is never forwarded again, so its proposer can detect a loss (`replica/proposals.ts`).
 */

import { reached } from '../base/rare-states.ts';
import { EMPTY_BYTES, type MemberId } from '../base/types.ts';
import { type Core, ownProgress, sendNow } from './core.ts';
import { changeMembership, isJoint, wantsLeaveJoint } from './membership.ts';
import type { Entry, EntryType } from './messages.ts';
import { entryBytes } from './raft-log.ts';
import { appendAsLeader } from './replication.ts';

/** Returns false if the proposal was dropped. */
export function propose(core: Core, type: EntryType, data: Uint8Array, isBound = false): boolean {
  if (core.state === 'leader') return proposeAsLeader(core, type, data);
  if (core.state !== 'follower' || core.lead === null) return false;
  core.outbox.forward.push({ type, term: isBound ? core.term : 0, index: 0, data });
  return true;
}

function proposeAsLeader(core: Core, type: EntryType, data: Uint8Array): boolean {
  // A leader that is transferring leadership, or has been removed, accepts no proposals.
  if (core.transferee !== null || ownProgress(core) === null) return false;
  if (exceedsUncommitted(core, data.length)) return false;
  if (type === 'normal') appendAsLeader(core, type, data);
  else appendConfChange(core, type, data);
  return true;
}

/**
 * Whether `bytes` more would exceed the limit on uncommitted bytes. Despite the name, an entry
 * counts until it is applied. A proposal always fits if the count is 0, so that an oversized one
 * can succeed. An empty proposal always fits too, so that the limit cannot prevent leaving a joint
 * configuration.
 */
function exceedsUncommitted(core: Core, bytes: number): boolean {
  if (bytes === 0 || core.uncommittedBytes === 0) return false;
  return core.uncommittedBytes + bytes > core.settings.uncommittedBytesMax;
}

function appendConfChange(core: Core, type: EntryType, data: Uint8Array): void {
  if (canAppendConfChange(core, { type, term: 0, index: 0, data })) {
    core.pendingConfIndex = core.log.last + 1;
    appendAsLeader(core, type, data);
  } else {
    appendAsLeader(core, 'normal', EMPTY_BYTES);
  }
}

/**
 * Whether a conf change may be appended. If none is pending, the active configuration is the latest
 * in the log, so a change that is valid now is still valid when it is applied.
 */
function canAppendConfChange(core: Core, entry: Entry): boolean {
  if (core.pendingConfIndex > core.log.applied) {
    reached('a membership change is dropped because another is pending');
    return false;
  }
  const change = core.settings.decodeConfChange(entry);
  if (change === null || isJoint(core.config) !== wantsLeaveJoint(change)) return false;
  return changeMembership(core.config, change).ok;
}

/** Handles forwarded proposals. A follower forwards the unbound ones to its own leader. */
export function handleProp(core: Core, from: MemberId, entries: readonly Entry[]): void {
  if (core.state === 'leader') {
    for (const entry of entries) if (isCurrent(core, entry)) propose(core, entry.type, entry.data);
  } else if (core.state === 'follower' && core.lead !== null) {
    const unbound = entries.filter(({ term }) => term === 0);
    if (unbound.length > 0) sendNow(core, { type: 'prop', from, to: core.lead, entries: unbound });
  }
}

function isCurrent(core: Core, { term }: Entry): boolean {
  return term === 0 || term === core.term;
}

/** Sends the queued proposals to the leader, or appends them if this member now leads. */
export function flushForwarded(core: Core): void {
  if (core.outbox.forward.length === 0) return;
  const queued = core.outbox.forward.filter((entry) => isCurrent(core, entry));
  core.outbox.forward = [];
  if (queued.length === 0) return;
  if (core.state === 'leader') {
    for (const { type, data } of queued) proposeAsLeader(core, type, data);
    return;
  }
  // Without a leader the proposals are dropped, and their proposers retry or time out.
  if (core.state !== 'follower' || core.lead === null) return;
  let batch: Entry[] = [];
  let bytes = 0;
  for (const entry of queued) {
    const size = entryBytes(entry);
    if (batch.length > 0 && bytes + size > core.settings.appendBytesMax) {
      sendNow(core, { type: 'prop', from: core.id, to: core.lead, entries: batch });
      batch = [];
      bytes = 0;
    }
    batch.push(entry);
    bytes += size;
  }
  sendNow(core, { type: 'prop', from: core.id, to: core.lead, entries: batch });
}

/**
 * Once an `autoLeave` joint configuration is applied, proposes the empty change that leaves it.
 * Called after every apply and tick, because a leadership transfer may have dropped an attempt.
 */
export function maybeLeaveJoint(core: Core): void {
  if (core.state !== 'leader' || !core.config.autoLeave) return;
  if (core.log.applied < core.pendingConfIndex) return;
  propose(core, 'conf-change-v2', EMPTY_BYTES);
}

/** Implements `Raft.confirmMembership`. A leader that was removed does this too. */
export function confirmMembership(core: Core): void {
  if (core.state !== 'leader' || core.transferee !== null || isJoint(core.config)) return;
  if (core.log.applied < core.pendingConfIndex) return;
  if (ownProgress(core) === null) reached('a removed leader releases the outgoing voters');
  core.pendingConfIndex = core.log.last + 1;
  appendAsLeader(core, 'conf-change-v2', EMPTY_BYTES);
}
