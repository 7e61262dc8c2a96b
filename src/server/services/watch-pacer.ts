/**
 * Merges the responses of busy watches while the member sends very many. A client spends several
 * times as long on a response as on an event in it, and flow control does not show that it is
 * falling behind until megabytes are in flight.
 *
 * A watch is busy if it has had a response within `HOLD_MS_MAX`. Its events are held only if many
 * watches are busy and the member has used up its budget of responses. They leave as the budget
 * allows, or after about that long. So an idle watch never waits, and a busy one waits in
 * proportion to the load.
 *
 * Invariant: a watch's batches are sent in order. Its stream calls `release` before it sends
 * anything else that concerns the watch.
 */

import { limits } from '../../base/limits.ts';
import { withinMemory } from '../../base/memory-limit.ts';
import type { Clock, Stop } from '../../base/ports.ts';
import type { EventBatch } from './watch-responses.ts';

/** The budget: so many responses at once, and so many more each second. */
export const RESPONSES_BURST = 20_000;
export const RESPONSES_PER_SECOND = 10_000;
/** Clients keep up with fewer, so holding their events would only add latency. */
export const BUSY_WATCHES_MIN = 250;
/** As long as etcd's slow watchers wait for their next events. */
export const HOLD_MS_MAX = 100;
export const RELEASE_INTERVAL_MS = 5;
/** Limit: of one merged response. It is far below the size at which a response is fragmented. */
export const MERGED_BYTES_MAX = 64 * 1024;
/** Limit: of all watches together. */
export const HELD_BYTES_MAX = withinMemory(16 * 1024 * 1024, 1 / 64);

/** Only the pacer writes these fields. */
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
  /** Watches that had a response in the current period of `HOLD_MS_MAX`, and in the one before. */
  #busy = 0;
  #busyBefore = 0;
  #periodStartMs = Number.NEGATIVE_INFINITY;
  #stopTimer: Stop | null = null;
  #isReleaseDeferred = false;

  /** Not enabled where the clock may be paused, since held events would then never leave. */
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
      // Not held: sending may have ended the stream.
      return this.#send(watch, [batch], watch.sentMs);
    }
    watch.held.batches.push(batch);
    watch.held.bytes += bytes;
    this.#heldBytes += bytes;
    if (this.#heldBytes > HELD_BYTES_MAX) this.release(watch);
  }

  /** Sends what is held for the watch. */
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
      if (watch.sentMs - startMs < limits.watchTurnMs) continue;
      this.#isReleaseDeferred = true;
      return this.#clock.defer(() => {
        this.#isReleaseDeferred = false;
        this.#releaseDue();
      });
    }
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

  /** Returns the time. */
  #refill(): number {
    const nowMs = this.#clock.monotonic();
    const earned = ((nowMs - this.#budgetAtMs) * RESPONSES_PER_SECOND) / 1000;
    this.#budget = Math.min(this.#budget + earned, RESPONSES_BURST);
    this.#budgetAtMs = nowMs;
    return nowMs;
  }
}
