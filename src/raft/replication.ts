/**
 * The leader's side of log replication (thesis 3.5, 10.2): sends appends, heartbeats and snapshots,
 * and handles the responses. New entries are not sent when they are proposed, but in `takeReady`,
 * so all proposals since the previous `Ready` go to each follower as one batch.
 */

import { assert } from '../base/assert.ts';
import { limits } from '../base/limits.ts';
import type { Index, MemberId } from '../base/types.ts';
import { EMPTY_BYTES } from '../base/types.ts';
import { type Core, ownProgress, progressOf, sendNow } from './core.ts';
import type { Entry, EntryType, Message, SnapshotMetadata } from './messages.ts';
import {
  becomeProbe,
  becomeReplicate,
  becomeSnapshot,
  canBumpCommit,
  canSendEntries,
  freeInflights,
  isPaused,
  maybeAdvance,
  maybeDecrease,
  type Progress,
  pauseProbe,
  resume,
  sentAppend,
  sentCommit,
} from './progress.ts';
import { jointIndex } from './quorum.ts';
import { entryBytes } from './raft-log.ts';
import { releasePostponedReads, respondToConfirmedReads } from './read-index.ts';
import { stampOf, withoutStamp, withStamp } from './stamps.ts';

type AppResp = Extract<Message, { type: 'app-resp' }>;
type HeartbeatResp = Extract<Message, { type: 'heartbeat-resp' }>;

export function appendAsLeader(core: Core, type: EntryType, data: Uint8Array): void {
  core.log.append({ type, term: core.term, index: core.log.last + 1, data });
  core.uncommittedBytes += data.length;
  core.commitTimer.index ??= core.log.last;
  core.outbox.appendsDue = true;
}

/** Counts the leader's own durable entries towards the commit quorum. */
export function acknowledgeSelf(core: Core): void {
  const own = ownProgress(core);
  if (own === null) return;
  if (maybeAdvance(own, core.log.durable)) maybeCommit(core);
}

/** Commits the highest index that a quorum has acknowledged, if its entry is from this term. */
export function maybeCommit(core: Core): boolean {
  const { voters, votersOutgoing } = core.config;
  const index = jointIndex(voters, votersOutgoing, (id) => core.progress.get(id)?.match ?? 0);
  if (!core.log.maybeCommit(index, core.term)) return false;
  const timer = core.commitTimer;
  if (timer.index !== null && timer.index <= index) {
    timer.index = null;
    timer.lastTicks = timer.ticks;
    timer.ticks = 0;
  }
  core.outbox.appendsDue = true;
  releasePostponedReads(core);
  // Send this term's first heartbeat with a stamp (`stamps.ts`) now, instead of at the next tick.
  // Two things are waiting for it. The new leader cannot renew leases until a quorum has echoed a
  // stamp. And if the leader dies, only followers that have seen a stamp may replace it before
  // their election timeout.
  if (core.stamp !== null && !core.isTermStamped) broadcastHeartbeat(core, core.stamp);
  return true;
}

/**
 * Sends every follower the entries that it lacks, as far as its inflight window allows. A follower
 * that is sent no entries gets an empty append if that would advance its commit index.
 */
export function broadcastAppends(core: Core): void {
  for (const id of core.members) {
    if (id === core.id) continue;
    const progress = progressOf(core, id);
    let sent = false;
    while (maybeSendAppend(core, id, progress, false)) sent = true;
    if (!sent && canBumpCommit(progress, core.log.commit)) sendAppend(core, id, progress);
  }
}

/**
 * Sends the follower an append, even if there are no new entries for it. An empty append probes
 * where the two logs match, or delivers the commit index. Nothing is sent while replication to the
 * follower is paused.
 */
export function sendAppend(core: Core, id: MemberId, progress: Progress): void {
  maybeSendAppend(core, id, progress, true);
}

function maybeSendAppend(
  core: Core,
  id: MemberId,
  progress: Progress,
  sendIfEmpty: boolean,
  probeBytesMax: number = limits.probeBytesMax,
): boolean {
  if (isPaused(progress)) return false;
  const index = progress.next - 1;
  const logTerm = core.log.termAt(index);
  if (logTerm === null) return maybeSendSnapshot(core, id, progress);
  const hasEntriesToSend = progress.next <= core.log.last && canSendEntries(progress);
  if (!hasEntriesToSend && !sendIfEmpty) return false;
  const entries = hasEntriesToSend ? nextEntries(core, progress, probeBytesMax) : [];
  let bytes = 0;
  for (const entry of entries) bytes += entryBytes(entry);
  const commit = core.log.commit;
  sendNow(core, {
    type: 'app',
    from: core.id,
    to: id,
    term: core.term,
    index,
    logTerm,
    entries,
    commit,
  });
  sentAppend(progress, { count: entries.length, bytes, commit });
  if (hasEntriesToSend) pauseProbe(progress);
  return true;
}

/**
 * The entries of the follower's next append. A probe may be rejected or overtaken by another, so it
 * carries at most `probeBytesMax`, even if that leaves it empty.
 */
function nextEntries(core: Core, progress: Progress, probeBytesMax: number): readonly Entry[] {
  const { appendBytesMax } = core.settings;
  if (progress.flow.kind !== 'probe') return core.log.entriesFrom(progress.next, appendBytesMax);
  const entries = core.log.entriesFrom(progress.next, Math.min(appendBytesMax, probeBytesMax));
  return entries.some((entry) => entryBytes(entry) > probeBytesMax) ? [] : entries;
}

