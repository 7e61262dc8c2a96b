/**
 * A bounded cache of clean rows, that is, rows that have the same value in the engine.
 *
 * It has two generations and no per-row LRU state. Rows enter the young generation. When that
 * reaches half the budget it becomes the old one, and the previous old one is dropped. A row that
 * is still in use is then read from the engine and cached again.
 *
 * There may be millions of rows, and as objects they would slow down every garbage collection. So
 * they are packed into chunks outside V8's heap, indexed by hash tables of integers. Long rows
 * are kept as buffers, within the same budget.
 *
 * Most revisions are read once or never, so `offer` admits a row only on its second read.
 *
 * Invariant: if both generations hold a key, the young one has the current value.
 */

import { totalmem } from 'node:os';
import { detached } from '../base/copy-pool.ts';
import { memoryLimitBytes } from '../base/memory-limit.ts';
import type { RowKey } from '../base/types.ts';
import { systemRandom } from '../platform/random.ts';

const MIB = 1024 * 1024;

const memoryBytes = Math.min(totalmem(), memoryLimitBytes);

/** The default cache budget: an eighth of the available memory, from 32 MiB to 1 GiB. */
export const rowCacheBytes = Math.min(1024 * MIB, Math.max(32 * MIB, memoryBytes / 8));

export class RowCache {
  readonly #generationBytesMax: number;
  #young = new Generation();
  #old = new Generation();
  readonly #offered: AdmissionFilter;

  constructor(bytesMax: number) {
    this.#offered = new AdmissionFilter(bytesMax);
    this.#generationBytesMax = bytesMax / 2;
  }

  get bytes(): number {
    return this.#young.bytes + this.#old.bytes;
  }

  /** Whether the old generation is empty, so that starting a new generation would evict nothing. */
  get hasRoom(): boolean {
    return this.#old.bytes === 0;
  }

  get(key: RowKey): Uint8Array | undefined {
    const hash = hashOf(key);
    return this.#young.get(key, hash) ?? this.#old.get(key, hash);
  }

