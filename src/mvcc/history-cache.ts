/**
 * An LRU cache of event history read from the backend. Watchers that catch up from the same
 * revision share one read. A watcher that consumes a read in several batches reuses it, even if
 * watchers at other revisions were served in between.
 */

import type { Interval } from '../base/interval-tree.ts';
import { limits } from '../base/limits.ts';
import type { Revision } from '../base/types.ts';
import { eventBytes } from './event.ts';
import { EventsByKey, type History } from './history.ts';

/** The maximum number of cached reads. It is small because a lookup is a linear search. */
const READS_MAX = 64;

interface Read {
  readonly from: Revision;
  readonly events: EventsByKey;
  readonly bytes: number;
}

export class HistoryCache {
  /** The cached reads, least recently used first. */
  readonly #reads = new Set<Read>();
  #bytes = 0;
  /** The last read of a single range. It is not among `#reads`, which have the events of all keys. */
  #ofRange: (Read & { readonly range: Interval }) | null = null;

  /** Returns the cached batch of events that covers `revision`, or `null`. */
  find(revision: Revision): EventsByKey | null {
    for (const read of this.#reads) {
      if (revision < read.from || revision >= read.events.next) continue;
      this.#reads.delete(read);
      this.#reads.add(read);
      return read.events;
    }
    return null;
  }

  /**
   * Builds a by-key index of `history`, which starts at revision `from`. The result is cached
   * unless it is too large.
   */
  add(from: Revision, history: History): EventsByKey {
    const read = readOf(from, history);
    if (read.bytes > limits.watchHistoryBytesMax) return read.events;
    this.#reads.add(read);
    this.#bytes += read.bytes;
    this.shrink(limits.watchHistoryBytesMax);
    return read.events;
  }

  /**
   * Returns the events in `range` from revision `from` to `to`, the newest. Watchers that resume
   * together often want the same ones, so `read` is called only if the last call was for others.
   */
  ofRange(
    range: Interval,
    { from, to }: { readonly from: Revision; readonly to: Revision },
    read: () => History | null,
  ): EventsByKey | null {
    const last = this.#ofRange;
    const isSameRange = last?.range.from === range.from && last.range.to === range.to;
    if (isSameRange && last.from === from && last.events.next > to) return last.events;
    const history = read();
    if (history === null) return null;
    this.#ofRange = { ...readOf(from, history), range };
    const { events } = this.#ofRange;
    this.shrink(limits.watchHistoryBytesMax);
    return events;
  }

  /** Drops the least recently used reads until at most `bytesMax` are kept. */
  shrink(bytesMax: number): void {
    if (this.#bytes + (this.#ofRange?.bytes ?? 0) > bytesMax) this.#ofRange = null;
    for (const read of this.#reads) {
      if (this.#bytes <= bytesMax && this.#reads.size <= READS_MAX) return;
      this.#reads.delete(read);
      this.#bytes -= read.bytes;
    }
  }
}

/** It stops counting the bytes once they are too many to cache. */
function readOf(from: Revision, history: History): Read {
  let bytes = 0;
  for (const event of history.events) {
    bytes += eventBytes(event);
    if (bytes > limits.watchHistoryBytesMax) break;
  }
  return { from, events: new EventsByKey(history), bytes };
}
