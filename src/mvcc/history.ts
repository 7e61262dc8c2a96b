/** The stored history as events, for watchers that catch up. */

import type { Interval } from '../base/interval-tree.ts';
import { limits } from '../base/limits.ts';
import type { Rows } from '../base/ports.ts';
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
): Promise<History> {
  const events: Event[] = [];
  let start = firstRowOf(from);
  let revisions = 0;
  let bytes = 0;
  let newest = 0;
  for (;;) {
    const page = await rows.scan({
      from: start,
      to: firstRowOf(to + 1),
      // One extra row shows whether the last revision is complete.
      limit: Math.min(revisionsMax + 1, limits.scanPageRowsMax),
      bytesMax: Math.max(limits.watchCatchUpBytesMax - bytes, 0) + EXTRA_BYTES,
    });
    const last = page.at(-1);
    if (last === undefined) return { events, next: to + 1 };
    start = `${last.key}\x00` as RowKey;
    for (const row of page) {
      const event = eventFromRow(row.key, row.value);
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
  }
}

/** Indexes a batch of history by key, so that each watcher pays only for its own events. */
export class EventsByKey {
  readonly next: Revision;
  readonly #events: readonly Event[];
  /** Indexes into `#events`, sorted by key and then by position. */
  readonly #sorted: readonly number[];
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
    const keys = events.map(({ key }) => key);
    const compare = (a: number, b: number): number => {
      const [left = '', right = ''] = [keys[a], keys[b]];
      return left < right ? -1 : left > right ? 1 : a - b;
    };
    this.#sorted = events.map((_, i) => i).sort(compare);
  }

  /**
   * Returns the events in `range` at or after revision `from`, in revision order. They end before
   * a further revision whose first event would exceed `bytesMax`.
   */
  within(range: Interval, from: Revision, bytesMax = Number.POSITIVE_INFINITY): History {
    const last = this.#last;
    const isSameRange = last?.range.from === range.from && last.range.to === range.to;
    if (isSameRange && last.from === from && last.bytesMax === bytesMax) return last.found;
    const end = range.to === '' ? this.#sorted.length : this.#firstAt(range.to);
    const positions = this.#sorted.slice(this.#firstAt(range.from), end).sort((a, b) => a - b);
    const events: Event[] = [];
    let [bytes, next] = [0, this.next];
    for (const position of positions) {
      const event = this.#events[position];
      if (event === undefined || event.revision < from) continue;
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

  /** The first position in `#sorted` whose key is at least `key`. */
  #firstAt(key: string): number {
    let low = 0;
    let high = this.#sorted.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      const event = this.#events[this.#sorted[middle] ?? 0];
      if (event !== undefined && event.key < key) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
