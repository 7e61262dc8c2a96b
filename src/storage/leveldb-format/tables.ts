/**
 * Reads LevelDB's table files directly, for bulk reads. LevelDB's binding allocates two buffers per
 * row, which takes ten times as long as finding the row.
 *
 * A table consists of blocks of sorted entries and an index of those blocks (LevelDB's
 * doc/table_format.md). An entry is one version of a row, with a sequence number. Except in level
 * 0, the tables of a level do not overlap. Where tables overlap, the highest sequence number wins.
 *
 * Safety: the caller must keep the files from being deleted, and supply any newer entries that are
 * not in tables yet.
 */

import { type FileHandle, open } from 'node:fs/promises';
import { join } from 'node:path';
import { crc32c } from '../../base/bytes.ts';
import { readError } from '../errors.ts';

export interface TableFile {
  readonly number: string;
  readonly bytes: number;
}

export function tableName({ number }: TableFile): string {
  return `${number.padStart(6, '0')}.ldb`;
}

/** A sorted run: non-overlapping tables in key order. */
export type Run = readonly TableFile[];

/** A range of LevelDB keys, `from <= key < to`. */
export interface EntryRange {
  readonly from: Buffer;
  readonly to: Buffer;
  /** Length of a prefix shared by all keys in the range, which is stripped from the entries. */
  readonly prefixBytes: number;
  /** If true, buffers are reused: entries are valid only until the next are requested. */
  readonly isTransient?: boolean;
}

