/**
 * Writes a LevelDB database directly from sorted rows. LevelDB would write each row to a log, to a
 * table, and again in compactions; here each is written once.
 *
 * The output is non-overlapping tables in one level, as `merge.ts` reads them, and a
 * MANIFEST (LevelDB's doc/table_format.md, doc/log_format.md, db/version_edit.cc).
 *
 * Invariant: CURRENT, which makes the directory a database, is written after all other files have
 * been synced.
 */

import { join } from 'node:path';
import { assert } from '../../base/assert.ts';
import { copyBytes } from '../../base/bytes.ts';
import { limits } from '../../base/limits.ts';
import type { PackedRows } from '../../base/packed-rows.ts';
import { createFile } from '../files.ts';
import { TRAILER_BYTES } from './blocks.ts';
import { Tag } from './directory.ts';
import { maskedSum } from './encoding.ts';
import { LOG_BLOCK_BYTES, LOG_HEADER_BYTES } from './log.ts';
import { FOOTER_BYTES, MAGIC } from './tables.ts';

/** Target size of a block. Reading one row costs reading its whole block. */
const BLOCK_BYTES = 8 * 1024;
/** The most tables written concurrently. It is low because WAL syncs queue behind these writes. */
const TABLES_AT_ONCE = 2;
/** The number of entries between two restart points. LevelDB searches these entries linearly. */
const RESTART_ENTRIES = 16;

/**
 * Creates a database in `directory`, which must exist and hold none. `rows` must have LevelDB keys,
 * in ascending order.
 */
export async function makeDatabase(
  directory: string,
  rows: AsyncIterable<PackedRows>,
  syncs: boolean,
): Promise<void> {
  const tables = new TableWriter(directory, syncs);
  try {
    for await (const some of rows) {
      for (let at = 0; at < some.length;) {
        at = tables.add(some, at);
        if (tables.isFull) await tables.end();
      }
    }
    if (!tables.isEmpty) await tables.end();
  } finally {
    await tables.settled();
  }
  const manifest = `MANIFEST-${fileNumber(MANIFEST_NUMBER)}`;
  await createFile(join(directory, manifest), [manifestOf(tables.written)], syncs);
  await createFile(join(directory, 'CURRENT'), [Buffer.from(`${manifest}\n`)], syncs);
}

interface WrittenTable {
  readonly bytes: number;
  /** The first and last internal key, including the 8-byte suffix. */
  readonly first: Buffer;
  readonly last: Buffer;
}

/** The suffix of every internal key: type 1 (a put) and sequence number 1. */
const VERSION = Buffer.from([1, 1, 0, 0, 0, 0, 0, 0]);
/** Maximum size of an entry's header: three 32-bit varints. */
const HEAD_BYTES_MAX = 15;

class TableWriter {
  readonly #directory: string;
  readonly #syncs: boolean;
  readonly written: WrittenTable[] = [];
  readonly #writing: Promise<Buffer>[] = [];
  #bytes: Buffer = Buffer.allocUnsafeSlow(4 * BLOCK_BYTES);
  #at = 0;
  #blockStart = 0;
  #entries = 0;
  #restarts: number[] = [];
  #index = new IndexBlock();
  #first: Buffer | null = null;
  #last: Buffer = Buffer.alloc(0);

  constructor(directory: string, syncs: boolean) {
    this.#directory = directory;
    this.#syncs = syncs;
  }

  get isEmpty(): boolean {
    return this.#first === null;
  }

  get isFull(): boolean {
    return this.#at >= limits.engineTableBytes;
  }

