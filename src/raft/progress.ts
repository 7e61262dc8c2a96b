/**
 * The leader's view of one member's replication progress, like `tracker.Progress` in etcd-io/raft.
 * Other files assign directly only to `recentActive`, `checkedMatch` and `learner`, and change the
 * other fields through the functions here. A follower is in one of three states (`flow.kind`):
 *
 * - probe: the last matching index is unknown. The leader sends one append at a time to find it.
 * - replicate: appends are pipelined, up to the inflight window.
 * - snapshot: the follower needs compacted entries. Appends pause while a snapshot is sent.
 *
 * Invariant: `match < next`. In the replicate state, the entries after `match` and before `next`
 * are in flight. The snapshot state begins with `next == pending + 1`, where `pending` is the index
 * of the snapshot.
 */

import { assert } from '../base/assert.ts';
import type { Index } from '../base/types.ts';
import { type InflightLimits, Inflights } from './inflights.ts';

type Flow =
  | { readonly kind: 'probe'; paused: boolean }
  | { readonly kind: 'replicate'; paused: boolean; readonly inflights: Inflights }
  | { readonly kind: 'snapshot'; readonly pending: Index };

export interface Progress {
  /** The highest index at which the follower's log is known to match the leader's. */
  match: Index;
  /** Index of the next entry to send. */
  next: Index;
  /** The commit index last sent to the follower. Lowered when that message may have been lost. */
  sentCommit: Index;
  /** Whether the follower has responded since the last quorum check. */
  recentActive: boolean;
  /**
   * The value of `match` at the leader's last quorum check. Comparing the two shows whether the
   * follower has acknowledged new entries since then.
   */
  checkedMatch: Index;
  learner: boolean;
  flow: Flow;
}

export function newProgress(options: {
  readonly match: Index;
  readonly next: Index;
  readonly learner: boolean;
  readonly recentActive: boolean;
}): Progress {
  assert(options.match < options.next, 'match stays below next');
  return { ...options, sentCommit: 0, checkedMatch: 0, flow: { kind: 'probe', paused: false } };
}

/** Starts probing at the entry after `match` or after the pending snapshot, whichever is later. */
export function becomeProbe(progress: Progress): void {
  const floor = progress.flow.kind === 'snapshot' ? progress.flow.pending + 1 : 0;
  progress.flow = { kind: 'probe', paused: false };
  progress.next = Math.max(progress.match + 1, floor);
  progress.sentCommit = Math.min(progress.sentCommit, progress.next - 1);
}

export function becomeReplicate(progress: Progress, window: InflightLimits): void {
  progress.flow = { kind: 'replicate', paused: false, inflights: new Inflights(window) };
  progress.next = progress.match + 1;
}

export function becomeSnapshot(progress: Progress, index: Index): void {
  assert(index > progress.match, 'a snapshot brings the follower forward');
  progress.flow = { kind: 'snapshot', pending: index };
  progress.next = index + 1;
  progress.sentCommit = index;
}

/**
 * Handles the result of sending a snapshot. After either success or failure, appends stay paused
 * until the follower sends an append response or a heartbeat response.
 */
export function snapshotReported(progress: Progress, ok: boolean): void {
  if (progress.flow.kind !== 'snapshot') return;
  if (!ok) progress.flow = { kind: 'probe', paused: true };
  becomeProbe(progress);
  progress.flow = { kind: 'probe', paused: true };
}

/** Records a sent append. `count` is its number of entries, and `bytes` their estimated size. */
export function sentAppend(
  progress: Progress,
  sent: { readonly count: number; readonly bytes: number; readonly commit: Index },
): void {
  const flow = progress.flow;
  assert(flow.kind !== 'snapshot', 'nothing is appended while a snapshot travels');
  if (flow.kind === 'replicate') {
    if (sent.count > 0) {
      progress.next += sent.count;
      flow.inflights.add(progress.next - 1, sent.bytes);
    }
    flow.paused = flow.inflights.full;
  }
  progress.sentCommit = sent.commit;
}

/** Holds back further entries until the follower has responded to the probe, if it is probed. */
export function pauseProbe(progress: Progress): void {
  if (progress.flow.kind === 'probe') progress.flow.paused = true;
}

export function sentCommit(progress: Progress, commit: Index): void {
  progress.sentCommit = commit;
}

/** Records an acknowledgement of `index`. Returns false if it does not advance `match`. */
export function maybeAdvance(progress: Progress, index: Index): boolean {
  if (index <= progress.match) return false;
  progress.match = index;
  progress.next = Math.max(progress.next, index + 1);
  resume(progress);
  return true;
}

export function freeInflights(progress: Progress, index: Index): void {
  if (progress.flow.kind === 'replicate') progress.flow.inflights.freeThrough(index);
}

/**
 * Lowers `next` after the follower has rejected an append. `rejected` is the index that preceded
 * the entries of that append, and `hint` is the highest index at which the two logs may still
 * match. Returns false, and changes nothing, if the rejection is stale (duplicated or reordered).
 */
export function maybeDecrease(progress: Progress, rejected: Index, hint: Index): boolean {
  if (progress.flow.kind === 'replicate') {
    // Every append follows `match` or another append in flight. A rejection of any other index
    // answers an earlier probe, and acting on it would send the whole window again.
    if (!progress.flow.inflights.has(rejected)) return false;
    progress.next = progress.match + 1;
  } else {
    // Only one probe is in flight at a time, so a rejection of any other index is stale.
    if (progress.next - 1 !== rejected) return false;
    progress.next = Math.max(Math.min(rejected, hint + 1), progress.match + 1);
    resume(progress);
  }
  progress.sentCommit = Math.min(progress.sentCommit, progress.next - 1);
  return true;
}

/** Unpauses appends after a response from the follower, unless a snapshot is pending. */
export function resume(progress: Progress): void {
  if (progress.flow.kind !== 'snapshot') progress.flow.paused = false;
}

export function isPaused(progress: Progress): boolean {
  return progress.flow.kind === 'snapshot' || progress.flow.paused;
}

/** False if the inflight window is full, in which case only empty appends may be sent. */
export function canSendEntries(progress: Progress): boolean {
  return progress.flow.kind !== 'replicate' || !progress.flow.inflights.full;
}

/** Whether sending `commit` could advance the follower's commit index. */
export function canBumpCommit(progress: Progress, commit: Index): boolean {
  return commit > progress.sentCommit && progress.sentCommit < progress.next - 1;
}
