/** Verifies and decodes the blocks of a table (LevelDB's doc/table_format.md). */

import { bisect } from '../../base/bisect.ts';
import { damaged, maskedSum, Varints } from './encoding.ts';
import { Entries, type EntryRange } from './entries.ts';
import { type Memory, memoryOf, WORD_BYTES } from './memory.ts';
import { decompress } from './snappy.ts';

/** A raw block, possibly compressed, with its trailer. */
export interface Block {
  readonly bytes: Buffer;
  /** Whether all keys of the block are known to be in the range, and so need no bounds check. */
  readonly isInside: boolean;
}

/** Size of a block's trailer: compression type and checksum. */
export const TRAILER_BYTES = 5;
/** Size of an internal key's suffix: entry type and sequence number. */
const VERSION_BYTES = 8;
/** A table's block index. It stays packed: there are thousands of blocks, and few are read. */
export class BlockIndex {
  readonly #entries: Entries;

  constructor(block: Buffer) {
    const decoder = new Decoder(null);
    decoder.read({ bytes: block, isInside: true });
    this.#entries = decoder.entries;
  }

  get length(): number {
    return this.#entries.length;
  }

  get memoryBytes(): number {
    const { memory, bounds, versions } = this.#entries;
    return memory.bytes.length + bounds.byteLength + versions.byteLength;
  }

  /** Whether the keys of this block, and of all before it, are known to be below `key`. */
  isBelow(at: number, key: Buffer): boolean {
    const { memory, bounds } = this.#entries;
    return key.compare(memory.bytes, bounds[2 * at], bounds[2 * at + 1]) > 0;
  }

  countBelow(key: Buffer): number {
    return bisect(0, this.length, (at) => !this.isBelow(at, key));
  }

  /** The byte range of a block in the file, including its trailer. */
  handle(at: number): { readonly start: number; readonly end: number } {
    const { memory, bounds } = this.#entries;
    const numbers = new Varints(memory.bytes, bounds[2 * at + 1] as number);
    const start = numbers.next();
    return { start, end: start + numbers.next() + TRAILER_BYTES };
  }
}

/** Throws if a block fails its checksum. `end` is the offset of the block's trailer. */
export function verifyBlock(bytes: Buffer, start: number, end: number): void {
  if (bytes.readUInt32LE(end + 1) !== maskedSum(bytes, start, end + 1)) {
    throw damaged('a block does not match its checksum');
  }
}

/** Steps through the entries of blocks in place. What it shows is valid until it moves. */
export class BlockCursor {
  readonly #decompressor = new Decompressor();
  block: Memory = memoryOf(Buffer.alloc(0));
  /** The entry's internal key. The next key is prefix-compressed against it. */
  key: Memory = memoryOf(Buffer.alloc(KEY_BUFFER_BYTES));
  /** The length of `key` without its 8-byte suffix. */
  keyBytes = -1;
  /** Whether the entry is an older version of the previous one, which may be in another block. */
  isSameKey = false;
  valueStart = 0;
  valueEnd = 0;
  #entriesEnd = 0;

  get memoryBytes(): number {
    return this.key.bytes.length + this.#decompressor.memoryBytes;
  }

  get isDeletion(): boolean {
    return this.key.bytes[this.keyBytes] === 0;
  }

