/**
 * Makes a database for LevelDB of rows that come in their order, without LevelDB. That would write
 * each row to a log, to a table, and again in merges; here each is written once.
 *
 * What is made is what `level-tables.ts` reads: tables that follow each other, in one level, and a
 * manifest that names them (LevelDB's doc/table_format.md, doc/log_format.md, db/version_edit.cc).
 *
 * Invariant: the file that makes a database of the folder comes last, once all others are durable.
 * It knows nothing of what rows mean.
 */

import { join } from 'node:path';
import { assert } from '../base/assert.ts';
import { copyBytes } from '../base/bytes.ts';
import type { PackedRows } from '../base/packed-rows.ts';
import { createFile } from './files.ts';
import { Tag } from './level-files.ts';
import { LOG_BLOCK_BYTES, LOG_HEADER_BYTES } from './level-log.ts';
import { FOOTER_BYTES, MAGIC, maskedSum, TRAILER_BYTES } from './level-tables.ts';

/** Bytes after which a table takes no more blocks. LevelDB merges whole tables. */
const TABLE_BYTES = 8 * 1024 * 1024;
/** Bytes after which a block takes no more rows. Who reads one row reads and checks its block. */
const BLOCK_BYTES = 8 * 1024;
/** Tables on their way to the disk; the syncs of the log stand in line behind them. */
const TABLES_AT_ONCE = 2;
/** Entries among which LevelDB looks one after the other. */
const RESTART_ENTRIES = 16;

/** The folder is there, and empty. `rows` have the keys that LevelDB is to have, ascending. */
export async function makeDatabase(
  folder: string,
  rows: AsyncIterable<PackedRows>,
  syncs: boolean,
): Promise<void> {
  const tables = new Tables(folder, syncs);
  try {
    for await (const some of rows) {
      for (let at = 0; at < some.length; ) {
        at = tables.add(some, at);
        if (tables.isFull) await tables.end();
      }
    }
    if (!tables.isEmpty) await tables.end();
  } finally {
    await tables.settled();
  }
  const manifest = `MANIFEST-${fileNumber(MANIFEST_NUMBER)}`;
  await createFile(join(folder, manifest), [manifestOf(tables.made)], syncs);
  await createFile(join(folder, 'CURRENT'), [Buffer.from(`${manifest}\n`)], syncs);
}

interface MadeTable {
  readonly bytes: number;
  /** As LevelDB has them, with their versions. */
  readonly first: Buffer;
  readonly last: Buffer;
}

/** Behind each key: its kind, a value, and below that the number of its version, 1. */
const VERSION = Buffer.from([1, 1, 0, 0, 0, 0, 0, 0]);
/** Of three numbers below 2^32. */
const HEAD_BYTES_MAX = 15;

class Tables {
  readonly #folder: string;
  readonly #syncs: boolean;
  readonly made: MadeTable[] = [];
  readonly #writing: Promise<Buffer>[] = [];
  #bytes: Buffer = Buffer.allocUnsafeSlow(4 * BLOCK_BYTES);
  #at = 0;
  #blockStart = 0;
  #entries = 0;
  #restarts: number[] = [];
  #index = new IndexBlock();
  #first: Buffer | null = null;
  #last: Buffer = Buffer.alloc(0);

  constructor(folder: string, syncs: boolean) {
    this.#folder = folder;
    this.#syncs = syncs;
  }

  get isEmpty(): boolean {
    return this.#first === null;
  }

  get isFull(): boolean {
    return this.#at >= TABLE_BYTES;
  }

