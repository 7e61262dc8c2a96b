/**
 * The leader's side of log replication (thesis 3.5, 10.2): sends appends, heartbeats and snapshots,
 * and handles the responses. New entries are broadcast in `takeReady`, so the proposals of one turn
 * are batched for each follower.
 */

import { assert } from '../base/assert.ts';
import type { Index, MemberId } from '../base/types.ts';
import { EMPTY_BYTES } from '../base/types.ts';
import { type Core, ownProgress, progressOf, sendNow } from './core.ts';
import type { EntryType, Message, SnapshotMetadata } from './messages.ts';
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
  // Renewals and a fast failover should not have to wait for a new leader's first tick.
  if (core.stamp !== null && !core.isTermStamped) broadcastHeartbeat(core, core.stamp);
  return true;
}

/** Sends every follower what it lacks, as far as its window allows. */
export function broadcastAppends(core: Core): void {
  for (const id of core.members) {
    if (id === core.id) continue;
    const progress = progressOf(core, id);
    let sent = false;
    while (maybeSendAppend(core, id, progress, false)) sent = true;
    if (!sent && canBumpCommit(progress, core.log.commit)) sendAppend(core, id, progress);
  }
}

/** Like `maybeSendAppend`, but sends even without entries, to probe or carry the commit index. */
export function sendAppend(core: Core, id: MemberId, progress: Progress): void {
  maybeSendAppend(core, id, progress, true);
}

function maybeSendAppend(
  core: Core,
  id: MemberId,
  progress: Progress,
  sendIfEmpty: boolean,
): boolean {
  if (isPaused(progress)) return false;
  const index = progress.next - 1;
  const logTerm = core.log.termAt(index);
  if (logTerm === null) return maybeSendSnapshot(core, id, progress);
  const hasEntriesToSend = progress.next <= core.log.last && canSendEntries(progress);
  if (!hasEntriesToSend && !sendIfEmpty) return false;
  const entries = hasEntriesToSend
    ? core.log.entriesFrom(progress.next, core.settings.appendBytesMax)
    : [];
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
  return true;
}

/**
 * Sends a snapshot at the applied index, unless the follower is inactive. The message has only the
 * metadata. The replica streams the data, at this index or a later one.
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
 * Safety: the commit index is capped at the follower's `match`, because a heartbeat, unlike an
 * append, does not check that the logs match.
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
 * Backtracks by whole terms (end of thesis 3.5). The follower's hint is its last position that
 * could match, and the leader probes at its own last position that could match the hint. An etcd
 * 3.4 follower sends no term, and its hint is its last index.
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
      // Resume if our log continues from `match`, regardless of which snapshot the follower got.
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
  resume(progress);
  // If the window is full, this append is empty. Its response shows if earlier appends were lost.
  if (progress.match < core.log.last || progress.flow.kind === 'probe') {
    sendAppend(core, message.from, progress);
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
