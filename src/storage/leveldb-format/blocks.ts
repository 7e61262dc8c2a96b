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

/** Decodes the blocks of a run, in order, keeping the newest version of each key. */
export class Decoder {
  readonly #range: EntryRange | null;
  readonly #decompressor = new Decompressor();
  entries: Entries = new Entries();
  /** The last internal key read. The next key is prefix-compressed against it. */
  #key: Memory = memoryOf(Buffer.alloc(KEY_BUFFER_BYTES));
  /** The length of `#key` without its 8-byte suffix. */
  #keyBytes = -1;
  /** Whether a version of the current key was already added, so older ones are skipped. */
  #isTaken = false;
  isPastRange = false;

  /** Decodes only the keys in `range`. With `null` it keeps every entry, as index blocks need. */
  constructor(range: EntryRange | null) {
    this.#range = range;
  }

  take(): Entries {
    const { entries } = this;
    this.entries = new Entries();
    return entries;
  }

  /** Drops the entries and keeps their memory. */
  clear(): void {
    this.entries.length = 0;
    this.entries.deletions = 0;
  }

  read({ bytes, isInside }: Block): void {
    const memory = this.#decompressor.unpack(bytes);
    const block = memory.bytes;
    const restarts = block.length < 4 ? -1 : block.readUInt32LE(block.length - 4);
    const dataEnd = block.length - 4 - restarts * 4;
    if (restarts < 0 || dataEnd < 0) throw damaged('truncated block');
    const { entries } = this;
    const prefixBytes = this.#range?.prefixBytes ?? 0;
    let key = this.#key.bytes;
    let at = 0;
    while (at < dataEnd) {
      let shared = block[at] as number;
      let added = block[at + 1] as number;
      let valueBytes = block[at + 2] as number;
      at += 3;
      if ((shared | added | valueBytes) >= 0x80) {
        const numbers = new Varints(block, at - 3);
        shared = numbers.next();
        added = numbers.next();
        valueBytes = numbers.next();
        at = numbers.at;
      }
      const keyBytes = shared + added - VERSION_BYTES;
      const valueStart = at + added;
      const valueEnd = valueStart + valueBytes;
      if (valueEnd > dataEnd || keyBytes < 0) throw damaged('truncated entry');
      if (shared + added > key.length) {
        if (shared > key.length) throw damaged('invalid key');
        this.#key = memoryOf(Buffer.concat([key], 2 * (shared + added)));
        key = this.#key.bytes;
      }
      let isSame = keyBytes === this.#keyBytes;
      for (let i = shared; at < valueStart; i++, at++) {
        const byte = block[at] as number;
        if (key[i] !== byte && i < keyBytes) isSame = false;
        key[i] = byte;
      }
      at = valueEnd;
      this.#keyBytes = keyBytes;
      if (!isSame) this.#isTaken = false;
      const sequence = sequenceIn(key, keyBytes);
      if (this.#isTaken && this.#range !== null) continue;
      if (!isInside && this.#range !== null) {
        if (compareBytes(key, keyBytes, this.#range.from) < 0) continue;
        this.isPastRange = compareBytes(key, keyBytes, this.#range.to) >= 0;
        if (this.isPastRange) return;
      }
      this.#isTaken = true;
      const version = key[keyBytes] === 0 ? -1 - sequence : sequence;
      entries.add(this.#key, prefixBytes, keyBytes, memory, valueStart, valueEnd, version);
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

function compareBytes(key: Uint8Array, keyBytes: number, bound: Buffer): number {
  const common = Math.min(keyBytes, bound.length);
  for (let i = 0; i < common; i++) {
    const order = (key[i] as number) - (bound[i] as number);
    if (order !== 0) return order;
  }
  return keyBytes - bound.length;
}

/** Verifies and decompresses blocks. Each result is valid until the next call. */
class Decompressor {
  #buffer: Memory = memoryOf(Buffer.allocUnsafeSlow(UNPACKED_BYTES));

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
