/**
 * Which records at or below a compacted revision are still of use: noted key by key from the index,
 * and asked row by row. To look for each row's key in the index would take longer than to read it.
 *
 * Revisions mostly lie close together, so a slot has a bit for each of 32 neighbours; slots are
 * found by hashing. Most records are the first of their revision, and only those are noted; the
 * index is asked for others.
 */

import type { PackedRows } from '../base/packed-rows.ts';
import type { Key, Revision } from '../base/types.ts';
import { keyWithin } from '../codec/key-value.ts';
import { mainRevisionAt, subRevisionAt } from './record.ts';

const WORD_BITS = 32;

export class KeptRecords {
  readonly #isKept: (main: Revision, sub: number, key: Key) => boolean;
  /** Which 32 neighbours, counted from 1; 0 where a slot is free. */
  readonly #words: Float64Array;
  readonly #bits: Uint32Array;

  /** For as many keys as there are, and revisions up to `revisionMax`. */
  constructor(
    keys: number,
    revisionMax: Revision,
    isKept: (main: Revision, sub: number, key: Key) => boolean,
  ) {
    const words = Math.min(keys, Math.floor(Math.max(0, revisionMax) / WORD_BITS) + 1);
    // Half of the slots stay free.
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
      const [from, to] = [bounds[2 * at + 1] as number, bounds[2 * at + 2] as number];
      return this.#isKept(main, sub, keyWithin(bytes, from, to));
    }
    const slot = this.#slotOf(Math.floor(main / WORD_BITS) + 1);
    return (((this.#bits[slot] as number) >>> (main % WORD_BITS)) & 1) === 1;
  }

  /** Where the word is, or would be. */
  #slotOf(word: number): number {
    const words = this.#words;
    const last = words.length - 1;
    const mixed = Math.imul(word ^ (word / 0x1_0000_0000), 0x9e37_79b1);
    let slot = (mixed ^ (mixed >>> 15)) & last;
    while (words[slot] !== 0 && words[slot] !== word) slot = (slot + 1) & last;
    return slot;
  }
}
