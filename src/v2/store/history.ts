/**
 * Keeps the recent events that `waitIndex` can return. TTL refreshes and changes to members or
 * users store no event, but as in etcd, their indexes count towards the history's length.
 */

import { v2Limits } from '../limits.ts';
import type { KeyEvent } from './node.ts';
import { eventRow, putEvent, type RowWriter } from './rows.ts';

export interface Recorded {
  readonly event: KeyEvent;
  readonly bytes: number;
}

export class History {
  readonly #rows: RowWriter;
  readonly #events: Recorded[];
  #bytes: number;
  #start: number;

  constructor(rows: RowWriter, start: number, stored: readonly Recorded[]) {
    this.#rows = rows;
    this.#start = start;
    this.#events = stored.toSorted((a, b) => indexOf(a) - indexOf(b));
    this.#bytes = stored.reduce((sum, { bytes }) => sum + bytes, 0);
  }

  /** The oldest v2 index that the history still covers. */
  get start(): number {
    return this.#start;
  }

  /** Records the event at `index`, if there is one, and drops old events beyond the limits. */
  add(index: number, event: KeyEvent | null): void {
    this.dropBefore(index - v2Limits.historyEventsMax + 1);
    if (event === null) return;
    const bytes = putEvent(this.#rows, event);
    this.#events.push({ event, bytes });
    this.#bytes += bytes;
    while (this.#bytes > v2Limits.historyBytesMax) this.dropBefore(this.#start + 1);
  }

  dropBefore(index: number): void {
    this.#start = Math.max(this.#start, index);
    for (let old = this.#events[0]; old && indexOf(old) < index; old = this.#events[0]) {
      this.#events.shift();
      this.#bytes -= old.bytes;
      this.#rows.delete(eventRow(old.event), old.bytes);
    }
  }

  /** The first event at or after `since` that `matches` accepts. */
  find(since: number, matches: (event: KeyEvent) => boolean): KeyEvent | undefined {
    return this.#events.find((one) => indexOf(one) >= since && matches(one.event))?.event;
  }
}

function indexOf({ event }: Recorded): number {
  return event.node.modifiedIndex;
}
