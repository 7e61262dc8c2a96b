/**
 * Large values, in files beside the tables of LevelDB. There a value is written to a log, then into
 * a table, and again with each merge; of a value of some KiB that is most of what its put costs. So
 * they are written one behind the other into files of their own, and LevelDB keeps their places.
 *
 * Invariants: a value is durable before a row names its place, and never changes; a file is removed
 * once no row names a place in it, not in a view that is still open either. How much of each file
 * is named stands in a row of its own, which changes in the same batch as those rows.
 *
 * What a crash leaves behind is named by nobody: a whole file is removed at the next start, and the
 * end of one lies idle until the file goes. It knows nothing of what rows mean.
 */

import { closeSync, existsSync, openSync, readdirSync, readSync } from 'node:fs';
import { type FileHandle, mkdir, open, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { assert, must } from '../base/assert.ts';
import { limits } from '../base/limits.ts';
import { PackedRows } from '../base/packed-rows.ts';

/** What a row holds in place of its value begins so, and no value does. */
const PART = Buffer.from('\xff\xffpart:', 'latin1');
/** The same of earlier versions, which had a file for each value, named after the row. */
const WHOLE = Buffer.from('\xff\xfffile:', 'latin1');
const FOLDER = 'large';
const FOLDER_OF_WHOLE = 'values';
/** Before each value in a file: the lengths of its row's key and of the value, and the key. */
const HEAD_BYTES = 8;
/** Bytes after which a file takes no more values. */
const FILE_BYTES = 32 * 1024 * 1024;
/** Bytes that it is not worth to move others for. */
const SPARSE_BYTES_MIN = 64 * 1024;
/** Bytes that one write aims at. */
const PIECE_BYTES = 1024 * 1024;
/** Pieces written together; the syncs of the log stand in line behind them. */
const PIECES_AT_ONCE = 8;
/** Bytes that who reads values in their order reads ahead, at most. */
const AHEAD_BYTES_MAX = 4 * 1024 * 1024;
/** Files that are kept open for readers. */
const DESCRIPTORS_MAX = 128;
const FILE_MODE = 0o600;
const FOLDER_MODE = 0o700;

export interface ValueFile {
  /** In the folder of the database. */
  readonly path: string;
  bytes: number;
  /** Of the values that rows name. */
  namedBytes: number;
}

interface Place {
  readonly path: string;
  readonly offset: number;
  readonly length: number;
}

/** A value as it lies in a file, with what the row holds that names it, if one still does. */
interface StoredValue {
  readonly key: Buffer;
  readonly value: Buffer;
  readonly held: Buffer;
}

/** Rows as they were at one moment, for somebody who still reads them. */
interface View {
  /** Files that it may still need, and no later one does. */
  readonly doomed: ValueFile[];
}

/** The file that takes values now. */
interface Tail {
  readonly file: ValueFile;
  readonly handle: Promise<FileHandle>;
}

/** Values for one file, one behind the other. */
interface Piece {
  readonly tail: Tail;
  readonly offset: number;
  readonly parts: Uint8Array[];
}

export class ValueFiles {
  /** Of the database. */
  readonly #folder: string;
  readonly #syncs: boolean;
  readonly #files = new Map<string, ValueFile>();
  /** In the order of their beginning. */
  readonly #views: View[] = [];
  /** Of files that were read from, the longest unused first. */
  readonly #descriptors = new Map<string, number>();
  #lastNumber = 0;
  #isClosed = false;
  #tail: Tail | null = null;

  /** Of a database that has none yet. */
  constructor(folder: string, syncs: boolean) {
    this.#folder = folder;
    this.#syncs = syncs;
  }

  /** `standing` is what a batch said of it last, and `rowOf` reads what the row of a key holds. */
  static async open(
    folder: string,
    syncs: boolean,
    standing: Uint8Array | undefined,
    rowOf: (key: Buffer) => Uint8Array | undefined,
  ): Promise<ValueFiles> {
    const values = new ValueFiles(folder, syncs);
    const entries: [number, number, number][] =
      standing === undefined ? [] : JSON.parse(Buffer.from(standing).toString());
    for (const [number, ...bytes] of entries) values.#add(pathOf(number), ...bytes);
    for (const name of namesIn(join(folder, FOLDER))) {
      // A file of somebody else has none, as NFS makes them.
      values.#lastNumber = Math.max(values.#lastNumber, Number(name) || 0);
      if (!values.#files.has(`${FOLDER}/${name}`))
        await rm(join(folder, FOLDER, name), { force: true });
    }
    for (const name of namesIn(join(folder, FOLDER_OF_WHOLE))) {
      const [, bytes = '', hex = ''] = name.split('-');
      const held = Buffer.concat([WHOLE, Buffer.from(name, 'latin1')]);
      const path = `${FOLDER_OF_WHOLE}/${name}`;
      const isNamed = held.equals(rowOf(Buffer.from(hex, 'hex')) ?? WHOLE);
      if (isNamed) values.#add(path, Number(bytes), Number(bytes));
      else await rm(join(folder, path));
    }
    return values;
  }

  #add(path: string, bytes: number, namedBytes: number): ValueFile {
    const file = { path, bytes, namedBytes };
    this.#files.set(path, file);
    return file;
  }

  get bytes(): number {
    let bytes = 0;
    for (const file of this.#files.values()) bytes += file.bytes;
    return bytes;
  }

  /** What one batch of rows changes here; there is one at a time. */
  batch(): ValueBatch {
    return new ValueBatch(this);
  }

  /** For a `ValueBatch`: the file for the next value. */
  tail(): Tail {
    if (this.#tail !== null && !isFull(this.#tail)) return this.#tail;
    const file = this.#add(pathOf(++this.#lastNumber), 0, 0);
    const handle = this.#make(file);
    // Whoever writes to it hears of a failure.
    handle.catch(() => {});
    this.#tail = { file, handle };
    return this.#tail;
  }

  /** The next value will not share a file with those before it. */
  get isTailFull(): boolean {
    return this.#tail !== null && isFull(this.#tail);
  }

  async #make({ path }: ValueFile): Promise<FileHandle> {
    const folder = join(this.#folder, FOLDER);
    if (!existsSync(folder)) {
      await mkdir(folder, { mode: FOLDER_MODE, recursive: true });
      if (this.#syncs) await syncFolder(this.#folder);
    }
    const handle = await open(join(this.#folder, path), 'wx', FILE_MODE);
    if (this.#syncs) await syncFolder(folder);
    return handle;
  }

  /** For a `ValueBatch`: makes what it has written durable. */
  async sync(tails: Iterable<Tail>): Promise<void> {
    for (const tail of tails) {
      const handle = await tail.handle;
      try {
        if (this.#syncs) await handle.datasync();
      } finally {
        if (isFull(tail)) await handle.close();
      }
    }
  }

  /** For a `ValueBatch`: a row that held this will not any more. */
  forget(held: Uint8Array): void {
    const { path, length } = placeOf(held);
    const file = must(this.#files.get(path), 'a row names a file that is there');
    file.namedBytes -= length;
  }

  /** How much of each file is named. */
  get standing(): Uint8Array {
    const entries: number[][] = [];
    for (const { path, bytes, namedBytes } of this.#files.values()) {
      if (path.startsWith(FOLDER) && namedBytes > 0) {
        entries.push([numberOf(path), bytes, namedBytes]);
      }
    }
    return Buffer.from(JSON.stringify(entries));
  }

  /** For a `ValueBatch`, once its rows are durable: what nobody names may go. */
  async removeUnnamed(): Promise<void> {
    const unnamed = [...this.#files.values()].filter(
      (file) => file.namedBytes === 0 && file !== this.#tail?.file,
    );
    for (const { path } of unnamed) this.#files.delete(path);
    const newest = this.#views.at(-1);
    if (newest !== undefined) newest.doomed.push(...unnamed);
    else await this.#remove(unnamed);
  }

  async #remove(files: readonly ValueFile[]): Promise<void> {
    for (const { path } of files) {
      // The folder may be somebody else's by now, who removes them at the start.
      if (this.#isClosed) return;
      const descriptor = this.#descriptors.get(path);
      this.#descriptors.delete(path);
      if (descriptor !== undefined) closeSync(descriptor);
      await rm(join(this.#folder, path));
    }
  }

  /** Keeps the files that rows name now, until the returned function is called. */
  view(): () => Promise<void> {
    const view: View = { doomed: [] };
    this.#views.push(view);
    return async () => {
      const at = this.#views.indexOf(view);
      assert(at >= 0, 'a view ends once');
      this.#views.splice(at, 1);
      // Those that began before it may need them as well.
      const before = this.#views[at - 1];
      if (before !== undefined) before.doomed.push(...view.doomed);
      else await this.#remove(view.doomed);
    };
  }

  /** The value of a row. */
  valueOf(held: Uint8Array): Uint8Array {
    if (!isMark(held)) return held;
    const { path, offset, length } = placeOf(held);
    const descriptor = this.#descriptorOf(path);
    const value = Buffer.allocUnsafe(length);
    for (let at = 0; at < length; ) {
      const bytes = readSync(descriptor, value, at, length - at, offset + at);
      assert(bytes > 0, 'a file has the values that rows name');
      at += bytes;
    }
    return value;
  }

  #descriptorOf(path: string): number {
    const descriptor = this.#descriptors.get(path) ?? openSync(join(this.#folder, path), 'r');
    this.#descriptors.delete(path);
    this.#descriptors.set(path, descriptor);
    for (const [oldest, unused] of this.#descriptors) {
      if (this.#descriptors.size <= DESCRIPTORS_MAX) break;
      this.#descriptors.delete(oldest);
      closeSync(unused);
    }
    return descriptor;
  }

  /** For who reads many rows in their order. */
  reader(): ValueReader {
    return new ValueReader(this.#folder);
  }

  /** Files of which this part and more is no longer named, but for the one that takes values. */
  sparse(part: number): readonly ValueFile[] {
    return [...this.#files.values()].filter(
      ({ path, bytes, namedBytes }) =>
        bytes - namedBytes >= part * bytes + SPARSE_BYTES_MIN && path !== this.#tail?.file.path,
    );
  }

  /** The next value begins a new file. */
  async endTail(): Promise<void> {
    const handle = await this.#tail?.handle;
    this.#tail = null;
    await handle?.close();
    await this.removeUnnamed();
  }

  /** What was written to a file. */
  async *storedIn({ path, bytes }: ValueFile): AsyncGenerator<StoredValue> {
    const reader = this.reader();
    for (let at = 0; at < bytes; ) {
      const head = await reader.read({ path, offset: at, length: HEAD_BYTES });
      const [keyBytes, length] = [head.readUInt32LE(0), head.readUInt32LE(4)];
      const start = at + HEAD_BYTES;
      const both = await reader.read({ path, offset: start, length: keyBytes + length });
      const held = markOf({ path, offset: start + keyBytes, length });
      yield { key: both.subarray(0, keyBytes), value: both.subarray(keyBytes), held };
      at = start + keyBytes + length;
    }
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    for (const descriptor of this.#descriptors.values()) closeSync(descriptor);
    this.#descriptors.clear();
    const handle = await this.#tail?.handle.catch(() => null);
    await handle?.close();
  }
}

/** Reads ahead as long as what it is asked for lies in a row. */
export class ValueReader {
  readonly #folder: string;
  #path = '';
  #start = 0;
  #window: Buffer = Buffer.alloc(0);
  #aheadBytes = 0;

  constructor(folder: string) {
    this.#folder = folder;
  }

  /** The value of a row, at once if it is at hand. It may share its memory with others. */
  valueOf(held: Uint8Array): Uint8Array | Promise<Uint8Array> {
    if (!isMark(held)) return held;
    const place = placeOf(held);
    return this.#atHand(place) ?? this.#load(place);
  }

  read(place: Place): Buffer | Promise<Buffer> {
    return this.#atHand(place) ?? this.#load(place);
  }

  #atHand({ path, offset, length }: Place): Buffer | null {
    const at = offset - this.#start;
    if (path !== this.#path || at < 0 || at + length > this.#window.length) return null;
    return this.#window.subarray(at, at + length);
  }

  async #load({ path, offset, length }: Place): Promise<Buffer> {
    const end = this.#start + this.#window.length;
    const isNext = path === this.#path && offset >= this.#start && offset <= end + length;
    this.#aheadBytes = isNext ? Math.min(2 * this.#aheadBytes + length, AHEAD_BYTES_MAX) : 0;
    const window = Buffer.allocUnsafeSlow(Math.max(length, this.#aheadBytes));
    const handle = await open(join(this.#folder, path));
    let filled = 0;
    try {
      while (filled < window.length) {
        const rest = window.length - filled;
        const { bytesRead } = await handle.read(window, filled, rest, offset + filled);
        if (bytesRead === 0) break;
        filled += bytesRead;
      }
    } finally {
      await handle.close();
    }
    assert(filled >= length, 'a file has the values that rows name');
    this.#path = path;
    this.#start = offset;
    this.#window = window.subarray(0, filled);
    return window.subarray(0, length);
  }
}

export class ValueBatch {
  readonly #files: ValueFiles;
  #isChanged = false;
  /** Where it began in each. */
  readonly #tails = new Map<Tail, number>();
  #underWay: Promise<void>[] = [];
  /** What is written next, and to where. */
  #piece: Piece | null = null;

  constructor(files: ValueFiles) {
    this.#files = files;
  }

  /** What the row is to hold: the value, or its place in a file, which is on its way there. */
  put(key: Buffer, value: Uint8Array): Uint8Array {
    assert(!isMark(value), 'a value is no place in a file');
    if (value.length < limits.largeValueBytesMin) return value;
    const tail = this.#files.tail();
    const { file } = tail;
    if (this.#piece?.tail !== tail) this.#write();
    this.#piece ??= { tail, offset: file.bytes, parts: [] };
    const head = Buffer.allocUnsafe(HEAD_BYTES + key.length);
    head.writeUInt32LE(key.length, 0);
    head.writeUInt32LE(value.length, 4);
    head.set(key, HEAD_BYTES);
    this.#piece.parts.push(head, value);
    const offset = file.bytes + head.length;
    file.bytes = offset + value.length;
    file.namedBytes += value.length;
    this.#isChanged = true;
    if (file.bytes - this.#piece.offset >= PIECE_BYTES) this.#write();
    return markOf({ path: file.path, offset, length: value.length });
  }

  #write(): void {
    if (this.#piece === null) return;
    const { tail, offset } = this.#piece;
    if (!this.#tails.has(tail)) this.#tails.set(tail, offset);
    const written = writeAll(this.#piece);
    this.#piece = null;
    // Whoever waits for it hears of a failure; it may come before somebody does.
    written.catch(() => {});
    this.#underWay.push(written);
  }

  /** Of a row that holds this, and will not any more. */
  replaced(held: Uint8Array): void {
    if (!isMark(held)) return;
    this.#files.forget(held);
    this.#isChanged = true;
  }

  /** So much is on its way that `written` is to be awaited. */
  get isBusy(): boolean {
    return this.#underWay.length >= PIECES_AT_ONCE;
  }

  async written(): Promise<void> {
    const ended = await Promise.allSettled(this.#underWay.splice(0));
    const failed = ended.find((one) => one.status === 'rejected');
    if (failed === undefined) return;
    await this.#takeBack();
    throw failed.reason;
  }

  /** No row will name what it wrote, and LevelDB does not open on a disk that is full. */
  async #takeBack(): Promise<void> {
    for (const [tail, offset] of this.#tails) {
      const handle = await tail.handle.catch(() => null);
      await handle?.truncate(offset).catch(() => {});
      // Nothing is written after a failure.
      await handle?.close().catch(() => {});
    }
  }

  /** To be awaited before the rows are written. */
  async durable(): Promise<void> {
    this.#write();
    await this.written();
    await this.#files.sync(this.#tails.keys());
  }

  /** To be stored together with the rows; `null`: nothing has changed. */
  get standing(): Uint8Array | null {
    return this.#isChanged ? this.#files.standing : null;
  }

  /** To be called once the rows are durable. */
  async committed(): Promise<void> {
    if (this.#isChanged) await this.#files.removeUnnamed();
  }
}

/**
 * The rows for a new database: large values go to `files`, and are durable when the rows end. One
 * file is synced while the next is filled. However it ends, nothing is under way afterwards.
 */
export async function* withPlaces(
  all: AsyncIterable<PackedRows>,
  files: ValueFiles,
): AsyncGenerator<PackedRows> {
  let batch = files.batch();
  let syncing = Promise.resolve();
  try {
    for await (const given of all) {
      if (!hasLarge(given)) {
        yield given;
        continue;
      }
      const rows = [];
      for (const { key, value } of given) {
        const isLarge = value.length >= limits.largeValueBytesMin;
        // Its bytes are valid only until the next rows come, and are written later.
        const held = batch.put(Buffer.from(key, 'latin1'), isLarge ? Buffer.from(value) : value);
        rows.push({ key, value: held });
        if (isLarge && files.isTailFull) {
          await syncing;
          syncing = batch.durable();
          // Whoever waits for it hears of a failure; it may come before somebody does.
          syncing.catch(() => {});
          batch = files.batch();
        } else if (batch.isBusy) await batch.written();
      }
      yield PackedRows.of({ from: '', to: '' }, rows);
    }
    await syncing;
    await batch.durable();
  } finally {
    await Promise.allSettled([syncing, batch.written()]);
  }
}

function hasLarge(rows: PackedRows): boolean {
  for (let at = 0; at < rows.length; at++) {
    if (rows.valueBytesAt(at) >= limits.largeValueBytesMin) return true;
    if (!mayBeMark(rows.bytes, rows.bounds[2 * at + 1] as number)) continue;
    assert(!isMark(rows.valueAt(at)), 'a value is no place in a file');
  }
  return false;
}

async function writeAll({ tail, offset, parts }: Piece): Promise<void> {
  const handle = await tail.handle;
  let { bytesWritten: at } = await handle.writev(parts, offset);
  if (at === parts.reduce((bytes, part) => bytes + part.length, 0)) return;
  // Where there is little room, the system takes what it can, and then says so.
  const bytes = Buffer.concat(parts);
  while (at < bytes.length) {
    at += (await handle.write(bytes, at, bytes.length - at, offset + at)).bytesWritten;
  }
}

export async function syncFolder(path: string): Promise<void> {
  const folder = await open(path);
  try {
    await folder.sync();
  } finally {
    await folder.close();
  }
}

function isFull({ file }: Tail): boolean {
  return file.bytes >= FILE_BYTES;
}

function pathOf(number: number): string {
  return `${FOLDER}/${number}`;
}

function numberOf(path: string): number {
  return Number(path.slice(FOLDER.length + 1));
}

function namesIn(folder: string): readonly string[] {
  return existsSync(folder) ? readdirSync(folder) : [];
}

/** Behind the mark: the number of the file, the offset and the length. */
const PLACE_BYTES = 14;

function markOf({ path, offset, length }: Place): Buffer {
  const held = Buffer.allocUnsafe(PART.length + PLACE_BYTES);
  held.set(PART);
  let at = held.writeUInt32LE(numberOf(path), PART.length);
  at = held.writeUIntLE(offset, at, 6);
  held.writeUInt32LE(length, at);
  return held;
}

function placeOf(bytes: Uint8Array): Place {
  const held = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  if (held[2] === WHOLE[2]) {
    const name = held.toString('latin1', WHOLE.length);
    return { path: `${FOLDER_OF_WHOLE}/${name}`, offset: 0, length: Number(name.split('-')[1]) };
  }
  const at = PART.length;
  const path = pathOf(held.readUInt32LE(at));
  return { path, offset: held.readUIntLE(at + 4, 6), length: held.readUInt32LE(at + 10) };
}

/** Whether what begins there may name a place. */
export function mayBeMark(bytes: Uint8Array, at: number): boolean {
  return bytes[at] === PART[0];
}

export function isMark(held: Uint8Array): boolean {
  return beginsWith(held, PART) || beginsWith(held, WHOLE);
}

function beginsWith(bytes: Uint8Array, start: Uint8Array): boolean {
  if (bytes.length < start.length) return false;
  for (let i = 0; i < start.length; i++) if (bytes[i] !== start[i]) return false;
  return true;
}
