/**
 * An LRU cache of event history read from the backend. Watchers that catch up from the same
 * revision share one read. A watcher that consumes a read in several batches reuses it, even if
 * watchers at other revisions were served in between.
 */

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
    const read = { from, events: new EventsByKey(history), bytes: 0 };
    for (const event of history.events) {
      read.bytes += eventBytes(event);
      if (read.bytes > limits.watchHistoryBytesMax) return read.events;
    }
    this.#reads.add(read);
    this.#bytes += read.bytes;
    this.shrink(limits.watchHistoryBytesMax);
    return read.events;
  }

  /** Drops the least recently used reads until at most `bytesMax` are kept. */
  shrink(bytesMax: number): void {
    for (const read of this.#reads) {
      if (this.#bytes <= bytesMax && this.#reads.size <= READS_MAX) return;
      this.#reads.delete(read);
      this.#bytes -= read.bytes;
    }
  }
}
