/**
 * Handles proposals. A leader appends a proposal to its log, a follower that knows a leader
 * forwards the proposal to it, and any other member drops the proposal.
 *
 * As in etcd, the leader replaces a conf change with an empty entry if another conf change is
 * pending or the rules of joint consensus forbid the change. Its proposer then times out.
 *
 * Unlike in etcd, a follower can *bind* a proposal to its current term, by setting the `term` field
 * of the forwarded entry, which etcd leaves at 0. A *bound* proposal is either appended by the
 * leader of that term or dropped, and no member forwards it a second time. So once the proposer
 * applies an entry of a later term without having seen its proposal, it knows that the proposal is
 * lost, and can retry without the risk of applying it twice (`replica/proposals.ts`). An *unbound*
 * proposal has term 0, and is handled as in etcd.
 */

import { reached } from '../base/rare-states.ts';
import { EMPTY_BYTES, type MemberId } from '../base/types.ts';
import { type Core, ownProgress, sendNow } from './core.ts';
import { changeMembership, isJoint, wantsLeaveJoint } from './membership.ts';
import type { Entry, EntryType } from './messages.ts';
import { entryBytes } from './raft-log.ts';
import { appendAsLeader } from './replication.ts';

/**
 * Appends an entry if this member is the leader, or queues it to be forwarded to the leader. With
 * `isBound`, a forwarded entry names the current term, and may be appended only in that term.
 * Returns false if the proposal was dropped.
 */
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
 * Whether a proposal of `bytes` would exceed the leader's limit on uncommitted bytes. Despite the
 * name of the limit, an entry counts against it until the entry is applied. There are two
 * exceptions. While nothing counts against the limit, any proposal is accepted, so that one larger
 * than the limit can still succeed. And an empty proposal is always accepted, so that the limit
 * cannot block the empty conf change that leaves a joint configuration.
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
 * Whether the leader may append this conf change. The answer is no while an earlier conf change is
 * unapplied. Once all earlier ones are applied, the active configuration is the latest one in the
 * log, so a change that is valid against it now will still be valid when the change is applied.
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

/**
 * Handles proposals that another member has forwarded (`MsgProp`). A leader appends them, except
 * those whose entry names another term than its own. A follower passes only the entries without a
 * term (term 0) on to its own leader. An entry that names a term must be appended in that term or
 * not at all, so that its proposer can retry it safely, and is therefore never forwarded twice.
 */
export function handleProp(core: Core, from: MemberId, entries: readonly Entry[]): void {
  if (core.state === 'leader') {
    for (const entry of entries) {
      if (isCurrent(core, entry)) propose(core, entry.type, core.log.pool.keep(entry.data));
    }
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
 * Once the leader has applied a joint configuration with `autoLeave`, proposes the empty conf
 * change that leaves it. Called after every tick as well as after every apply, because a leader
 * drops proposals during a leadership transfer, so the first attempt may have been lost.
 */
export function maybeLeaveJoint(core: Core): void {
  if (core.state !== 'leader' || !core.config.autoLeave) return;
  if (core.log.applied < core.pendingConfIndex) return;
  propose(core, 'conf-change-v2', EMPTY_BYTES);
}

/**
 * Appends an empty conf change after a joint configuration has been left. The entry does not alter
 * the configuration. Its commit shows that a quorum of the new voters knows that the joint
 * configuration is over, so the removed voters are no longer needed for elections and can stop.
 *
 * This bypasses `propose`, which would refuse an empty change outside a joint configuration, and
 * any proposal of a leader that has been removed. Such a leader must append this entry too.
 */
export function confirmMembership(core: Core): void {
  if (core.state !== 'leader' || core.transferee !== null || isJoint(core.config)) return;
  if (core.log.applied < core.pendingConfIndex) return;
  if (ownProgress(core) === null) reached('a removed leader releases the outgoing voters');
  core.pendingConfIndex = core.log.last + 1;
  appendAsLeader(core, 'conf-change-v2', EMPTY_BYTES);
}
