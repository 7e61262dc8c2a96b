import { beforeEach, describe, expect, it } from 'vitest';
import { HandClock } from '../../../test/support/hand-clock.ts';
import { limits } from '../../base/limits.ts';
import {
  BUSY_WATCHES_MIN,
  HELD_BYTES_MAX,
  HOLD_MS_MAX,
  MERGED_BYTES_MAX,
  type PacedWatch,
  RELEASE_INTERVAL_MS,
  RESPONSES_BURST,
  RESPONSES_PER_SECOND,
  WatchPacer,
} from './watch-pacer.ts';

let clock: HandClock;
let pacer: WatchPacer;

beforeEach(() => {
  clock = new HandClock();
  pacer = new WatchPacer(clock, true);
});

const BYTES = new Uint8Array(2 * MERGED_BYTES_MAX);

/** `sent` has the revisions of each response. */
function newWatch() {
  const sent: number[][] = [];
  const watch: PacedWatch = {
    sentMs: Number.NEGATIVE_INFINITY,
    held: null,
    send: (batches) => sent.push(batches.map(({ revision }) => revision)),
  };
  const add = (revision: number, bytes = 10) =>
    pacer.add(watch, { header: BYTES, revision, bytes: BYTES.subarray(0, bytes), ends: [bytes] });
  return { watch, sent, add };
}

function useUpBudget(): void {
  for (let i = 0; i < RESPONSES_BURST; i++) newWatch().add(1);
}

/** Watches that have been sent revision 1 and hold revision 2. */
function holding(count: number, bytes = 10) {
  useUpBudget();
  const watches = Array.from({ length: count }, newWatch);
  for (const { add } of watches) add(1);
  for (const { add } of watches) add(2, bytes);
  return { watches, released: () => watches.filter(({ sent }) => sent.length > 1).length };
}

describe('the watch pacer', () => {
  it('sends responses at once up to the burst budget, which does not grow while idle', () => {
    clock.stall(3_600_000);
    for (let i = 0; i < BUSY_WATCHES_MIN; i++) newWatch().add(1);
    const { sent, add } = newWatch();
    for (let i = 0; i <= RESPONSES_BURST; i++) add(i);
    expect(sent).toHaveLength(RESPONSES_BURST - BUSY_WATCHES_MIN);
  });

  it('delays responses only while the number of busy watches is at or above a threshold', () => {
    const watches = Array.from({ length: BUSY_WATCHES_MIN - 1 }, newWatch);
    const heldAfterPeriod = (): number => {
      clock.stall(HOLD_MS_MAX);
      for (let i = 0; i < 100; i++) for (const { add } of watches) add(i);
      return watches.filter(({ watch }) => watch.held !== null).length;
    };
    expect(heldAfterPeriod()).toBe(0);
    newWatch().add(1);
    expect(heldAfterPeriod()).toBe(watches.length);
    for (const { watch } of watches) pacer.release(watch);
    expect(heldAfterPeriod()).toBe(0);
  });

  it('delays no response if it is disabled', () => {
    pacer = new WatchPacer(clock, false);
    expect(holding(1).released()).toBe(1);
    expect(clock.timerCount).toBe(0);
  });

  it('sends the first response of a watch at once, merges the next ones, and stops its timer', async () => {
    useUpBudget();
    const { sent, add } = newWatch();
    for (const revision of [1, 2, 3, 4]) add(revision);
    expect(sent).toEqual([[1]]);
    await clock.advance(RELEASE_INTERVAL_MS);
    expect(sent).toEqual([[1], [2, 3, 4]]);
    expect(clock.timerCount).toBe(0);
    add(5);
    expect(sent.at(-1)).toEqual([5]);
  });

  it('does not delay a watch that has been idle while others wait', () => {
    const { sent, add } = newWatch();
    add(1);
    clock.stall(HOLD_MS_MAX);
    const { released } = holding(10);
    add(2);
    expect([sent, released()]).toEqual([[[1], [2]], 0]);
  });

  it('sends delayed responses at a limited rate, and flushes the rest after the maximum delay', async () => {
    const perInterval = (RESPONSES_PER_SECOND * RELEASE_INTERVAL_MS) / 1000;
    const { watches, released } = holding(50 * perInterval);
    await clock.advance(RELEASE_INTERVAL_MS);
    expect(watches.findIndex(({ sent }) => sent.length === 1)).toBe(perInterval);
    await clock.advance(HOLD_MS_MAX - 2 * RELEASE_INTERVAL_MS);
    expect(released()).toBe((HOLD_MS_MAX / RELEASE_INTERVAL_MS - 1) * perInterval);
    await clock.advance(RELEASE_INTERVAL_MS);
    expect(released()).toBe(watches.length);
  });

  it('yields to the event loop while it sends many delayed responses', async () => {
    const { released } = holding(100);
    clock.stall(HOLD_MS_MAX);
    clock.msPerLook = 1;
    let releasedBefore = 0;
    clock.defer(() => {
      releasedBefore = released();
    });
    await clock.advance(0);
    expect([releasedBefore, released()]).toEqual([limits.watchTurnMs, 100]);
  });

  it('sends delayed responses in every later overload, even after it had to yield', async () => {
    for (const msPerLook of [1, 0]) {
      const { released } = holding(100);
      expect(released()).toBe(0);
      clock.stall(HOLD_MS_MAX);
      clock.msPerLook = msPerLook;
      await clock.advance(0);
      clock.msPerLook = 0;
      expect([released(), clock.timerCount]).toEqual([100, 0]);
    }
  });

  it('merges events into one response only up to a size limit, and sends a larger batch separately', async () => {
    useUpBudget();
    const { sent, add } = newWatch();
    add(1);
    for (const revision of [2, 3, 4]) add(revision, MERGED_BYTES_MAX / 2);
    add(5, MERGED_BYTES_MAX + 1);
    expect(sent).toEqual([[1], [2, 3], [4], [5]]);
  });

  it('buffers a limited number of bytes, and frees the bytes of a discarded watch', async () => {
    const fitting = Math.floor(HELD_BYTES_MAX / MERGED_BYTES_MAX);
    const { watches, released } = holding(fitting + 7, MERGED_BYTES_MAX);
    expect(released()).toBe(7);
    for (const { watch } of watches) pacer.discard(watch);
    expect(clock.timerCount).toBe(0);
    expect(holding(fitting, MERGED_BYTES_MAX).released()).toBe(0);
    await clock.advance(HOLD_MS_MAX);
    expect(released()).toBe(7);
  });
});