/** Parses the property `leveldb.sstables`: a heading per level, then a line per table. */
export function runsOf(listing: string): readonly Run[] {
  const [, ...levels] = listing.split(/^--- level \d+ ---$/m);
  const [levelZero = [], ...older] = levels.map((level) =>
    [...level.matchAll(/^ (\d+):(\d+)\[/gm)].map(([, number = '', bytes]) => ({
      number,
      bytes: Number(bytes),
    })),
  );
  return [...levelZero.map((file) => [file]), ...older].filter((run) => run.length > 0);
}

/**
 * Yields the newest version of each key in a range, deletions included, in key order and in
 * batches. `logged` supplies the entries of the range that are not in a table yet.
 */
export function newestEntries(
  directory: string,
  runs: readonly Run[],
  range: EntryRange,
  logged?: AsyncGenerator<Entries>,
): AsyncGenerator<Entries> {
  const sources = runs.map((run) => entriesOf(directory, run, range));
  return mergeNewest(logged === undefined ? sources : [...sources, logged]);
}

/** Merges sorted sources, keeping the newest version of each key. */
export async function* mergeNewest(
  sources: readonly AsyncGenerator<Entries>[],
): AsyncGenerator<Entries> {
  const cursors = sources.map((source) => new MergeCursor(source));
  try {
    await Promise.all(cursors.map((cursor) => cursor.fill()));
    let merged = new Entries();
    for (;;) {
      const next = firstOf(cursors, null);
      if (next === null) break;
      const { entries, at } = next;
      const other = firstOf(cursors, next);
      if (other === null) next.at = entries.length;
      else if (compare(next, other) < 0) next.at = next.endBelow(other);
      else next.skipKey(cursors);
      if (merged.length === 0 && next.at - at >= ZERO_COPY_ENTRIES_MIN) {
        yield entries.part(at, next.at);
      } else {
        merged.append(entries, at, next.at);
        if (merged.isFull) {
          yield merged;
          merged = new Entries();
        }
      }
      for (const cursor of cursors) if (cursor.needsFill) await cursor.fill();
    }
    if (merged.length > 0) yield merged;
  } finally {
    await Promise.all(cursors.map((cursor) => cursor.close()));
  }
}

/** Checks every block of a table against its checksum, which LevelDB's binding never does. */
export async function verifyTable(
  directory: string,
  file: TableFile,
  pace?: (bytes: number) => Promise<void>,
): Promise<void> {
  const table = await Table.open(directory, file);
  try {
    await table.verify();
  } catch (error) {
    throw readError(table.path, error);
  } finally {
    await table.close();
  }
  await pace?.(file.bytes);
}

/**
 * Consecutive entries from one source are yielded without copying if there are this many or more.
 */
const ZERO_COPY_ENTRIES_MIN = 256;

/** The cursor with the smallest key. Among equal keys, the newest version wins. */
function firstOf(cursors: readonly MergeCursor[], except: MergeCursor | null): MergeCursor | null {
  let first: MergeCursor | null = null;
  for (const cursor of cursors) {
    if (cursor === except || cursor.at >= cursor.entries.length) continue;
    const order = first === null ? -1 : compare(cursor, first);
    if (order < 0 || (order === 0 && first !== null && cursor.sequence > first.sequence)) {
      first = cursor;
    }
  }
  return first;
}

function compare(a: MergeCursor, b: MergeCursor): number {
  return compareKeys(a.entries, a.at, b.entries, b.at);
}

class MergeCursor {
  readonly #source: AsyncGenerator<Entries>;
  #isDone = false;
  entries: Entries = new Entries();
  at = 0;

  constructor(source: AsyncGenerator<Entries>) {
    this.#source = source;
  }

  get sequence(): number {
    return this.entries.sequenceAt(this.at);
  }

  get needsFill(): boolean {
    return this.at >= this.entries.length && !this.#isDone;
  }

  /** Returns the index just past the last buffered entry that sorts before `other`'s key. */
  endBelow(other: MergeCursor): number {
    const { length } = this.entries;
    const isBelow = (i: number): boolean =>
      compareKeys(this.entries, i, other.entries, other.at) < 0;
    // Usually either all entries or only a few sort before `other`. So test the last entry first,
    // and then search from the front in doubling steps.
    if (isBelow(length - 1)) return length;
    let step = 1;
    while (this.at + step < length && isBelow(this.at + step)) step *= 2;
    return bisect(this.at + (step >>> 1), this.at + step, (i) => i >= length || !isBelow(i));
  }

  /** Advances this cursor, and all others that are at an older version of the same key. */
  skipKey(cursors: readonly MergeCursor[]): void {
    for (const cursor of cursors) {
      if (cursor !== this && cursor.at < cursor.entries.length && compare(cursor, this) === 0)
        cursor.at++;
    }
    this.at++;
  }

  async fill(): Promise<void> {
    const { done, value } = await this.#source.next();
    this.#isDone = done === true;
    this.entries = done === true ? new Entries() : value;
    this.at = 0;
  }

  async close(): Promise<void> {
    await this.#source.return(undefined);
  }
}

/** Yields the newest version of each key within one run. */
async function* entriesOf(directory: string, run: Run, range: EntryRange): AsyncGenerator<Entries> {
  const decoder = new Decoder(range);
  for (let i = await firstTable(directory, run, range); i < run.length; i++) {
    const table = await Table.open(directory, run[i] as TableFile);
    try {
      for await (const blocks of table.blocksFrom(range)) {
        for (const block of blocks) {
          decoder.read(block);
          if (!decoder.entries.isFull) continue;
          yield range.isTransient ? decoder.entries : decoder.take();
          decoder.clear();
        }
        if (decoder.isPastRange) break;
      }
    } catch (error) {
      throw readError(table.path, error);
    } finally {
      await table.close();
    }
    if (decoder.isPastRange) break;
  }
  if (decoder.entries.length > 0) yield decoder.take();
}

/** Index of the first table in `run` that may have keys in `range`. */
async function firstTable(directory: string, run: Run, range: EntryRange): Promise<number> {
  let low = 0;
  let high = run.length - 1;
  while (low < high) {
    const middle = (low + high) >>> 1;
    const table = await Table.open(directory, run[middle] as TableFile);
    await table.close();
    if (table.endsBefore(range)) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Binary search: the first index in [`low`, `high`) where `holds` is true, or else `high`. */
export function bisect(low: number, high: number, holds: (i: number) => boolean): number {
  let from = low;
  let to = high;
  while (from < to) {
    const middle = (from + to) >>> 1;
    if (holds(middle)) to = middle;
    else from = middle + 1;
  }
  return from;
}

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

/** A raw block, possibly compressed, with its trailer. */
interface Block {
  readonly bytes: Buffer;
  /** Whether all keys of the block are known to be in the range, and so need no bounds check. */
  readonly isInside: boolean;
}

export const FOOTER_BYTES = 48;
export const MAGIC = Buffer.from('57fb808b247547db', 'hex');
/** Size of a block's trailer: compression type and checksum. */
export const TRAILER_BYTES = 5;
/** Size of an internal key's suffix: entry type and sequence number. */
const VERSION_BYTES = 8;
const READ_BYTES = 256 * 1024;

/** Returns the offsets of the metaindex (`start`) and index (`middle`). The footer is at `end`. */
export function parseFooter(footer: Buffer, end: number): { start: number; middle: number } {
  const numbers = new Varints(footer, 0);
  const start = numbers.next();
  const middle = start + numbers.next() + TRAILER_BYTES;
  // The footer has no checksum, so check that the two index blocks lie right before it.
  const fits = numbers.next() === middle && middle + numbers.next() + TRAILER_BYTES === end;
  if (!fits || !footer.subarray(-MAGIC.length).equals(MAGIC)) throw damaged('invalid footer');
  return { start, middle };
}

export class Table {
  readonly path: string;
  readonly #handle: FileHandle;
  readonly #blocks: BlockIndex;
  readonly #filterIndex: Buffer;

  private constructor(path: string, handle: FileHandle, filters: Buffer, index: Buffer) {
    this.path = path;
    this.#handle = handle;
    this.#filterIndex = filters;
    this.#blocks = new BlockIndex(index);
  }

  static async open(directory: string, file: TableFile): Promise<Table> {
    const path = join(directory, tableName(file));
    let handle: FileHandle | undefined;
    try {
      handle = await open(path);
      const end = file.bytes - FOOTER_BYTES;
      const { start, middle } = parseFooter(await read(handle, end, FOOTER_BYTES), end);
      const both = await read(handle, start, end - start);
      return new Table(
        path,
        handle,
        both.subarray(0, middle - start),
        both.subarray(middle - start),
      );
    } catch (error) {
      await handle?.close();
      throw readError(path, error);
    }
  }

  async verify(): Promise<void> {
    let window = Buffer.allocUnsafeSlow(READ_BYTES);
    let from = 0;
    let to = 0;
    for (const index of [this.#blocks, new BlockIndex(this.#filterIndex)]) {
      for (let at = 0; at < index.length; at++) {
        const { start, end } = index.handle(at);
        if (end > to) {
          if (end - start > window.length) window = Buffer.allocUnsafeSlow(end - start);
          from = start;
          to = start + (await readAtLeast(this.#handle, window, start, end - start));
        }
        verifyBlock(window, start - from, end - from - TRAILER_BYTES);
      }
    }
  }

  endsBefore(range: EntryRange): boolean {
    return this.#blocks.isBelow(this.#blocks.length - 1, range.from);
  }

  /** Yields the blocks that may have keys in `range`, in batches of one file read. */
  async *blocksFrom(range: EntryRange): AsyncGenerator<readonly Block[]> {
    const first = this.#blocks.countBelow(range.from);
    const last = this.#blocks.countBelow(range.to);
    // Include one more block, so that the decoder sees a key beyond the range and stops.
    const end = Math.min(last + 2, this.#blocks.length);
    let ahead = this.#read(first, end);
    for (let at = first; at < end; ) {
      const blocks = await ahead;
      const from = at;
      at += blocks.length;
      ahead = this.#read(at, end);
      // Avoids an unhandled rejection if the read fails before it is awaited.
      ahead.catch(() => {});
      yield blocks.map((bytes, i) => ({ bytes, isInside: from + i > first && from + i < last }));
    }
  }

  async #read(from: number, to: number): Promise<readonly Buffer[]> {
    if (from >= to) return [];
    const offset = this.#blocks.handle(from).start;
    const places = [];
    let length = 0;
    for (let at = from; at < to && length < READ_BYTES; at++) {
      const handle = this.#blocks.handle(at);
      places.push(handle);
      length = handle.end - offset;
    }
    const window = await read(this.#handle, offset, length);
    return places.map(({ start, end }) => window.subarray(start - offset, end - offset));
  }

  close(): Promise<void> {
    return this.#handle.close();
  }
}

async function read(handle: FileHandle, offset: number, length: number): Promise<Buffer> {
  const bytes = Buffer.allocUnsafeSlow(length);
  await readAtLeast(handle, bytes, offset, length);
  return bytes;
}

/** Reads at least `length` bytes at `offset` into `target`. Returns the number of bytes read. */
export async function readAtLeast(
  handle: FileHandle,
  target: Buffer,
  offset: number,
  length: number,
): Promise<number> {
  let filled = 0;
  while (filled < length) {
    const { bytesRead } = await handle.read(
      target,
      filled,
      target.length - filled,
      offset + filled,
    );
    if (bytesRead === 0) throw damaged('the file is truncated');
    filled += bytesRead;
  }
  return filled;
}

/** Throws if a block fails its checksum. `end` is the offset of the block's trailer. */
function verifyBlock(bytes: Buffer, start: number, end: number): void {
  if (bytes.readUInt32LE(end + 1) !== maskedSum(bytes, start, end + 1)) {
    throw damaged('a block does not match its checksum');
  }
}

function damaged(text: string): Error {
  return Object.assign(new Error(text), { code: 'LEVEL_CORRUPTION' });
}

/** Reads consecutive base-128 varints. */
export class Varints {
  readonly #bytes: Buffer;
  at: number;

  constructor(bytes: Buffer, at: number) {
    this.#bytes = bytes;
    this.at = at;
  }

  next(): number {
    let value = 0;
    let scale = 1;
    for (;;) {
      const byte = this.#bytes[this.at++];
      if (byte === undefined) throw damaged('truncated varint');
      value += (byte & 0x7f) * scale;
      if (byte < 0x80) return value;
      scale *= 128;
    }
  }

  /** Reads a length, and returns that many of the bytes that follow. */
  slice(): Buffer {
    const length = this.next();
    this.at += length;
    return this.#bytes.subarray(this.at - length, this.at);
  }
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

function compareKeys(a: Entries, i: number, b: Entries, j: number): number {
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

/** Up to this size, a copy loop is faster than a call into the runtime. */
const LOOP_BYTES_MAX = 256;
const WORD_BYTES = 4;

/**
 * Copies short ranges four bytes at a time, which is three times faster than bytewise. It may copy
 * up to three extra bytes, so both buffers need that much padding.
 */
function copy(source: Memory, from: number, to: number, target: Memory, at: number): void {
  if (to - from > LOOP_BYTES_MAX) {
    source.bytes.copy(target.bytes, at, from, to);
    return;
  }
  const read = source.view;
  const write = target.view;
  for (let i = from, j = at; i < to; i += WORD_BYTES, j += WORD_BYTES) {
    write.setInt32(j, read.getInt32(i, true), true);
  }
}

interface Memory {
  readonly bytes: Buffer;
  readonly view: DataView;
}

export function memoryOf(bytes: Buffer): Memory {
  return { bytes, view: new DataView(bytes.buffer, bytes.byteOffset, bytes.length) };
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

/** LevelDB's masked CRC-32C. It is masked because a CRC over data with embedded CRCs is weak. */
export function maskedSum(bytes: Buffer, start: number, end: number): number {
  const sum = crc32c(bytes, 0, start, end);
  return (((sum >>> 15) | (sum << 17)) + 0xa282_ead8) >>> 0;
}

/** Decompresses Snappy data, a sequence of literals and back-references. */
function decompress(packed: Memory, start: number, end: number, out: Memory, length: number): void {
  const source = packed.bytes;
  const target = out.bytes;
  let at = start;
  let filled = 0;
  while (at < end) {
    const tag = source[at++] as number;
    const kind = tag & 3;
    let bytes = (tag >>> 2) + 1;
    if (kind === 0) {
      if (bytes > 60) {
        const more = bytes - 60;
        bytes = source.readUIntLE(at, more) + 1;
        at += more;
      }
      if (at + bytes > end || filled + bytes > length) throw damaged('invalid compressed block');
      copy(packed, at, at + bytes, out, filled);
      filled += bytes;
      at += bytes;
      continue;
    }
    let back: number;
    if (kind === 1) {
      bytes = ((tag >>> 2) & 7) + 4;
      back = ((tag >>> 5) << 8) | (source[at++] as number);
    } else if (kind === 2) {
      back = (source[at] as number) | ((source[at + 1] as number) << 8);
      at += 2;
    } else {
      back = source.readUInt32LE(at);
      at += 4;
    }
    if (!(back > 0 && back <= filled) || filled + bytes > length)
      throw damaged('invalid compressed block');
    const next = filled + bytes;
    if (back >= WORD_BYTES) copyBack(out.view, filled - back, filled, next);
    // Source and target overlap within a word, so copy bytewise.
    else for (; filled < next; filled++) target[filled] = target[filled - back] as number;
    filled = next;
  }
  if (filled !== length) throw damaged('wrong block length');
}

/** Copies a back-reference by words. `from` must be at least a word before `at`. */
function copyBack(memory: DataView, from: number, at: number, end: number): void {
  for (let i = from, j = at; j < end; i += WORD_BYTES, j += WORD_BYTES) {
    memory.setInt32(j, memory.getInt32(i, true), true);
  }
}
