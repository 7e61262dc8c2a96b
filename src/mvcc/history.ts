/** Reads past revisions from the backend as events, for watchers that are catching up. */

import { CopyPool } from '../base/copy-pool.ts';
import type { Interval } from '../base/interval-tree.ts';
import { limits } from '../base/limits.ts';
import type { Rows } from '../base/ports.ts';
import { type Steps, sorted } from '../base/steps.ts';
import type { Revision, RowKey } from '../base/types.ts';
import { type Event, eventBytes, eventFromRow } from './event.ts';
import { firstRowOf } from './record.ts';

export interface History {
  readonly events: readonly Event[];
  /** The first revision not covered, where the next read continues. */
  readonly next: Revision;
}

/** Bytes read beyond the size limit, to find the end of the last revision. */
const EXTRA_BYTES = 256 * 1024;

/**
 * Reads the events of the revisions `from` to `to`, inclusive, in order. It stops early after
 * `revisionsMax` revisions with events or `limits.watchCatchUpBytesMax`, but never mid-revision.
 */
export async function readHistory(
  rows: Rows,
  { from, to, revisionsMax }: { from: Revision; to: Revision; revisionsMax: number },
  yieldToLoop: () => Promise<void>,
): Promise<History> {
  const events: Event[] = [];
  const pool = new CopyPool();
  let start = firstRowOf(from);
  let revisions = 0;
  let bytes = 0;
  let newest = 0;
  for (;;) {
    const page = await rows.scan({
      from: start,
      to: firstRowOf(to + 1),
      // The first page expects one row per revision, and one more shows whether the last revision
      // is complete. Each further page doubles the rows read, because a revision may have many.
      limit: Math.min(revisionsMax + 1 + events.length, limits.scanPageRowsMax),
      bytesMax: Math.max(limits.watchCatchUpBytesMax - bytes, 0) + EXTRA_BYTES,
    });
    const last = page.at(-1);
    if (last === undefined) return { events, next: to + 1 };
    start = `${last.key}\x00` as RowKey;
    for (const row of page) {
      const event = eventFromRow(row.key, row.value, pool);
      if (event.revision !== newest) {
        if (revisions === revisionsMax || bytes >= limits.watchCatchUpBytesMax) {
          return { events, next: event.revision };
        }
        revisions++;
        newest = event.revision;
      }
      bytes += event.kv.length;
      events.push(event);
    }
    if (events.length > limits.scanPageRowsMax) await yieldToLoop();
  }
}

/** Indexes a batch of history by key, so that each watcher pays only for its own events. */
export class EventsByKey {
  readonly next: Revision;
  readonly #events: readonly Event[];
  /** Indexes into `#events`, sorted by key and then by position. The first lookup fills it. */
  #sorted: readonly number[] | null = null;
  /** Caches the last lookup, because many watchers have the same range. */
  #last: {
    readonly range: Interval;
    readonly from: Revision;
    readonly bytesMax: number;
    readonly found: History;
  } | null = null;

  constructor({ events, next }: History) {
    this.next = next;
    this.#events = events;
  }

  /**
   * Returns the events in `range` at or after revision `from`, in revision order. `bytesMax` is a
   * soft limit: the result never splits a revision, and always includes the first one.
   */
  *within(range: Interval, from: Revision, bytesMax = Number.POSITIVE_INFINITY): Steps<History> {
    const last = this.#last;
    const isSameRange = last?.range.from === range.from && last.range.to === range.to;
    if (isSameRange && last.from === from && last.bytesMax === bytesMax) return last.found;
    const events: Event[] = [];
    let bytes = 0;
    let next = this.next;
    let visited = 0;
    this.#sorted ??= yield* positionsByKey(this.#events);
    const mayStopEarly = bytesMax !== Number.POSITIVE_INFINITY;
    for (const event of this.#candidates(this.#sorted, range, from, mayStopEarly)) {
      if (++visited % limits.stepEventsMax === 0) yield;
      if (event.key < range.from || (range.to !== '' && event.key >= range.to)) continue;
      bytes += eventBytes(event);
      if (bytes > bytesMax && event.revision !== (events.at(-1) ?? event).revision) {
        next = event.revision;
        break;
      }
      events.push(event);
    }
    this.#last = { range, from, bytesMax, found: { events, next } };
    return this.#last.found;
  }

  /** Yields events from revision `from` on in revision order, among them all those in `range`. */
  *#candidates(
    byKey: readonly number[],
    range: Interval,
    from: Revision,
    mayStopEarly: boolean,
  ): Generator<Event> {
    const all = this.#events;
    const firstAt = (key: string): number =>
      this.#search((i) => (all[byKey[i] ?? 0]?.key ?? '') < key);
    const start = firstAt(range.from);
    const end = range.to === '' ? all.length : firstAt(range.to);
    // `byKey` is in key order, so each call would re-sort all of the range's events by revision.
    // That is quadratic for a watcher that takes many events in small batches, so scan instead.
    if (end - start > limits.stepEventsMax || (mayStopEarly && (end - start) ** 2 > all.length)) {
      for (let i = this.#search((i) => (all[i]?.revision ?? 0) < from); i < all.length; i++) {
        const event = all[i];
        if (event !== undefined) yield event;
      }
      return;
    }
    for (const position of byKey.slice(start, end).sort((a, b) => a - b)) {
      const event = all[position];
      if (event !== undefined && event.revision >= from) yield event;
    }
  }

  /** Returns the first position for which `isBefore` is false, by binary search. */
  #search(isBefore: (position: number) => boolean): number {
    let low = 0;
    let high = this.#events.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (isBefore(middle)) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

/** Returns the positions of `events`, sorted by key and then by position. */
function* positionsByKey(events: readonly Event[]): Steps<readonly number[]> {
  const keys: string[] = [];
  const positions: number[] = [];
  let isSorted = true;
  for (const { key } of events) {
    isSorted &&= (keys.at(-1) ?? '') <= key;
    positions.push(keys.length);
    if (keys.push(key) % limits.stepEventsMax === 0) yield;
  }
  // The largest revisions delete a range or the keys of a lease, and do so in key order.
  if (isSorted) return positions;
  return yield* sorted(positions, (a, b) => {
    const left = keys[a] ?? '';
    const right = keys[b] ?? '';
    return left < right ? -1 : left > right ? 1 : 0;
  });
}