  /** Takes rows from this one on, up to the end of a block. Returns the first that it left. */
  add(rows: PackedRows, from: number): number {
    const { prefix, bytes, bounds, length } = rows;
    const head = Buffer.from(prefix, 'latin1');
    const first = keyOf(rows, from);
    // LevelDB would not find what lies elsewhere.
    assert(isBefore(this.#last, first), 'rows come in their order');
    this.#first ??= first;
    let at = from;
    while (at < length && this.#at - this.#blockStart < BLOCK_BYTES) {
      const key = bounds[2 * at] as number;
      const value = bounds[2 * at + 1] as number;
      const end = bounds[2 * at + 2] as number;
      const keyBytes = head.length + value - key + VERSION.length;
      this.#assureRoom(HEAD_BYTES_MAX + keyBytes + end - value);
      const target = this.#bytes;
      if (this.#entries++ % RESTART_ENTRIES === 0) this.#restarts.push(this.#at - this.#blockStart);
      // Nothing is shared with the key before.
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

  #assureRoom(bytes: number): void {
    const needed = this.#at + bytes + BLOCK_BYTES;
    if (needed <= this.#bytes.length) return;
    const larger = Buffer.allocUnsafeSlow(needed + TABLE_BYTES);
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

  /** Writes the table, while the next one is filled. */
  async end(): Promise<void> {
    this.#endBlock();
    assert(this.#first !== null, 'a table has rows');
    const data = this.#bytes.subarray(0, this.#at);
    const tail = this.#index.end(this.#at);
    this.made.push({ bytes: data.length + tail.length, first: this.#first, last: this.#last });
    const number = MANIFEST_NUMBER + this.made.length;
    const path = join(this.#folder, `${fileNumber(number)}.ldb`);
    const room = this.#bytes;
    const written = createFile(path, [data, tail], this.#syncs).then(() => room);
    // Whoever waits for it hears of a failure; it may come before somebody does.
    written.catch(() => {});
    this.#writing.push(written);
    const isBusy = this.#writing.length === TABLES_AT_ONCE;
    this.#bytes = (isBusy ? await this.#writing.shift() : null) ?? Buffer.alloc(0);
    this.#at = 0;
    this.#blockStart = 0;
    this.#index = new IndexBlock();
    this.#first = null;
  }

  /** Nothing is written any more, also when something has failed. */
  async settled(): Promise<void> {
    await Promise.allSettled(this.#writing);
    await Promise.all(this.#writing);
  }
}

function keyOf({ prefix, bytes, bounds }: PackedRows, at: number): Buffer {
  const rest = bytes.subarray(bounds[2 * at], bounds[2 * at + 1]);
  return Buffer.concat([Buffer.from(prefix, 'latin1'), rest, VERSION]);
}

/** Without their versions: those would put "a" behind "a\0". */
function isBefore(key: Buffer, next: Buffer): boolean {
  const plain = next.subarray(0, -VERSION.length);
  return key.length === 0 || key.subarray(0, -VERSION.length).compare(plain) < 0;
}

/** Where each block of a table lies, by its last key. */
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

  /** All that comes behind the blocks: an empty one for filters, this one, and the footer. */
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
  // Not compressed.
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

// The manifest: a log of changes, of which this one is the first and says all.

const MANIFEST_NUMBER = 1;
const COMPARATOR = Buffer.from('leveldb.BytewiseComparator');

function manifestOf(tables: readonly MadeTable[]): Buffer {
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

/** The highest one that LevelDB does not find too full, with room for as much again. */
function levelFor(tables: readonly MadeTable[]): number {
  let bytes = 0;
  for (const table of tables) bytes += table.bytes;
  let level = 2;
  for (let room = 100 * 2 ** 20; room < 2 * bytes && level < 6; room *= 10) level++;
  return level;
}

/** One record, in as many pieces as there are blocks that it lies in. */
function logOf(record: Buffer): Buffer {
  const pieces: Buffer[] = [];
  const room = LOG_BLOCK_BYTES - LOG_HEADER_BYTES;
  for (let at = 0; at < record.length; at += room) {
    const isLast = at + room >= record.length;
    // Whole, first, middle, last.
    const kind = at === 0 ? (isLast ? 1 : 2) : isLast ? 4 : 3;
    const piece = Buffer.concat([Buffer.alloc(LOG_HEADER_BYTES), record.subarray(at, at + room)]);
    piece[6] = kind;
    piece.writeUInt16LE(piece.length - LOG_HEADER_BYTES, 4);
    piece.writeUInt32LE(maskedSum(piece, 6, piece.length), 0);
    pieces.push(piece);
  }
  return Buffer.concat(pieces);
}

function fileNumber(number: number): string {
  return String(number).padStart(6, '0');
}
