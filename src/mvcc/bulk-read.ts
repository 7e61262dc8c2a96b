/**
 * Reads the rows of a long range last and in revision order, in which they are stored, so that the
 * backend reads each table once from front to back.
 */

import { must } from '../base/assert.ts';
import { limits } from '../base/limits.ts';
import type { Rows } from '../base/ports.ts';
import { radixOrder } from '../base/radix-order.ts';
import type { Steps } from '../base/steps.ts';
import { EMPTY_BYTES, type Revision } from '../base/types.ts';
import { recordRowKey } from './record.ts';

export class BulkRead {
  readonly #rows: Pick<Rows, 'get' | 'inMemory'>;
  readonly #results: Uint8Array[];
  // The unread rows are columns of numbers, because objects would keep the garbage collector busy.
  readonly #mains: Revision[] = [];
  readonly #subs: number[] = [];
  readonly #resultIndexes: number[] = [];

  constructor(rows: Pick<Rows, 'get' | 'inMemory'>, results: Uint8Array[]) {
    this.#rows = rows;
    this.#results = results;
  }

  /** Returns the next result. Unless it is in memory, that is a placeholder until `finish`. */
  next(main: Revision, sub: number): Uint8Array {
    const row = this.#rows.inMemory?.(recordRowKey(main, sub));
    if (row) return row;
    this.#mains.push(main);
    this.#subs.push(sub);
    this.#resultIndexes.push(this.#results.length);
    return EMPTY_BYTES;
  }

  /** Reads the unread rows, and adds their bytes to `size`. */
  *finish(size: { bytes: number }, stepKeysMax: number): Steps<void> {
    const order = yield* radixOrder([this.#subs, this.#mains]);
    for (let at = 0; at < order.length; yield) {
      at += this.#step(order.subarray(at, at + stepKeysMax), size);
    }
  }

  /** Reads the first of `unread`, up to the size of a step. Returns their number. */
  #step(unread: Uint32Array, size: { bytes: number }): number {
    const bytesEnd = size.bytes + limits.stepBytesMax;
    let count = 0;
    while (count < unread.length && size.bytes < bytesEnd) {
      const at = unread[count++] as number;
      const key = recordRowKey(this.#mains[at] as Revision, this.#subs[at] as number);
      const row = must(this.#rows.get(key), 'every revision of the index has its row');
      this.#results[this.#resultIndexes[at] as number] = row;
      size.bytes += row.length;
    }
    return count;
  }
}
