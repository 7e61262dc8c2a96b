/**
 * Consecutive rows packed into one buffer as key, value, key, value. A large scan thus needs no
 * object per row, and can process all bytes at once.
 */

import { writeLatin1 } from './bytes.ts';
import type { RowKey } from './types.ts';

/** `from <= key < to`; both are latin1. */
interface KeyBounds {
  readonly from: string;
  readonly to: string;
}

interface Item {
  readonly key: string;
  readonly value: Uint8Array;
}

interface Row extends Item {
  readonly key: RowKey;
}

export class PackedRows implements Iterable<Row> {
  /**
   * The bucket letter that is omitted from every key in `bytes`, or '' if the rows come from a
   * range that spans buckets.
   */
  readonly prefix: string;
  readonly bytes: Buffer;
  /** Offsets into `bytes`: the start of each key and of its value, then the end of the last. */
  readonly bounds: Uint32Array;

  constructor(prefix: string, bytes: Buffer, bounds: Uint32Array) {
    this.prefix = prefix;
    this.bytes = bytes;
    this.bounds = bounds;
  }

  /** Packs `rows`, which must all lie within `range`. */
  static of(
    range: KeyBounds,
    rows: readonly Item[],
    allocate: (length: number) => Buffer = Buffer.allocUnsafeSlow,
  ): PackedRows {
    const prefix = commonPrefix(range);
    let length = 0;
    for (const { key, value } of rows) length += key.length - prefix.length + value.length;
    const bytes = allocate(length);
    const bounds = new Uint32Array(rows.length * 2 + 1);
    let at = 0;
    let bound = 0;
    for (const { key, value } of rows) {
      at = writeLatin1(bytes, at, key.slice(prefix.length));
      bounds[++bound] = at;
      bytes.set(value, at);
      at += value.length;
      bounds[++bound] = at;
    }
    return new PackedRows(prefix, bytes, bounds);
  }

  get length(): number {
    return this.bounds.length >>> 1;
  }

  /** The offset in `bytes` at which the first row starts. */
  get start(): number {
    return this.bounds[0] as number;
  }

  get end(): number {
    return this.bounds[this.bounds.length - 1] as number;
  }

  keyAt(at: number): RowKey {
    return (this.prefix + this.restOfKeyAt(at)) as RowKey;
  }

  /** The key without `prefix`. For a range within one bucket, this is the key in the bucket. */
  restOfKeyAt(at: number): string {
    return this.bytes.toString('latin1', this.bounds[at * 2], this.bounds[at * 2 + 1]);
  }

  valueAt(at: number): Buffer {
    return this.bytes.subarray(this.bounds[at * 2 + 1], this.bounds[at * 2 + 2]);
  }

  valueBytesAt(at: number): number {
    return (this.bounds[at * 2 + 2] as number) - (this.bounds[at * 2 + 1] as number);
  }

  /** Returns a view of the rows with indexes in [from, to). */
  part(from: number, to: number): PackedRows {
    if (from === 0 && to === this.length) return this;
    return new PackedRows(this.prefix, this.bytes, this.bounds.subarray(from * 2, to * 2 + 1));
  }

  *[Symbol.iterator](): Generator<Row> {
    for (let at = 0; at < this.length; at++) {
      yield { key: this.keyAt(at), value: this.valueAt(at) };
    }
  }
}

/** Returns the bucket letter if the range lies within one bucket, and '' otherwise. */
export function commonPrefix({ from, to }: KeyBounds): string {
  const letter = from.slice(0, 1);
  if (letter === '' || to <= letter) return '';
  return to <= String.fromCharCode(letter.charCodeAt(0) + 1) ? letter : '';
}
