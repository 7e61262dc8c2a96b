/**
 * Caches the newest events, bounded by size and age, so that slightly lagging watchers catch up
 * without reading the backend.
 *
 * Invariant: the cached revisions are consecutive, and end at the store's newest revision.
 */

import { assert } from '../base/assert.ts';
import { limits } from '../base/limits.ts';
import type { Revision } from '../base/types.ts';
import { type Event, eventBytes } from './event.ts';
import type { History } from './history.ts';

/** The events of one revision. A single event, the usual case, has no array, to save memory. */
type Change = Event | readonly Event[];

/**
 * Once per period of this length, `add` evicts the events from before the period that just ended.
 * With only a byte limit, a quiet member's memory would grow for hours.
 */
const PERIOD_MS = 60_000;

export class RecentEvents {
  readonly #bytesMax: number;
  // A queue that starts at `#head`. Evicted slots are null, and are dropped once they outnumber the
  // live ones.
  #changes: (Change | null)[] = [];
  #head = 0;
  /** The last revision added. */
  #newest: Revision = 0;
  #bytes = 0;
  /** The end time and the first revision of the current eviction period (`PERIOD_MS`). */
  #periodEndMs = 0;
  #periodFirst: Revision = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  get bytes(): number {
    return this.#bytes;
  }

  add(revision: Revision, events: readonly Event[], nowMs = 0): void {
    const isEmpty = this.#head === this.#changes.length;
    assert(isEmpty || revision === this.#newest + 1, 'recent changes are dense');
    this.#newest = revision;
    const [first] = events;
    const change = events.length === 1 && first !== undefined ? first : events;
    this.#changes.push(change);
    this.#bytes += bytesOf(change);
    let countMax = Number.POSITIVE_INFINITY;
    if (nowMs >= this.#periodEndMs) {
      countMax = Math.max(1, revision - this.#periodFirst + 1);
      this.#periodEndMs = nowMs + PERIOD_MS;
      this.#periodFirst = revision;
    }
    while (this.#bytes > this.#bytesMax || this.#changes.length - this.#head > countMax) {
      this.#bytes -= bytesOf(this.#changes[this.#head] ?? []);
      this.#changes[this.#head++] = null;
    }
    if (this.#head > 64 && this.#head * 2 > this.#changes.length) {
      this.#changes = this.#changes.slice(this.#head);
      this.#head = 0;
    }
  }

  clear(): void {
    if (this.#changes.length === 0) return;
    this.#changes = [];
    this.#head = 0;
    this.#bytes = 0;
  }

  /** Returns a bounded batch of events starting at `from`; `null` if `from` is not cached. */
  between(from: Revision, to: Revision): History | null {
    const { length } = this.#changes;
    const first = this.#newest - (length - this.#head) + 1;
    if (this.#head === length || from < first) return null;
    const start = this.#head + (from - first);
    const count = Math.min(limits.watchCatchUpRevisionsMax, to - from + 1);
    const events: Event[] = [];
    let bytes = 0;
    let at = start;
    for (; at < Math.min(start + count, length) && bytes < limits.watchCatchUpBytesMax; at++) {
      const change = this.#changes[at] ?? [];
      bytes += bytesOf(change);
      if (!isOne(change)) for (const event of change) events.push(event);
      else events.push(change);
    }
    return { events, next: from + (at - start) };
  }
}

function isOne(change: Change): change is Event {
  return !Array.isArray(change);
}

/** Estimates the memory that the events use. */
export function bytesOf(change: Change): number {
  if (isOne(change)) return eventBytes(change);
  return change.reduce((bytes, event) => bytes + eventBytes(event), 0);
}