  /** Caches a row that was read from the engine, but only from its second read on. */
  offer(key: RowKey, value: Uint8Array): void {
    if (this.#offered.add(hashOf(key))) this.set(key, value);
  }

  set(key: RowKey, value: Uint8Array): void {
    // A single row must not evict everything else.
    if (key.length + value.length > this.#generationBytesMax / 4) {
      this.delete(key);
      return;
    }
    this.#young.set(key, hashOf(key), value);
    if (this.#young.bytes < this.#generationBytesMax) return;
    this.#old = this.#young;
    this.#young = new Generation();
  }

  delete(key: RowKey): void {
    const hash = hashOf(key);
    this.#young.delete(key, hash);
    this.#old.delete(key, hash);
  }
}

/** The admission filter takes at most 1 MiB, enough to remember a million rows. */
const OFFERED_BITS_MAX = 2 ** 23;

/**
 * Remembers recently read rows in a bitmap of key hashes, so that a row is cached only on its
 * second read. A hash collision is harmless: it caches a row on its first read.
 */
class AdmissionFilter {
  readonly #length: number;
  #bits: Uint8Array | null = null;
  #count = 0;

  /** Sizes the filter for a cache full of 128-byte rows, up to `OFFERED_BITS_MAX`. */
  constructor(cacheBytes: number) {
    this.#length = Math.min(OFFERED_BITS_MAX, 2 ** Math.ceil(Math.log2(64 + cacheBytes / 16)));
  }

  /** Records a hash, and returns whether it was already recorded. */
  add(hash: number): boolean {
    this.#bits ??= new Uint8Array(this.#length / 8);
    const at = (hash & (this.#length - 1)) >>> 3;
    const bit = 1 << (hash & 7);
    if (((this.#bits[at] as number) & bit) !== 0) return true;
    // With more than an eighth of the bits set, collisions would admit too many rows.
    if (++this.#count > this.#length / 8) {
      this.#bits.fill(0);
      this.#count = 1;
    }
    this.#bits[at] = (this.#bits[at] as number) | bit;
    return false;
  }
}

/** Rows up to this size are packed. Copying a longer one costs more than keeping its buffer. */
const PACKED_BYTES_MAX = 4096;
/** The estimated memory of a long row's objects. */
const LONG_OVERHEAD_BYTES = 300;

function longBytes(key: RowKey, value: Uint8Array): number {
  return key.length + value.buffer.byteLength + LONG_OVERHEAD_BYTES;
}

/** A row position holds the offset in this many low bits, and the chunk number in the rest. */
const OFFSET_BITS = 20;
const CHUNK_BYTES_MAX = 2 ** OFFSET_BITS;
/** The smallest size of a chunk. Chunks grow with the cache, because most stores are small. */
const CHUNK_BYTES_MIN = 2 * PACKED_BYTES_MAX;
/** The header before a packed row's key: the lengths of key and value, two bytes each. */
const HEAD_BYTES = 4;
/** Flag in the value length of a row that was replaced or deleted. */
const DEAD = 0x8000;
/** A chunk is freed, and its rows are repacked, once less than this fraction is live. */
const LIVE_FRACTION_MIN = 1 / 4;
const NO_ROWS = new Uint8Array();

/** The hash table is split into 256 shards, so that growing one causes no noticeable pause. */
const TABLE_BITS = 8;
const SLOTS_MIN = 8;

/**
 * An open-addressing hash table. A slot is two numbers: the key's hash and its row's position.
 * Position 0 marks a free slot; no row has it, because a header precedes every key.
 */
interface Table {
  slots: Int32Array;
  used: number;
}

/**
 * One generation of the cache. The bytes of replaced and deleted rows are reclaimed once they make
 * up most of their chunk, so a few frequently changing keys do not fill the cache.
 */
class Generation {
  /** Bytes used by rows and hash tables. */
  bytes = 0;
  readonly #tables: (Table | undefined)[] = [];
  readonly #chunks: Uint8Array[] = [];
  /** For each chunk, the bytes of the rows that have not been replaced or deleted. */
  readonly #used: number[] = [];
  #newest = -1;
  /** Offset of the next row in the newest chunk. */
  #end = 0;
  /** Rows too long to pack. Invariant: no key is both here and in a chunk. */
  readonly #long = new Map<RowKey, Uint8Array>();

  get(key: RowKey, hash: number): Uint8Array | undefined {
    const position = this.#find(key, hash);
    if (position === 0) return this.#long.size === 0 ? undefined : this.#long.get(key);
    const chunk = this.#chunkOf(position);
    const offset = offsetOf(position);
    const length = readU16(chunk, offset - 2);
    // Copy, because a view would keep the whole chunk alive.
    const value = Buffer.allocUnsafe(length);
    const start = offset + key.length;
    value.set(chunk.subarray(start, start + length));
    return value;
  }

  set(key: RowKey, hash: number, value: Uint8Array): void {
    if (key.length + value.length > PACKED_BYTES_MAX) {
      this.delete(key, hash);
      const kept = detached(value);
      this.#long.set(key, kept);
      this.bytes += longBytes(key, kept);
      return;
    }
    this.#deleteLong(key);
    const table = this.#tableOf(hash);
    const { slots } = table;
    let slot = this.#slotOf(slots, key, hash);
    if (slots[slot + 1] !== 0) {
      this.delete(key, hash);
      slot = this.#slotOf(slots, key, hash);
    }
    slots[slot] = hash;
    slots[slot + 1] = this.#pack(key, value);
    // Grow the table once it is more than three quarters full. A slot takes two array elements.
    if (++table.used * 8 > slots.length * 3) this.#grow(table);
  }

  delete(key: RowKey, hash: number): void {
    this.#deleteLong(key);
    const table = this.#tables[hash >>> (32 - TABLE_BITS)];
    if (table === undefined) return;
    const slot = this.#slotOf(table.slots, key, hash);
    const position = table.slots[slot + 1] as number;
    if (position === 0) return;
    free(table, slot);
    const chunk = this.#chunkOf(position);
    const offset = offsetOf(position);
    const length = readU16(chunk, offset - 2);
    writeU16(chunk, offset - 2, length | DEAD);
    const number = position >>> OFFSET_BITS;
    this.#used[number] = (this.#used[number] as number) - HEAD_BYTES - key.length - length;
    this.#repackIfSparse(number);
  }

  #deleteLong(key: RowKey): void {
    // Skip the lookup if the map is empty, which saves hashing the key.
    const value = this.#long.size === 0 ? undefined : this.#long.get(key);
    if (value === undefined) return;
    this.#long.delete(key);
    this.bytes -= longBytes(key, value);
  }

  /** The position of a packed row, or 0. */
  #find(key: RowKey, hash: number): number {
    const slots = this.#tables[hash >>> (32 - TABLE_BITS)]?.slots;
    return slots === undefined ? 0 : (slots[this.#slotOf(slots, key, hash) + 1] as number);
  }

  /** Returns the slot that holds `key`, or the free slot that it would take. */
  #slotOf(slots: Int32Array, key: RowKey, hash: number): number {
    const last = slots.length - 2;
    for (let slot = (hash << 1) & last; ; slot = (slot + 2) & last) {
      const position = slots[slot + 1] as number;
      if (position === 0 || (slots[slot] === hash && this.#isAt(position, key))) return slot;
    }
  }

  #isAt(position: number, key: RowKey): boolean {
    const chunk = this.#chunkOf(position);
    const offset = offsetOf(position);
    if (readU16(chunk, offset - HEAD_BYTES) !== key.length) return false;
    for (let i = 0; i < key.length; i++) {
      if (chunk[offset + i] !== key.charCodeAt(i)) return false;
    }
    return true;
  }

  #tableOf(hash: number): Table {
    const number = hash >>> (32 - TABLE_BITS);
    const present = this.#tables[number];
    if (present !== undefined) return present;
    const table = { slots: new Int32Array(2 * SLOTS_MIN), used: 0 };
    this.bytes += table.slots.byteLength;
    this.#tables[number] = table;
    return table;
  }

  #grow(table: Table): void {
    const { slots } = table;
    const grown = new Int32Array(2 * slots.length);
    const last = grown.length - 2;
    for (let from = 0; from < slots.length; from += 2) {
      const hash = slots[from] as number;
      const position = slots[from + 1] as number;
      if (position === 0) continue;
      let slot = (hash << 1) & last;
      while (grown[slot + 1] !== 0) slot = (slot + 2) & last;
      grown[slot] = hash;
      grown[slot + 1] = position;
    }
    table.slots = grown;
    this.bytes += slots.byteLength;
  }

  #pack(key: RowKey, value: Uint8Array): number {
    const size = HEAD_BYTES + key.length + value.length;
    while (this.#end + size > (this.#chunks[this.#newest] ?? NO_ROWS).length) this.#addChunk();
    const chunk = this.#chunks[this.#newest] as Uint8Array;
    const offset = this.#end + HEAD_BYTES;
    writeU16(chunk, offset - HEAD_BYTES, key.length);
    writeU16(chunk, offset - 2, value.length);
    for (let i = 0; i < key.length; i++) chunk[offset + i] = key.charCodeAt(i);
    chunk.set(value, offset + key.length);
    this.#end += size;
    this.bytes += size;
    this.#used[this.#newest] = (this.#used[this.#newest] as number) + size;
    return this.#newest * CHUNK_BYTES_MAX + offset;
  }

  #addChunk(): void {
    const former = this.#newest;
    const free = this.#chunks.indexOf(NO_ROWS);
    this.#newest = free === -1 ? this.#chunks.length : free;
    // `subarray` is faster on a plain `Uint8Array` than on a `Buffer`.
    const length = Math.min(CHUNK_BYTES_MAX, Math.max(CHUNK_BYTES_MIN, this.bytes));
    this.#chunks[this.#newest] = new Uint8Array(length);
    this.#used[this.#newest] = 0;
    this.#end = 0;
    if (former !== -1) this.#repackIfSparse(former);
  }

  /** Frees a sparse chunk, after moving its live rows to the newest one. */
  #repackIfSparse(number: number): void {
    const chunk = this.#chunks[number] as Uint8Array;
    const used = this.#used[number] as number;
    if (number === this.#newest || used >= chunk.length * LIVE_FRACTION_MIN) return;
    const text = Buffer.from(chunk.buffer);
    let at = 0;
    while (at + HEAD_BYTES < chunk.length) {
      const keyLength = readU16(chunk, at);
      // Keys are never empty, so this is the end of the chunk's rows.
      if (keyLength === 0) break;
      const length = readU16(chunk, at + 2);
      const valueAt = at + HEAD_BYTES + keyLength;
      at = valueAt + (length & ~DEAD);
      if ((length & DEAD) !== 0) continue;
      const key = text.toString('latin1', valueAt - keyLength, valueAt) as RowKey;
      const hash = hashOf(key);
      const { slots } = this.#tableOf(hash);
      slots[this.#slotOf(slots, key, hash) + 1] = this.#pack(key, chunk.subarray(valueAt, at));
    }
    this.bytes -= at;
    this.#chunks[number] = NO_ROWS;
  }

  #chunkOf(position: number): Uint8Array {
    return this.#chunks[position >>> OFFSET_BITS] as Uint8Array;
  }
}

/** Frees a slot and shifts later entries back, since a lookup stops at the first free slot. */
function free(table: Table, slot: number): void {
  const { slots } = table;
  const last = slots.length - 2;
  let gap = slot;
  for (let next = (gap + 2) & last; slots[next + 1] !== 0; next = (next + 2) & last) {
    const wanted = ((slots[next] as number) << 1) & last;
    if (((next - wanted) & last) < ((next - gap) & last)) continue;
    slots[gap] = slots[next] as number;
    slots[gap + 1] = slots[next + 1] as number;
    gap = next;
  }
  slots[gap + 1] = 0;
  table.used--;
}

function offsetOf(position: number): number {
  return position & (CHUNK_BYTES_MAX - 1);
}

/** A random odd multiplier. Clients choose lease IDs, and must not predict hash collisions. */
const FACTOR = 2 * systemRandom.below(2 ** 30) + 1;

function hashOf(key: RowKey): number {
  let hash = key.length;
  for (let i = 0; i < key.length; i++) hash = Math.imul(hash ^ key.charCodeAt(i), FACTOR);
  // Mix the high bits into the low ones, which select the slot.
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return hash ^ (hash >>> 16);
}

function readU16(bytes: Uint8Array, at: number): number {
  return (bytes[at] as number) | ((bytes[at + 1] as number) << 8);
}

function writeU16(bytes: Uint8Array, at: number, value: number): void {
  bytes[at] = value;
  bytes[at + 1] = value >>> 8;
}