  /** Adds rows from `from` on until the block is full. Returns the index of the next row. */
  add(rows: PackedRows, from: number): number {
    const { prefix, bytes, bounds, length } = rows;
    const head = Buffer.from(prefix, 'latin1');
    const first = keyOf(rows, from);
    // LevelDB would not find a key that is out of order.
    assert(isBefore(this.#last, first), 'rows come in their order');
    this.#first ??= first;
    let at = from;
    while (at < length && this.#at - this.#blockStart < BLOCK_BYTES) {
      const key = bounds[2 * at] as number;
      const value = bounds[2 * at + 1] as number;
      const end = bounds[2 * at + 2] as number;
      const keyBytes = head.length + value - key + VERSION.length;
      this.#ensureCapacity(HEAD_BYTES_MAX + keyBytes + end - value);
      const target = this.#bytes;
      if (this.#entries++ % RESTART_ENTRIES === 0) this.#restarts.push(this.#at - this.#blockStart);
      // The shared prefix length is always 0: keys are not prefix-compressed.
      target[this.#at++] = 0;
      this.#at = putVarint(target, this.#at, keyBytes);
      this.#at = putVarint(target, this.#at, end - value);
      this.#copy(head, 0, head.length);
      this.#copy(bytes, key, value);
      this.#copy(VERSION, 0, VERSION.length);
      this.#copy(bytes, value, end);
      at++;
    }
    this.#last = keyOf(rows, at - 1);
    if (this.#at - this.#blockStart >= BLOCK_BYTES) this.#endBlock();
    return at;
  }

  #copy(source: Uint8Array, from: number, to: number): void {
    copyBytes(this.#bytes, this.#at, source, from, to);
    this.#at += to - from;
  }

  #ensureCapacity(bytes: number): void {
    const needed = this.#at + bytes + BLOCK_BYTES;
    if (needed <= this.#bytes.length) return;
    const larger = Buffer.allocUnsafeSlow(needed + limits.engineTableBytes);
    this.#bytes.copy(larger, 0, 0, this.#at);
    this.#bytes = larger;
  }

  #endBlock(): void {
    if (this.#entries === 0) return;
    const start = this.#blockStart;
    this.#at = putBlockEnd(this.#bytes, start, this.#at, this.#restarts);
    this.#index.add(this.#last, start, this.#at - start - TRAILER_BYTES);
    this.#blockStart = this.#at;
    this.#entries = 0;
    this.#restarts = [];
  }

  /** Finishes the table, and writes it in the background while the next one is filled. */
  async end(): Promise<void> {
    this.#endBlock();
    assert(this.#first !== null, 'a table has rows');
    const data = this.#bytes.subarray(0, this.#at);
    const tail = this.#index.end(this.#at);
    this.written.push({ bytes: data.length + tail.length, first: this.#first, last: this.#last });
    const number = MANIFEST_NUMBER + this.written.length;
    const path = join(this.#directory, `${fileNumber(number)}.ldb`);
    const room = this.#bytes;
    const written = createFile(path, [data, tail], this.#syncs).then(() => room);
    // Avoids an unhandled rejection if the write fails before it is awaited.
    written.catch(() => {});
    this.#writing.push(written);
    const isBusy = this.#writing.length === TABLES_AT_ONCE;
    this.#bytes = (isBusy ? await this.#writing.shift() : null) ?? Buffer.alloc(0);
    this.#at = 0;
    this.#blockStart = 0;
    this.#index = new IndexBlock();
    this.#first = null;
  }

  /** Waits for all writes to finish, and only then rejects if one failed. */
  async settled(): Promise<void> {
    await Promise.allSettled(this.#writing);
    await Promise.all(this.#writing);
  }
}

function keyOf({ prefix, bytes, bounds }: PackedRows, at: number): Buffer {
  const rest = bytes.subarray(bounds[2 * at], bounds[2 * at + 1]);
  return Buffer.concat([Buffer.from(prefix, 'latin1'), rest, VERSION]);
}

/** Compares internal keys without their suffixes. With them, "a" would sort after "a\0". */
function isBefore(key: Buffer, next: Buffer): boolean {
  const plain = next.subarray(0, -VERSION.length);
  return key.length === 0 || key.subarray(0, -VERSION.length).compare(plain) < 0;
}

/** Builds a table's index, which maps each block's last key to its offset and size. */
class IndexBlock {
  readonly #parts: Buffer[] = [];
  readonly #restarts: number[] = [];
  #bytes = 0;

  add(last: Buffer, offset: number, bytes: number): void {
    const head = Buffer.alloc(HEAD_BYTES_MAX);
    const place = Buffer.alloc(HEAD_BYTES_MAX);
    const placeEnd = putVarint(place, putVarint(place, 0, offset), bytes);
    const headEnd = putVarint(head, putVarint(head, 1, last.length), placeEnd);
    this.#restarts.push(this.#bytes);
    this.#parts.push(head.subarray(0, headEnd), last, place.subarray(0, placeEnd));
    this.#bytes += headEnd + last.length + placeEnd;
  }

  /** Returns the rest of the table: an empty metaindex block, this index, and the footer. */
  end(offset: number): Buffer {
    const empty = blockOf(Buffer.alloc(0), [0]);
    const index = blockOf(Buffer.concat(this.#parts), this.#restarts);
    const footer = Buffer.alloc(FOOTER_BYTES);
    const places = [offset, empty.length - TRAILER_BYTES, offset + empty.length];
    let at = 0;
    for (const number of [...places, index.length - TRAILER_BYTES]) {
      at = putVarint(footer, at, number);
    }
    MAGIC.copy(footer, FOOTER_BYTES - MAGIC.length);
    return Buffer.concat([empty, index, footer]);
  }
}

function blockOf(entries: Buffer, restarts: readonly number[]): Buffer {
  const block = Buffer.alloc(entries.length + 4 * restarts.length + 4 + TRAILER_BYTES);
  entries.copy(block);
  putBlockEnd(block, 0, entries.length, restarts);
  return block;
}

function putBlockEnd(
  target: Buffer,
  start: number,
  from: number,
  restarts: readonly number[],
): number {
  let at = from;
  for (const restart of restarts) at = target.writeUInt32LE(restart, at);
  at = target.writeUInt32LE(restarts.length, at);
  // Compression type 0 marks the block as uncompressed.
  target[at++] = 0;
  return target.writeUInt32LE(maskedSum(target, start, at), at);
}

function putVarint(target: Uint8Array, from: number, value: number): number {
  let at = from;
  let rest = value;
  for (; rest >= 0x80; rest = Math.floor(rest / 0x80)) target[at++] = (rest & 0x7f) | 0x80;
  target[at++] = rest;
  return at;
}

// The MANIFEST is a log of edits. We write a single edit that lists all tables.

const MANIFEST_NUMBER = 1;
const COMPARATOR = Buffer.from('leveldb.BytewiseComparator');

function manifestOf(tables: readonly WrittenTable[]): Buffer {
  const parts: Buffer[] = [];
  const numbers = (...values: readonly number[]): void => {
    const bytes = Buffer.alloc(values.length * 8);
    let at = 0;
    for (const value of values) at = putVarint(bytes, at, value);
    parts.push(bytes.subarray(0, at));
  };
  const text = (bytes: Buffer): void => {
    numbers(bytes.length);
    parts.push(bytes);
  };
  numbers(Tag.COMPARATOR);
  text(COMPARATOR);
  numbers(Tag.LOG_NUMBER, 0, Tag.NEXT_FILE, MANIFEST_NUMBER + tables.length + 1);
  numbers(Tag.LAST_SEQUENCE, 1);
  const level = levelFor(tables);
  tables.forEach(({ bytes, first, last }, i) => {
    numbers(Tag.NEW_FILE, level, MANIFEST_NUMBER + 1 + i, bytes);
    text(first);
    text(last);
  });
  return logOf(Buffer.concat(parts));
}

/**
 * Chooses the LevelDB level for the tables: the first of levels 2 to 5 whose size limit is at least
 * twice their total size, or else level 6.
 */
function levelFor(tables: readonly WrittenTable[]): number {
  let bytes = 0;
  for (const table of tables) bytes += table.bytes;
  let level = 2;
  for (let room = 100 * 2 ** 20; room < 2 * bytes && level < 6; room *= 10) level++;
  return level;
}

/** Encodes one record in LevelDB's log format, with one fragment per block. */
function logOf(record: Buffer): Buffer {
  const fragments: Buffer[] = [];
  const room = LOG_BLOCK_BYTES - LOG_HEADER_BYTES;
  for (let at = 0; at < record.length; at += room) {
    const isLast = at + room >= record.length;
    // The fragment types are 1 FULL, 2 FIRST, 3 MIDDLE and 4 LAST.
    const kind = at === 0 ? (isLast ? 1 : 2) : isLast ? 4 : 3;
    const fragment = Buffer.concat([
      Buffer.alloc(LOG_HEADER_BYTES),
      record.subarray(at, at + room),
    ]);
    fragment[6] = kind;
    fragment.writeUInt16LE(fragment.length - LOG_HEADER_BYTES, 4);
    fragment.writeUInt32LE(maskedSum(fragment, 6, fragment.length), 0);
    fragments.push(fragment);
  }
  return Buffer.concat(fragments);
}

function fileNumber(number: number): string {
  return String(number).padStart(6, '0');
}