/**
 * Sends a snapshot message for the applied index, unless the follower has not responded since the
 * last quorum check. The message has only the snapshot's metadata. Raft's caller streams the
 * backend's data with it, and may send a snapshot of a later index instead.
 */
function maybeSendSnapshot(core: Core, id: MemberId, progress: Progress): boolean {
  if (!progress.recentActive) return false;
  const metadata = appliedMetadata(core);
  becomeSnapshot(progress, metadata.index);
  sendNow(core, {
    type: 'snap',
    from: core.id,
    to: id,
    term: core.term,
    snapshot: { metadata, data: EMPTY_BYTES },
  });
  return true;
}

function appliedMetadata(core: Core): SnapshotMetadata {
  const index = core.log.applied;
  const term = core.log.termAt(index);
  assert(term !== null, 'the term of the applied index is known');
  return { index, term, confState: core.config };
}

/**
 * Sends a heartbeat to every other member. Its context has the sequence number of the latest
 * unconfirmed ReadIndex request, if there is one, followed by `stamp`, if that is given.
 *
 * Safety: the commit index in a heartbeat is capped at the follower's `match`. Unlike an append, a
 * heartbeat does not check that the logs match, so a higher index could make the follower commit
 * entries that differ from the leader's.
 */
export function broadcastHeartbeat(core: Core, stamp: number | null = null): void {
  const reads = core.reads.heartbeatContext();
  const context = stamp === null ? reads : withStamp(reads, stamp);
  core.isTermStamped ||= stamp !== null;
  for (const id of core.members) {
    if (id === core.id) continue;
    const progress = progressOf(core, id);
    const commit = Math.min(progress.match, core.log.commit);
    sendNow(core, { type: 'heartbeat', from: core.id, to: id, term: core.term, commit, context });
    sentCommit(progress, commit);
  }
}

export function handleAppResp(core: Core, message: AppResp): void {
  const progress = core.progress.get(message.from);
  if (progress === undefined) return;
  progress.recentActive = true;
  if (message.reject) handleRejection(core, message, progress);
  else handleAcknowledgement(core, message.from, message.index, progress);
}

/**
 * Handles a rejected append by lowering the follower's `next`, skipping whole terms at a time (end
 * of thesis 3.5). `rejectHint` and `logTerm` give the last entry of the follower's log that could
 * match ours. The leader probes next at its own last entry that could match that one. An etcd 3.4
 * follower sends no `logTerm`, and its `rejectHint` is simply its last index.
 */
function handleRejection(core: Core, message: AppResp, progress: Progress): void {
  const { rejectHint, logTerm } = message;
  const hint = logTerm > 0 ? core.log.findConflictByTerm(rejectHint, logTerm).index : rejectHint;
  if (!maybeDecrease(progress, message.index, hint)) return;
  if (progress.flow.kind === 'replicate') becomeProbe(progress);
  sendAppend(core, message.from, progress);
}

function handleAcknowledgement(core: Core, from: MemberId, index: Index, progress: Progress): void {
  // An acknowledgement beyond the leader's log is bogus and must not count towards a commit.
  if (index > core.log.last) return;
  const probed = progress.flow.kind === 'probe' && progress.match === index;
  if (!maybeAdvance(progress, index) && !probed) return;
  switch (progress.flow.kind) {
    case 'probe':
      becomeReplicate(progress, core.settings.window);
      break;
    case 'snapshot':
      // Resume appends if our log still has the entries after the follower's `match`. It does not
      // matter whether the follower got there through the pending snapshot or in another way.
      if (progress.match + 1 >= core.log.first) {
        becomeReplicate(progress, core.settings.window);
      }
      break;
    case 'replicate':
      freeInflights(progress, index);
      break;
  }
  maybeCommit(core);
  core.outbox.appendsDue = true;
  if (from === core.transferee && progress.match === core.log.last) sendTimeoutNow(core, from);
}

export function handleHeartbeatResp(core: Core, message: HeartbeatResp): void {
  const progress = core.progress.get(message.from);
  if (progress === undefined) return;
  progress.recentActive = true;
  const probeBytesMax = isPaused(progress) ? limits.repeatedProbeBytesMax : limits.probeBytesMax;
  resume(progress);
  // Send an append to a follower that is behind, even if its inflight window is full or a probe is
  // in flight. In those cases the append has no entries. The follower's response either lets
  // replication continue, or shows that earlier appends were lost and must be sent again.
  if (progress.match < core.log.last || progress.flow.kind === 'probe') {
    maybeSendAppend(core, message.from, progress, true, probeBytesMax);
  }
  const { from, context } = message;
  const stamp = stampOf(context);
  if (stamp !== null)
    core.returnedStamps.set(from, Math.max(stamp, core.returnedStamps.get(from) ?? 0));
  const reads = withoutStamp(context);
  if (reads.length === 0) return;
  core.reads.recordAck(from, reads);
  respondToConfirmedReads(core);
}

export function sendTimeoutNow(core: Core, to: MemberId): void {
  sendNow(core, { type: 'timeout-now', from: core.id, to, term: core.term });
}
