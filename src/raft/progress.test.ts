import { describe, expect, test } from 'vitest';
import { Inflights } from './inflights.ts';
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
  newProgress,
  type Progress,
  pauseProbe,
  resume,
  sentAppend,
  snapshotReported,
} from './progress.ts';

const window = { countMax: 2, bytesMax: 100 };

function probing(match: number, next: number): Progress {
  return newProgress({ match, next, learner: false, recentActive: true });
}

function replicating(match: number): Progress {
  const progress = probing(match, match + 1);
  becomeReplicate(progress, window);
  return progress;
}

function sent(progress: Progress, count: number, bytes = 1): void {
  sentAppend(progress, { count, bytes, commit: 0 });
}

describe("a follower's progress in the probe state", () => {
  test('keeps its next index after an append, and stays paused until it is resumed', () => {
    const progress = probing(1, 5);
    sent(progress, 3);
    pauseProbe(progress);
    expect(isPaused(progress)).toBe(true);
    expect(progress.next).toBe(5);
    resume(progress);
    expect(isPaused(progress)).toBe(false);
  });

  test.each([
    // next, rejected, hint, moved, next afterwards; match is 3
    [10, 9, 6, true, 7],
    [10, 9, 20, true, 9],
    [10, 9, 1, true, 4],
    [10, 8, 6, false, 10],
    [4, 3, 0, true, 4],
  ])(
    'backs off after a rejection that is not stale (next index: %i, rejected index: %i, hint: %i)',
    (next, rejected, hint, moved, after) => {
      const progress = probing(3, next);
      pauseProbe(progress);
      expect(maybeDecrease(progress, rejected, hint)).toBe(moved);
      expect(progress.next).toBe(after);
      expect(isPaused(progress)).toBe(!moved);
    },
  );
});

describe("a follower's progress in the replicate state", () => {
  test('pipelines until the inflight window is full, then sends one probe per response', () => {
    const progress = replicating(3);
    sent(progress, 2);
    expect(progress.next).toBe(6);
    expect(isPaused(progress)).toBe(false);
    sent(progress, 1);
    expect(isPaused(progress)).toBe(true);
    resume(progress);
    expect(isPaused(progress)).toBe(false);
    expect(canSendEntries(progress)).toBe(false);
    sent(progress, 0);
    expect(isPaused(progress)).toBe(true);
  });

  test('frees inflight messages up to an acknowledged index', () => {
    const progress = replicating(3);
    sent(progress, 2);
    sent(progress, 1);
    expect(maybeAdvance(progress, 5)).toBe(true);
    freeInflights(progress, 5);
    expect(canSendEntries(progress)).toBe(true);
    expect(isPaused(progress)).toBe(false);
    expect(progress.next).toBe(7);
    expect(maybeAdvance(progress, 5)).toBe(false);
  });

  test('applies a soft byte limit to the inflight window', () => {
    const progress = replicating(3);
    sent(progress, 1, 500);
    expect(canSendEntries(progress)).toBe(false);
  });

  test('resets the next index to match + 1 only if an append in flight is rejected', () => {
    const progress = replicating(3);
    sent(progress, 2);
    sent(progress, 2);
    for (const stale of [3, 4, 6, 8]) expect(maybeDecrease(progress, stale, 3)).toBe(false);
    expect(maybeDecrease(progress, 5, 4)).toBe(true);
    expect(progress.next).toBe(4);
  });

  test('falls back to probing at match + 1', () => {
    const progress = replicating(3);
    sent(progress, 4);
    becomeProbe(progress);
    expect(progress.flow.kind).toBe('probe');
    expect(progress.next).toBe(4);
  });

  test("allows sending a commit index only if that can advance the follower's commit index", () => {
    const progress = replicating(3);
    expect(canBumpCommit(progress, 3)).toBe(true);
    sentAppend(progress, { count: 0, bytes: 0, commit: 3 });
    expect(canBumpCommit(progress, 3)).toBe(false);
    expect(canBumpCommit(progress, 9)).toBe(false);
    sentAppend(progress, { count: 1, bytes: 1, commit: 3 });
    expect(canBumpCommit(progress, 9)).toBe(true);
  });
});

describe("a follower's progress", () => {
  test('stays paused in the snapshot state, even if the follower responds', () => {
    const progress = probing(1, 2);
    becomeSnapshot(progress, 10);
    expect(progress.next).toBe(11);
    resume(progress);
    expect(isPaused(progress)).toBe(true);
  });

  test.each([
    [true, 11],
    [false, 2],
  ])(
    'pauses after a snapshot is reported with delivered=%s, and then probes from index %i',
    (ok, next) => {
      const progress = probing(1, 2);
      becomeSnapshot(progress, 10);
      snapshotReported(progress, ok);
      expect(progress.flow).toEqual({ kind: 'probe', paused: true });
      expect(progress.next).toBe(next);
    },
  );

  test('ignores a snapshot report in the replicate state', () => {
    const progress = replicating(3);
    snapshotReported(progress, false);
    expect(progress.flow.kind).toBe('replicate');
  });
});

test('the inflights ring buffer keeps its order as it wraps and grows', () => {
  const inflights = new Inflights({ countMax: 10, bytesMax: 1000 });
  for (let index = 1; index <= 100; index++) {
    inflights.add(index, 7);
    // Never more than eight behind: the ring wraps around many times.
    inflights.freeThrough(index - 8);
    expect(inflights.count).toBe(Math.min(index, 8));
    expect(inflights.bytes).toBe(inflights.count * 7);
  }
  inflights.freeThrough(100);
  expect(inflights.count).toBe(0);
  expect(inflights.bytes).toBe(0);
});
