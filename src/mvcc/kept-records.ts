/**
 * The set of records that survive a compaction although they are at or below its revision. It is
 * filled from the index and queried per row, because looking up a row's key in the index takes
 * longer than reading the row.
 *
 * Revisions tend to cluster, so this is a hash table of bitmaps, each for 32 consecutive main
 * revisions. It holds only the common sub revision 0. Other records are looked up in the index.
 */

import type { PackedRows } from '../base/packed-rows.ts';
import type { Key, Revision } from '../base/types.ts';
import { keyWithin } from '../codec/key-value.ts';
import { mainRevisionAt, subRevisionAt } from './record.ts';

const WORD_BITS = 32;

export class KeptRecords {
  readonly #isKept: (main: Revision, sub: number, key: Key) => boolean;
  /** Each slot's key, `floor(main / 32) + 1`; 0 if the slot is free. */
  readonly #words: Float64Array;
  readonly #bits: Uint32Array;

  /** Sizes the table for `keys` records with revisions up to `revisionMax`. */
  constructor(
    keys: number,
    revisionMax: Revision,
    isKept: (main: Revision, sub: number, key: Key) => boolean,
  ) {
    const words = Math.min(keys, Math.floor(Math.max(0, revisionMax) / WORD_BITS) + 1);
    // At least half of the slots stay free.
    const slots = 2 ** Math.ceil(Math.log2(2 * words + 2));
    this.#words = new Float64Array(slots);
    this.#bits = new Uint32Array(slots);
    this.#isKept = isKept;
  }

  add(main: Revision, sub: number): void {
    if (sub !== 0) return;
    const word = Math.floor(main / WORD_BITS) + 1;
    const slot = this.#slotOf(word);
    this.#words[slot] = word;
    this.#bits[slot] = (this.#bits[slot] as number) | (1 << (main % WORD_BITS));
  }

  has(rows: PackedRows, at: number): boolean {
    const main = mainRevisionAt(rows, at);
    const sub = subRevisionAt(rows, at);
    if (sub !== 0) {
      const { bytes, bounds } = rows;
      const from = bounds[2 * at + 1] as number;
      const to = bounds[2 * at + 2] as number;
      return this.#isKept(main, sub, keyWithin(bytes, from, to));
    }
    const slot = this.#slotOf(Math.floor(main / WORD_BITS) + 1);
    return (((this.#bits[slot] as number) >>> (main % WORD_BITS)) & 1) === 1;
  }

  /** Returns the slot that holds `word`, or the free slot for it, by linear probing. */
  #slotOf(word: number): number {
    const words = this.#words;
    const last = words.length - 1;
    const mixed = Math.imul(word ^ (word / 0x1_0000_0000), 0x9e37_79b1);
    let slot = (mixed ^ (mixed >>> 15)) & last;
    while (words[slot] !== 0 && words[slot] !== word) slot = (slot + 1) & last;
    return slot;
  }
}
