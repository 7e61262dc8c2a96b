/**
 * The newest events in memory, bounded in bytes and age, so that watchers that lag a little catch
 * up without reading the engine.
 *
 * Invariant: what it holds is dense, from its first revision to the newest one that changed
 * anything.
 */

import { assert } from '../base/assert.ts';
import { limits } from '../base/limits.ts';
import type { Revision } from '../base/types.ts';
import type { Event } from './event.ts';
import type { History } from './history.ts';

/** The events of one revision. Mostly there is one, and each array around it would be kept too. */
type Change = Event | readonly Event[];

/** What an event costs beyond its bytes: the objects around them. */
const EVENT_OVERHEAD_BYTES = 250;
/**
 * Limit: an event is kept for one or two such periods. On a quiet member each one holds a whole
 * slab of Node's buffer pool, so the byte limit alone would let memory grow for many hours.
 */
const PERIOD_MS = 60_000;

export class RecentEvents {
  readonly #bytesMax: number;
  // A queue as an array with a moving head; the dead part holds nothing and is cut when it outgrows
  // the live one.
  #changes: (Change | null)[] = [];
  #head = 0;
  /** Of the last change. */
  #newest: Revision = 0;
  #bytes = 0;
  /** The current period: when it ends, and its first revision. */
  #periodEndMs = 0;
  #periodFirst: Revision = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  /** Bytes held. */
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

  /** `null` when `from` is older than what is kept. */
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

/** About the memory that the events take. */
export function bytesOf(change: Change): number {
  if (isOne(change)) return change.kv.length + change.key.length + EVENT_OVERHEAD_BYTES;
  return change.reduce((bytes, event) => bytes + bytesOf(event), 0);
}
