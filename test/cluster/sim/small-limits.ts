/**
 * Shrinks the server's limits so that a short run reaches them: WAL segments are cut, queues
 * overflow, watchers fall behind, and pages and slices end at awkward boundaries. The values vary
 * by seed.
 */

import { must } from '../../../src/base/assert.ts';
import { limits } from '../../../src/base/limits.ts';
import type { Random } from '../../../src/base/ports.ts';

const KIB = 1024;
const REAL = { ...limits };
const SYNC_LIMITS = [
  'walSegmentBytes',
  'walReserveBytes',
  'walPartBytes',
  'walBytesPerSnapshotMax',
  'appendBytesMax',
  'appendsInflightMax',
] as const;

/** Restores the limits whose small values add syncs, which no slow disk could keep up with. */
export function useRealSyncLimits(): void {
  for (const name of SYNC_LIMITS) Object.assign(limits, { [name]: REAL[name] });
}

/** With `isStorm`, each append carries one entry, so that a leader can fail between any two. */
export function useSmallLimits(random: Random, isStorm: boolean): void {
  const oneOf = (...choices: readonly number[]): number =>
    must(choices[random.below(choices.length)], 'the index is in range');
  Object.assign(limits, {
    walSegmentBytes: oneOf(6, 32, 500) * KIB,
    walReserveBytes: oneOf(2, 8, 64) * KIB,
    walPartBytes: oneOf(1, 500, 64 * KIB),
    walBytesPerSnapshotMax: oneOf(10, 100, 10_000) * KIB,
    stagedRowsFlush: oneOf(5, 40, 1000),
    applyBytesMax: oneOf(1, 500, 2 * KIB),
    // Simulated time does not advance within a turn, so only 0 makes long work yield.
    turnMsMax: oneOf(0, 10),
    appendBytesMax: isStorm ? 1 : oneOf(1, 300, 1 * KIB, 64 * KIB),
    appendsInflightMax: isStorm ? oneOf(1, 2, 4) : oneOf(1, 8, 100),
    readsPendingMax: oneOf(3, 50),
    raftLogStepEntries: oneOf(1, 10, 100),
    raftLogBytesMax: oneOf(20, 1000) * KIB,
    raftLogBytesAwaitedMax: oneOf(40, 1000) * KIB,
    messagesQueuedMax: oneOf(20, 200),
    watchCatchUpRevisionsMax: oneOf(1, 7, 100),
    watchTurnMs: oneOf(0, 5, 5),
    watchEventsAtOnceMax: oneOf(0, 1, 100),
    watchRecentBytesMax: oneOf(1, 8, 100) * KIB,
    // A bucket that holds a handful of rows is read as one page.
    scanPageRowsMax: oneOf(16, 50, 200),
    stepKeysMax: oneOf(1, 5, 100),
    leaseRevokesInflightMax: oneOf(1, 3),
  });
  // These keep their production ratios. Drawing them at random would change every seed.
  Object.assign(limits, {
    raftLogBytesAloneMax: limits.raftLogBytesMax / 16,
    walBytesPerSnapshotAloneMax: limits.walBytesPerSnapshotMax / 8,
    // Some seeds have entries that are too large for a probe.
    probeBytesMax: limits.raftLogStepEntries < 10 ? 1 : REAL.probeBytesMax,
    repeatedProbeBytesMax: REAL.repeatedProbeBytesMax,
    // The simulated load is light, and should reach the syncs on the event loop too.
    walLoopSyncIntervalMsMax: limits.stepKeysMax < 100 ? 1000 : 20,
  });
}