  /** Verifies a raw block, and moves to before its first entry. */
  enter(raw: Buffer): void {
    this.block = this.#decompressor.unpack(raw);
    const { bytes } = this.block;
    const restarts = bytes.length < 4 ? -1 : bytes.readUInt32LE(bytes.length - 4);
    this.#entriesEnd = bytes.length - 4 - restarts * 4;
    this.valueEnd = 0;
    if (restarts < 0 || this.#entriesEnd < 0) throw damaged('truncated block');
  }

  /** Moves to the next entry. At the end of the block, it stays and returns false. */
  next(): boolean {
    let at = this.valueEnd;
    if (at >= this.#entriesEnd) return false;
    const block = this.block.bytes;
    let shared = block[at++] as number;
    let added = block[at++] as number;
    let valueBytes = block[at++] as number;
    if ((shared | added | valueBytes) >= 0x80) {
      const numbers = new Varints(block, at - 3);
      shared = numbers.next();
      added = numbers.next();
      valueBytes = numbers.next();
      at = numbers.at;
    }
    const keyBytes = shared + added - VERSION_BYTES;
    const valueStart = at + added;
    if (valueStart + valueBytes > this.#entriesEnd || keyBytes < 0)
      throw damaged('truncated entry');
    if (shared + added > this.key.bytes.length) {
      if (shared > this.key.bytes.length) throw damaged('invalid key');
      this.key = memoryOf(Buffer.concat([this.key.bytes], 2 * (shared + added)));
    }
    const key = this.key.bytes;
    let isSame = keyBytes === this.keyBytes;
    for (let i = shared; at < valueStart; i++, at++) {
      const byte = block[at] as number;
      if (key[i] !== byte && i < keyBytes) isSame = false;
      key[i] = byte;
    }
    this.keyBytes = keyBytes;
    this.isSameKey = isSame;
    this.valueStart = valueStart;
    this.valueEnd = valueStart + valueBytes;
    return true;
  }

  /** Compares the entry's key with a latin1 string. */
  compareKey(other: string): number {
    const key = this.key.bytes;
    const common = Math.min(this.keyBytes, other.length);
    for (let i = 0; i < common; i++) {
      const order = (key[i] as number) - other.charCodeAt(i);
      if (order !== 0) return order;
    }
    return this.keyBytes - other.length;
  }
}

/** Decodes the blocks of a run, in order, keeping the newest version of each key. */
export class Decoder {
  readonly #range: { readonly from: string; readonly to: string } | null;
  readonly #prefixBytes: number;
  readonly #entry = new BlockCursor();
  entries: Entries = new Entries();
  /** Whether a version of the current key was already added, so older ones are skipped. */
  #isTaken = false;
  isPastRange = false;

  /** Decodes only the keys in `range`. With `null` it keeps every entry, as index blocks need. */
  constructor(range: EntryRange | null) {
    this.#range = range && { from: range.from.toString('latin1'), to: range.to.toString('latin1') };
    this.#prefixBytes = range?.prefixBytes ?? 0;
  }

  take(): Entries {
    const { entries } = this;
    this.entries = new Entries();
    return entries;
  }

  read({ bytes, isInside }: Block): void {
    const entry = this.#entry;
    const range = this.#range;
    for (entry.enter(bytes); entry.next();) {
      if (!entry.isSameKey) this.#isTaken = false;
      if (this.#isTaken && range !== null) continue;
      if (!isInside && range !== null) {
        if (entry.compareKey(range.from) < 0) continue;
        this.isPastRange = entry.compareKey(range.to) >= 0;
        if (this.isPastRange) return;
      }
      this.#isTaken = true;
      const { key, keyBytes, block, valueStart, valueEnd } = entry;
      const sequence = sequenceIn(key.bytes, keyBytes);
      const version = entry.isDeletion ? -1 - sequence : sequence;
      this.entries.add(key, this.#prefixBytes, keyBytes, block, valueStart, valueEnd, version);
    }
  }
}

const KEY_BUFFER_BYTES = 256;

function sequenceIn(key: Uint8Array, keyBytes: number): number {
  const low =
    ((key[keyBytes + 1] as number) |
      ((key[keyBytes + 2] as number) << 8) |
      ((key[keyBytes + 3] as number) << 16) |
      ((key[keyBytes + 4] as number) << 24)) >>>
    0;
  const high =
    (key[keyBytes + 5] as number) |
    ((key[keyBytes + 6] as number) << 8) |
    ((key[keyBytes + 7] as number) << 16);
  return low + high * 0x1_0000_0000;
}

/** Verifies and decompresses blocks. Each result is valid until the next call. */
class Decompressor {
  #buffer: Memory = memoryOf(Buffer.allocUnsafeSlow(UNPACKED_BYTES));

  get memoryBytes(): number {
    return this.#buffer.bytes.length;
  }

  unpack(block: Buffer): Memory {
    const end = block.length - TRAILER_BYTES;
    verifyBlock(block, 0, end);
    switch (block[end]) {
      case 0:
        return memoryOf(block.subarray(0, end));
      case 1: {
        const sizes = new Varints(block, 0);
        const length = sizes.next();
        if (length + WORD_BYTES > this.#buffer.bytes.length) {
          this.#buffer = memoryOf(Buffer.allocUnsafeSlow(length + WORD_BYTES));
        }
        decompress(memoryOf(block), sizes.at, end, this.#buffer, length);
        return memoryOf(this.#buffer.bytes.subarray(0, length));
      }
      default:
        throw damaged('unknown block type');
    }
  }
}

const UNPACKED_BYTES = 8 * 1024;
