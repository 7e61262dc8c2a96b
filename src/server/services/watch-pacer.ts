/**
 * Merges the responses of busy watches under high load. A response costs a client several times as
 * much as an event within it, and flow control does not reveal a lagging client until megabytes are
 * in flight.
 *
 * A watch is busy if it had a response in the last `HOLD_MS_MAX`. Its events are held only if many
 * watches are busy and the member's response budget is spent. They are sent when the budget allows,
 * or after about `HOLD_MS_MAX`. An idle watch thus never waits, and a busy one waits in proportion
 * to the load.
 *
 * Invariant: a watch's batches are sent in order. Its stream calls `release` before it sends any
 * other response for that watch.
 */

import { limits } from '../../base/limits.ts';
import { withinMemory } from '../../base/memory-limit.ts';
import type { Clock, Stop } from '../../base/ports.ts';
import type { EventBatch } from './watch-responses.ts';

/** The response budget is a token bucket with this burst size and refill rate. */
export const RESPONSES_BURST = 20_000;
export const RESPONSES_PER_SECOND = 10_000;
/** With fewer busy watches than this, clients keep up, and holding events only adds latency. */
export const BUSY_WATCHES_MIN = 250;
/** Events held this long (etcd's watcher sync interval) are sent regardless of the budget. */
export const HOLD_MS_MAX = 100;
export const RELEASE_INTERVAL_MS = 5;
/** The maximum size of a merged response, far below the size at which responses are fragmented. */
export const MERGED_BYTES_MAX = 64 * 1024;
/** The maximum size of the events held for all watches together. */
export const HELD_BYTES_MAX = withinMemory(16 * 1024 * 1024, 1 / 64);

/** The pacing state of one watch. Only the pacer changes these fields. */
export interface PacedWatch {
  /** When events were last sent. */
  sentMs: number;
  held: { readonly batches: EventBatch[]; readonly sinceMs: number; bytes: number } | null;
  /** Sends the batches as one response. It must not throw. */
  readonly send: (batches: readonly EventBatch[]) => void;
}

export class WatchPacer {
  readonly #clock: Clock;
  readonly #isEnabled: boolean;
  /** Watches with held events, the longest waiting first. */
  readonly #waiting = new Set<PacedWatch>();
  #heldBytes = 0;
  #budget = RESPONSES_BURST;
  #budgetAtMs: number;
  /** How many watches had a response in this period of `HOLD_MS_MAX`, and in the previous one. */
  #busy = 0;
  #busyBefore = 0;
  #periodStartMs = Number.NEGATIVE_INFINITY;
  #stopTimer: Stop | null = null;
  #isReleaseDeferred = false;

  /** `isEnabled` must be false if the clock can be paused, or held events might never be sent. */
  constructor(clock: Clock, isEnabled: boolean) {
    this.#clock = clock;
    this.#isEnabled = isEnabled;
    this.#budgetAtMs = clock.monotonic();
  }

  /** Sends the batch now, or later together with those that follow. */
  add(watch: PacedWatch, batch: EventBatch): void {
    const bytes = batch.bytes.length;
    if (watch.held === null) {
      const nowMs = this.#refill();
      const isOverBudget = this.#isEnabled && (this.#budget < 1 || this.#waiting.size > 0);
      const isBusy = nowMs - watch.sentMs < HOLD_MS_MAX;
      const areManyBusy = Math.max(this.#busy, this.#busyBefore) >= BUSY_WATCHES_MIN;
      if (!isOverBudget || !isBusy || !areManyBusy || bytes > MERGED_BYTES_MAX) {
        return this.#send(watch, [batch], nowMs);
      }
      watch.held = { batches: [], sinceMs: nowMs, bytes: 0 };
      this.#waiting.add(watch);
      this.#stopTimer ??= this.#clock.every(RELEASE_INTERVAL_MS, () => this.#releaseDue());
    } else if (watch.held.bytes + bytes > MERGED_BYTES_MAX) {
      this.release(watch);
      // Send this batch instead of holding it. Sending the held events may have closed the stream,
      // and no events may be held for a closed stream.
      return this.#send(watch, [batch], watch.sentMs);
    }
    watch.held.batches.push(batch);
    watch.held.bytes += bytes;
    this.#heldBytes += bytes;
    if (this.#heldBytes > HELD_BYTES_MAX) this.release(watch);
  }

  /** Sends the watch's held events now, if it has any. */
  release(watch: PacedWatch): void {
    const { held } = watch;
    if (held === null) return;
    this.discard(watch);
    this.#send(watch, held.batches, this.#refill());
  }

  discard(watch: PacedWatch): void {
    if (watch.held === null) return;
    this.#heldBytes -= watch.held.bytes;
    watch.held = null;
    this.#waiting.delete(watch);
    if (this.#waiting.size > 0) return;
    this.#stopTimer?.();
    this.#stopTimer = null;
  }

  #releaseDue(): void {
    if (this.#isReleaseDeferred) return;
    const startMs = this.#refill();
    for (const watch of this.#waiting) {
      if (this.#budget < 1 && startMs - (watch.held?.sinceMs ?? 0) < HOLD_MS_MAX) return;
      this.release(watch);
      if (watch.sentMs - startMs >= limits.watchTurnMs) return this.#deferRelease();
    }
  }

  #deferRelease(): void {
    this.#isReleaseDeferred = true;
    this.#clock.defer(() => {
      this.#isReleaseDeferred = false;
      this.#releaseDue();
    });
  }

  #send(watch: PacedWatch, batches: readonly EventBatch[], nowMs: number): void {
    if (nowMs - this.#periodStartMs >= HOLD_MS_MAX) {
      this.#busyBefore = this.#busy;
      this.#busy = 0;
      this.#periodStartMs = nowMs;
    }
    if (watch.sentMs < this.#periodStartMs) this.#busy++;
    watch.sentMs = nowMs;
    this.#budget = Math.max(0, this.#budget - 1);
    watch.send(batches);
  }

  #refill(): number {
    const nowMs = this.#clock.monotonic();
    const earned = ((nowMs - this.#budgetAtMs) * RESPONSES_PER_SECOND) / 1000;
    this.#budget = Math.min(this.#budget + earned, RESPONSES_BURST);
    this.#budgetAtMs = nowMs;
    return nowMs;
  }
}
