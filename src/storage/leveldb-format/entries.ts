/** Batches of LevelDB's entries. An entry is one version of a row, with a sequence number. */

import { copy, type Memory, memoryOf, WORD_BYTES } from './memory.ts';

/** A range of LevelDB keys, `from <= key < to`. */
export interface EntryRange {
  readonly from: Buffer;
  readonly to: Buffer;
  /** Length of a prefix shared by all keys in the range, which is stripped from the entries. */
  readonly prefixBytes: number;
  /** If true, buffers are reused: entries are valid only until the next are requested. */
  readonly isTransient?: boolean;
}

/** A batch of `Entries` is full at this count or size, which takes about 1 ms to process. */
const ENTRIES_PER_STEP = 2048;
const BYTES_PER_STEP = 128 * 1024;
const SPARE_BYTES = 8 * 1024;

/**
 * Consecutive entries packed into one buffer: key, value, key, value. Creating an object per entry
 * would take longer than all the other work.
 */
export class Entries {
  memory: Memory = NO_MEMORY;
  /** Alternating start offsets of keys and values, then the end of the last value. */
  bounds: Uint32Array = NO_BOUNDS;
  /** Each entry's sequence number; `-1 - sequence` for a deletion. */
  versions: Float64Array = NO_VERSIONS;
  length = 0;
  deletions = 0;

  get isFull(): boolean {
    const { bounds, length } = this;
    return length >= ENTRIES_PER_STEP || (bounds[2 * length] as number) >= BYTES_PER_STEP;
  }

  keyAt(at: number): Buffer {
    return this.memory.bytes.subarray(this.bounds[2 * at], this.bounds[2 * at + 1]);
  }

  valueAt(at: number): Buffer {
    return this.memory.bytes.subarray(this.bounds[2 * at + 1], this.bounds[2 * at + 2]);
  }

  sequenceAt(at: number): number {
    const version = this.versions[at] as number;
    return version < 0 ? -1 - version : version;
  }

  isDeletedAt(at: number): boolean {
    return (this.versions[at] as number) < 0;
  }

  /** Drops the entries and keeps their memory. */
  clear(): void {
    this.length = 0;
    this.deletions = 0;
  }

  withoutDeletions(): Entries {
    if (this.deletions === 0) return this;
    const rows = new Entries();
    let from = 0;
    for (let at = 0; at <= this.length; at++) {
      if (at < this.length && !this.isDeletedAt(at)) continue;
      if (at > from) rows.append(this, from, at);
      from = at + 1;
    }
    return rows;
  }

  /** A view of the entries `from <= at < to`, without copying. */
  part(from: number, to: number): Entries {
    if (from === 0 && to === this.length) return this;
    const part = new Entries();
    part.memory = this.memory;
    part.bounds = this.bounds.subarray(2 * from, 2 * to + 1);
    part.versions = this.versions.subarray(from, to);
    part.length = to - from;
    if (this.deletions > 0)
      for (let i = from; i < to; i++) if (this.isDeletedAt(i)) part.deletions++;
    return part;
  }

  add(
    key: Memory,
    keyFrom: number,
    keyTo: number,
    block: Memory,
    valueFrom: number,
    valueTo: number,
    version: number,
  ): void {
    const { length } = this;
    let at = this.bounds[2 * length] as number;
    const bytes = keyTo - keyFrom + valueTo - valueFrom;
    if (length === this.versions.length || at + bytes + WORD_BYTES > this.memory.bytes.length) {
      this.ensureCapacity(1, bytes);
    }
    copy(key, keyFrom, keyTo, this.memory, at);
    at += keyTo - keyFrom;
    this.bounds[2 * length + 1] = at;
    copy(block, valueFrom, valueTo, this.memory, at);
    this.bounds[2 * length + 2] = at + valueTo - valueFrom;
    this.versions[length] = version;
    if (version < 0) this.deletions++;
    this.length++;
  }

  append(others: Entries, from: number, to: number): void {
    const start = others.bounds[2 * from] as number;
    const end = others.bounds[2 * to] as number;
    this.ensureCapacity(to - from, end - start);
    const shift = (this.bounds[2 * this.length] as number) - start;
    copy(others.memory, start, end, this.memory, start + shift);
    for (let i = from; i < to; i++) {
      const bound = 2 * this.length;
      this.bounds[bound + 1] = (others.bounds[2 * i + 1] as number) + shift;
      this.bounds[bound + 2] = (others.bounds[2 * i + 2] as number) + shift;
      this.versions[this.length++] = others.versions[i] as number;
      if (others.isDeletedAt(i)) this.deletions++;
    }
  }

  ensureCapacity(entries: number, bytes: number): void {
    const { length } = this;
    const filled = this.bounds[2 * length] as number;
    if (length + entries > this.versions.length) {
      const capacity = Math.max(2 * this.versions.length, length + entries, ENTRIES_PER_STEP + 512);
      const bounds = new Uint32Array(2 * capacity + 1);
      const versions = new Float64Array(capacity);
      bounds.set(this.bounds.subarray(0, 2 * length + 1));
      versions.set(this.versions.subarray(0, length));
      this.bounds = bounds;
      this.versions = versions;
    }
    if (filled + bytes + WORD_BYTES > this.memory.bytes.length) {
      const capacity = Math.max(filled + (filled >>> 1) + bytes, BYTES_PER_STEP) + SPARE_BYTES;
      const larger = Buffer.allocUnsafeSlow(capacity);
      larger.set(this.memory.bytes.subarray(0, filled));
      this.memory = memoryOf(larger);
    }
  }
}

const NO_MEMORY = memoryOf(Buffer.alloc(0));
const NO_BOUNDS = new Uint32Array(1);
const NO_VERSIONS = new Float64Array(0);

export function compareKeys(a: Entries, i: number, b: Entries, j: number): number {
  const aFrom = a.bounds[2 * i] as number;
  const aTo = a.bounds[2 * i + 1] as number;
  const bFrom = b.bounds[2 * j] as number;
  const bTo = b.bounds[2 * j + 1] as number;
  const common = Math.min(aTo - aFrom, bTo - bFrom);
  for (let k = 0; k < common; k++) {
    const order = (a.memory.bytes[aFrom + k] as number) - (b.memory.bytes[bFrom + k] as number);
    if (order !== 0) return order;
  }
  return aTo - aFrom - (bTo - bFrom);
}
