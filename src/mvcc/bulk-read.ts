/**
 * Reads the rows of a long range. Scattered rows are read last and in revision order, in which they
 * are stored, so that the backend can read a table block at a time.
 */

import { must } from '../base/assert.ts';
import { limits } from '../base/limits.ts';
import type { Rows } from '../base/ports.ts';
import { type Steps, sorted } from '../base/steps.ts';
import { EMPTY_BYTES, type Revision } from '../base/types.ts';
import { recordRowKey } from './record.ts';

/** A row that follows the previous key's row within this many revisions is not scattered. */
const NEARBY_REVISIONS = 16;

export class BulkRead {
  readonly #rows: Pick<Rows, 'get' | 'inMemory'>;
  readonly #results: Uint8Array[];
  readonly #scattered: { readonly main: Revision; readonly sub: number; readonly at: number }[] =
    [];
  #previous: Revision = 0;

  constructor(rows: Pick<Rows, 'get' | 'inMemory'>, results: Uint8Array[]) {
    this.#rows = rows;
    this.#results = results;
  }

  /** Returns the next result. That of a scattered row is a placeholder, which `finish` replaces. */
  next(main: Revision, sub: number): Uint8Array {
    const distance = main - this.#previous;
    this.#previous = main;
    if (distance >= 0 && distance <= NEARBY_REVISIONS) return this.#load(main, sub);
    const row = this.#rows.inMemory?.(recordRowKey(main, sub));
    if (row) return row;
    this.#scattered.push({ main, sub, at: this.#results.length });
    return EMPTY_BYTES;
  }

  /** Reads the scattered rows, and adds their bytes to `size`. */
  *finish(size: { bytes: number }, stepKeysMax: number): Steps<void> {
    const rows = yield* sorted(this.#scattered, (a, b) => a.main - b.main || a.sub - b.sub);
    let count = 0;
    let stepStart = size.bytes;
    for (const { main, sub, at } of rows) {
      const row = this.#load(main, sub);
      this.#results[at] = row;
      size.bytes += row.length;
      if (++count % stepKeysMax !== 0 && size.bytes - stepStart < limits.stepBytesMax) continue;
      stepStart = size.bytes;
      yield;
    }
  }

  #load(main: Revision, sub: number): Uint8Array {
    return must(this.#rows.get(recordRowKey(main, sub)), 'every revision of the index has its row');
  }
}
