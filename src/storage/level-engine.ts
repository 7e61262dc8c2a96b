/**
 * The durable engine: LevelDB through classic-level, which only this file imports.
 *
 * LevelDB skips a damaged block when it recovers its log, so a batch that was not synced may leave
 * a hole. Safety: every batch is synced before `write` resolves, and there is one at a time. Who
 * opens it without syncs gives that up.
 *
 * All rows may be replaced at once. The others are a database of their own, in a folder with a
 * number inside that of the engine, made in one go (`level-writer.ts`). Once there is a mark in it
 * they are the engine's.
 * Invariant: the rows are those in the marked folder with the highest number, or in the engine's
 * own folder where there is none. Everything else is removed at the next start, and before that
 * once nobody reads it.
 *
 * Invariant: no LevelDB snapshot is open while a batch is written, not even an iterator's. LevelDB
 * 1.20 would keep two versions of a row in one level and may then lose the newer one
 * (google/leveldb#320). Scans take turns with batches, and views read pinned table files.
 *
 * Large values have files of their own (`value-files.ts`). Whoever wants all rows is given them
 * from LevelDB's tables (`level-tables.ts`). It knows nothing of what rows mean.
 */

import { randomBytes } from 'node:crypto';
import { existsSync } from 'node:fs';
import { mkdir, readdir, rm, stat, statfs, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { ClassicLevel } from 'classic-level';
import { assert } from '../base/assert.ts';
import { writeLatin1 } from '../base/bytes.ts';
import { Code, EtcdError, errors } from '../base/errors.ts';
import { Exclusive } from '../base/exclusive.ts';
import { limits } from '../base/limits.ts';
import { commonPrefix, PackedRows } from '../base/packed-rows.ts';
import type {
  DurableRows,
  Engine,
  EngineSnapshot,
  Replacement,
  Row,
  RowRange,
  RowWrite,
} from '../base/ports.ts';
import type { RowKey } from '../base/types.ts';
import { systemClock } from '../platform/clock.ts';
import { engineError } from './errors.ts';
import { newestEntries, runsOf } from './level-tables.ts';
import { makeDatabase } from './level-writer.ts';
import {
  isMark,
  mayBeMark,
  syncFolder,
  type ValueBatch,
  type ValueFile,
  ValueFiles,
  type ValueReader,
  withPlaces,
} from './value-files.ts';

type Level = ClassicLevel<Buffer, Uint8Array>;
type LevelBatch = ReturnType<Level['batch']>;

interface LevelEngineOptions {
  readonly writeBufferBytes?: number;
  /** False for --unsafe-no-fsync: a batch outlives the process then, but not the machine. */
  readonly syncs?: boolean;
  readonly onClosed?: () => Promise<void>;
}

export class LevelEngine implements Engine {
  readonly #path: string;
  readonly #options: LevelEngineOptions;
  #rows: LevelRows;
  /** Of the folder with these rows, and of the last one that was begun. */
  #number: number;
  #lastNumber: number;
  #isReplacing = false;
  /** All databases that are open: also one that is being filled, and those that are still read. */
  readonly #open: Set<LevelRows>;
  /** What was replaced is removed. */
  #removing: Promise<void> = Promise.resolve();
  #failure: Error | null = null;

  private constructor(path: string, options: LevelEngineOptions, rows: LevelRows, number: number) {
    this.#path = path;
    this.#options = options;
    this.#rows = rows;
    this.#number = number;
    this.#lastNumber = number;
    this.#open = new Set([rows]);
  }

  /** Creates the folder when it is missing. Throws `EngineError`. */
  static async open(path: string, options: LevelEngineOptions = {}): Promise<LevelEngine> {
    try {
      const number = await currentNumber(path);
      // A marked folder had its database before the mark.
      const rows = await LevelRows.open(folderOf(path, number), options, number === OWN);
      try {
        // Whoever had the lock may have replaced all rows in between, and gone on with others.
        if ((await currentNumber(path)) !== number) throw lockedError();
        for (const other of await numbersIn(path)) if (other !== number) await remove(path, other);
        if (number !== OWN) await remove(path, OWN);
      } catch (error) {
        await rows.close();
        throw error;
      }
      return new LevelEngine(path, options, rows, number);
    } catch (error) {
      throw engineError(path, error, 'unreadable');
    }
  }

  get(key: RowKey): Uint8Array | null {
    return this.#rows.get(key);
  }

  async write(batch: Iterable<RowWrite>): Promise<void> {
    if (this.#failure !== null) throw this.#failure;
    await this.#rows.write(batch);
  }

  scan(range: RowRange): Promise<readonly Row[]> {
    return this.#rows.scan(range);
  }

  snapshot(): EngineSnapshot {
    return this.#rows.snapshot();
  }

  async beginReplacement(rows: AsyncIterable<PackedRows> = noRows()): Promise<Replacement> {
    assert(!this.#isReplacing, 'one replacement at a time');
    this.#isReplacing = true;
    const number = ++this.#lastNumber;
    let next: LevelRows;
    try {
      next = await this.#make(folderOf(this.#path, number), rows);
      this.#open.add(next);
    } catch (error) {
      await remove(this.#path, number);
      this.#isReplacing = false;
      throw error;
    }
    const end = (): void => {
      assert(this.#isReplacing && this.#lastNumber === number, 'a replacement ends once');
      assert(!next.isWriting, 'no batch is under way when a replacement ends');
      this.#isReplacing = false;
    };
    return {
      get: (key) => next.get(key),
      write: (batch) => next.write(batch),
      scan: (range) => next.scan(range),
      snapshot: () => next.snapshot(),
      commit: async (switched) => {
        end();
        await this.#switchTo(next, switched);
      },
      discard: async () => {
        end();
        await next.close();
        this.#open.delete(next);
        await remove(this.#path, number);
      },
    };
  }

  async #make(folder: string, rows: AsyncIterable<PackedRows>): Promise<LevelRows> {
    await mkdir(folder, { mode: FOLDER_MODE });
    const { syncs = true } = this.#options;
    const values = new ValueFiles(folder, syncs);
    try {
      await makeDatabase(folder, storedRows(rows, values), syncs);
    } finally {
      await values.close();
    }
    return LevelRows.open(folder, this.#options);
  }

  /**
   * LevelDB merges each level into the next but never rewrites the deepest one, so rows written and
   * deleted within one write buffer keep their space. In a small store that is most of it: there,
   * two deletions that span all rows make everything overlap, and a second pass rewrites it. In a
   * large store the second pass would be one long merge that holds up writes, for little gain.
   */
  async compact(): Promise<void> {
    await this.#removing;
    await this.#rows.compact();
  }

  sizeOnDisk(): Promise<number> {
    return this.#rows.sizeOnDisk();
  }

  async close(): Promise<void> {
    await Promise.all([...this.#open].map((rows) => rows.close()));
    await this.#removing;
    await this.#options.onClosed?.();
  }

  async #switchTo(next: LevelRows, switched: () => void): Promise<void> {
    const former = this.#rows;
    const formerNumber = this.#number;
    assert(!former.isWriting, 'no batch is under way at the switch');
    const sync = this.#options.syncs === false ? async () => undefined : syncFolder;
    try {
      // The names of all files are there before that of the mark.
      await sync(next.path);
      await sync(this.#path);
      await writeFile(join(next.path, MARK), '', { flag: 'wx', mode: FILE_MODE });
      await sync(next.path);
    } catch (error) {
      throw engineError(next.path, error, 'failed');
    }
    assert(!former.isWriting, 'no batch is under way at the switch');
    this.#rows = next;
    this.#number = this.#lastNumber;
    switched();
    former.retire(() => {
      this.#removing = this.#removing
        .then(async () => {
          await former.close();
          this.#open.delete(former);
          await remove(this.#path, formerNumber);
        })
        .catch((error: unknown) => {
          this.#failure ??= engineError(former.path, error, 'failed');
        });
    });
  }
}

/** The rows of one database. */
class LevelRows implements DurableRows {
  readonly #db: Level;
  readonly path: string;
  readonly #values: ValueFiles;
  readonly #prefix: string;
  readonly #syncs: boolean;
  #writing = false;
  #snapshots = 0;
  #isMemtableEmpty = false;
  /** Batches of callers, and those that move large values. */
  readonly #exclusive = new Exclusive();
  #failure: { readonly cause: unknown } | null = null;
  /** Scans, views and whatever else needs them open. */
  #readers = 0;
  /** Others have taken their place. */
  #isRetired = false;
  #onIdle: () => void = () => {};

  private constructor(db: Level, path: string, values: ValueFiles, prefix: Buffer, syncs: boolean) {
    this.#db = db;
    this.path = path;
    this.#values = values;
    this.#prefix = prefix.toString('latin1');
    this.#syncs = syncs;
  }

  /** Throws what LevelDB and the file system do. */
  static async open(
    path: string,
    options: LevelEngineOptions,
    createIfMissing = false,
  ): Promise<LevelRows> {
    // Members in memory do without it, and loading it takes longer than their start.
    const { ClassicLevel } = await import('classic-level');
    const db: Level = new ClassicLevel<Buffer, Uint8Array>(path, {
      keyEncoding: 'buffer',
      valueEncoding: 'view',
      cacheSize: limits.engineBlockCacheBytes,
      writeBufferSize: options.writeBufferBytes ?? limits.engineWriteBufferBytes,
      createIfMissing,
    });
    await db.open();
    try {
      const prefix = await prefixIn(db);
      if (db.getSync(BATCH) === undefined) await db.put(BATCH, newBatch());
      const syncs = options.syncs ?? true;
      const standing = db.getSync(VALUES);
      const values = await ValueFiles.open(path, syncs, standing, (key) => db.getSync(key));
      return new LevelRows(db, path, values, prefix, syncs);
    } catch (error) {
      await db.close();
      throw error;
    }
  }

  get isWriting(): boolean {
    return this.#writing;
  }

  get(key: RowKey): Uint8Array | null {
    if (this.#isRetired) return null;
    try {
      const held = this.#db.getSync(this.#stored(key));
      if (held === undefined) return null;
      const value = this.#values.valueOf(held);
      // A small value from the addon costs 500 bytes while it is kept, its copy in Node's pool 150.
      return value.length <= POOLED_BYTES_MAX ? Buffer.from(value) : value;
    } catch (error) {
      throw this.#unread(error);
    }
  }

  async write(batch: Iterable<RowWrite>): Promise<void> {
    assert(!this.#writing, 'one batch at a time');
    this.#writing = true;
    try {
      await this.#inTurn(() => this.#write(batch));
    } catch (error) {
      throw engineError(this.path, error, 'failed');
    } finally {
      this.#writing = false;
    }
  }

  /** After a failure nobody knows which values are named, and none may be removed. */
  #inTurn(change: () => Promise<void>): Promise<void> {
    return this.#exclusive.run(async () => {
      if (this.#failure !== null) throw this.#failure.cause;
      try {
        await change();
      } catch (cause) {
        this.#failure = { cause };
        throw cause;
      }
    });
  }

  async #write(batch: Iterable<RowWrite>): Promise<void> {
    // A chained batch costs 0.5 µs per row, an array of operations 7 µs.
    const chain = this.#db.batch();
    const values = this.#values.batch();
    /** What rows hold that may have held something else, since one may come again. */
    const written = new Map<RowKey, Uint8Array>();
    /** Counted in rows. */
    let work = 0;
    let sliceEnd = ROWS_PER_SLICE;
    for (const { key, value, hadLarge = true } of batch) {
      if (++work >= sliceEnd) {
        await nextTurn();
        // In a busy member turns are long: a large batch would end after as many rows again.
        sliceEnd = work + Math.min(ROWS_PER_SLICE_MAX, Math.max(ROWS_PER_SLICE, work >>> 2));
      }
      if (values.isBusy) await values.written();
      const stored = this.#stored(key);
      const held = value === null ? null : values.put(stored, value);
      if (held === null) chain.del(stored);
      else chain.put(stored, held);
      if (!hadLarge) continue;
      const former = written.get(key) ?? this.#db.getSync(stored) ?? NOTHING;
      // To look takes as long as ten rows, and longer where the value itself lies in LevelDB.
      work += 10 + (former.length >>> 9);
      values.replaced(former);
      written.set(key, held ?? NOTHING);
    }
    await this.#commit(chain, values);
    const [sparse] = this.#values.sparse(SPARSE_PART);
    if (sparse === undefined) return;
    // There is time for it until there is more room.
    const needed = sparse.namedBytes + SPARE_BYTES;
    if (await hasRoom(this.path, needed)) await this.#moveFrom(sparse);
  }

  async #commit(chain: LevelBatch, values: ValueBatch): Promise<void> {
    await values.durable();
    const { standing } = values;
    if (standing !== null) chain.put(VALUES, standing);
    chain.put(BATCH, newBatch());
    assert(this.#snapshots === 0, 'no LevelDB snapshot is open during a write');
    this.#isMemtableEmpty = false;
    await chain.write({ sync: this.#syncs });
    await values.committed();
  }

  /** Gives back the space of values that no row names, by moving the others. */
  async #moveFrom(file: ValueFile): Promise<void> {
    // It may have happened meanwhile.
    if (file.namedBytes === 0) return;
    const chain = this.#db.batch();
    const values = this.#values.batch();
    let seen = 0;
    for await (const { key, value, held } of this.#values.storedIn(file)) {
      if (++seen % VALUES_PER_SLICE === 0) await nextTurn();
      if (!held.equals(this.#db.getSync(key) ?? NOTHING)) continue;
      if (values.isBusy) await values.written();
      values.replaced(held);
      chain.put(key, values.put(key, value));
    }
    await this.#commit(chain, values);
  }

  async compact(): Promise<void> {
    const endReading = this.#reader();
    try {
      await this.#inTurn(() => this.#values.endTail());
      const sparse = this.#values.sparse(WASTE_PART);
      await this.#assureRoom(0);
      for (const file of sparse) {
        // Views that are open keep the files from which values were moved.
        await this.#assureRoom(file.namedBytes + SPARE_BYTES);
        await this.#inTurn(() => this.#moveFrom(file));
      }
      await this.#db.compactRange(FIRST, LAST);
      if ((await this.#tableBytes()) > REWRITE_BYTES_MAX) return;
      await this.#inTurn(() =>
        this.#commit(this.#db.batch().del(FIRST).del(LAST), this.#values.batch()),
      );
      await this.#db.compactRange(FIRST, LAST);
    } catch (error) {
      if (error instanceof EtcdError) throw error;
      throw engineError(this.path, error, 'failed');
    } finally {
      endReading();
    }
  }

  /** LevelDB does not survive a merge that finds no room: nothing can be written after it. */
  async #assureRoom(bytes: number): Promise<void> {
    const needed = Math.max(bytes, Math.min(await this.#tableBytes(), MERGE_BYTES_MAX));
    if (await hasRoom(this.path, needed)) return;
    const text = `${this.path}: no space left on device: ${needed} bytes are needed for a while`;
    throw new EtcdError(Code.UNKNOWN, text);
  }

  async sizeOnDisk(): Promise<number> {
    const endReading = this.#reader();
    try {
      return (await this.#tableBytes()) + this.#values.bytes;
    } finally {
      endReading();
    }
  }

  async #tableBytes(): Promise<number> {
    let bytes = 0;
    for (const name of await readdir(this.path)) {
      const file = await stat(join(this.path, name)).catch((error: NodeJS.ErrnoException) => {
        // LevelDB removes files on its own thread.
        if (error.code === 'ENOENT') return null;
        throw error;
      });
      bytes += file?.size ?? 0;
    }
    return bytes;
  }

  async close(): Promise<void> {
    this.#onIdle = () => {};
    await this.#db.close();
    await this.#values.close();
  }

  /**
   * Others have taken their place: who still asks finds none, except in views that are open. Once
   * there is none of these `onIdle` is called.
   */
  retire(onIdle: () => void): void {
    this.#isRetired = true;
    this.#onIdle = onIdle;
    if (this.#readers === 0) this.#onIdle();
  }

  /** Keeps them until the returned function is called. */
  #reader(): () => void {
    this.#readers++;
    return () => {
      if (--this.#readers === 0) this.#onIdle();
    };
  }

  async scan(range: RowRange): Promise<readonly Row[]> {
    if (range.limit <= 0 || this.#isRetired) return [];
    const endReading = this.#reader();
    return this.#exclusive.run(() => this.#scan(range)).finally(endReading);
  }

  async #scan(range: RowRange): Promise<readonly Row[]> {
    if (this.#db.status !== 'open') throw errors.stopped;
    this.#snapshots++;
    const iterator = this.#db.iterator({
      gte: this.#stored(range.from),
      lt: this.#stored(range.to),
      limit: Number.isFinite(range.limit) ? range.limit : -1,
      highWaterMarkBytes: Math.min(SCAN_READ_AHEAD_BYTES, range.bytesMax ?? SCAN_READ_AHEAD_BYTES),
    });
    const values = this.#values.reader();
    const { bytesMax = Number.POSITIVE_INFINITY } = range;
    const rows: Row[] = [];
    let bytes = 0;
    try {
      while (bytes < bytesMax) {
        const entries = await iterator.nextv(ROWS_PER_READ);
        if (entries.length === 0) break;
        for (const [key, held] of entries) {
          const value = values.valueOf(held);
          const row = rowOf(key, value === held ? held : Buffer.from(await value));
          rows.push(row);
          bytes += key.length + row.value.length;
          if (bytes >= bytesMax) break;
        }
      }
      return rows;
    } catch (error) {
      throw this.#unread(error);
    } finally {
      await iterator.close();
      this.#snapshots--;
    }
  }

  snapshot(): EngineSnapshot {
    if (this.#isRetired) return NO_VIEW;
    const endReading = this.#reader();
    let release = (): void => {};
    const released = new Promise<void>((resolve) => {
      release = resolve;
    });
    const pinned = this.#exclusive.run(() => this.#pin());
    // Without room for a table the view reads LevelDB itself, and batches wait for it.
    this.#exclusive
      .run(async () => ((await pinned) === null ? released : undefined))
      .catch(() => {});
    return {
      scan: async (range) => {
        const found: Row[] = [];
        let bytes = 0;
        for await (const rows of this.#walk(range, pinned)) {
          for (const row of rows) {
            if (found.length >= range.limit) return found;
            found.push(row);
            bytes += row.key.length + row.value.length;
            if (bytes >= (range.bytesMax ?? Number.POSITIVE_INFINITY)) return found;
          }
        }
        return found;
      },
      walk: (range) => this.#walk(range, pinned),
      close: async () => {
        release();
        await (await pinned.catch(() => null))?.close();
        endReading();
      },
    };
  }

  /** `null` if the disk has no room for a table of what LevelDB holds in memory. */
  async #pin(): Promise<PinnedTables | null> {
    if (!this.#isMemtableEmpty) {
      if (!(await hasRoom(this.path, MERGE_BYTES_MAX))) return null;
      await this.#db.compactRange(BEYOND, BEYOND);
      this.#isMemtableEmpty = true;
    }
    for (;;) {
      const listing = this.#db.getProperty('leveldb.sstables');
      // An iterator keeps its table files even after its snapshot is released.
      const snapshot = this.#db.snapshot();
      const pin = this.#db.iterator({ gte: BEYOND, snapshot });
      await snapshot.close();
      if (listing === this.#db.getProperty('leveldb.sstables')) {
        const endView = this.#values.view();
        return { runs: runsOf(listing), close: () => pin.close().then(endView) };
      }
      await pin.close();
    }
  }

  async *#walk(
    range: Pick<RowRange, 'from' | 'to'>,
    pinned: Promise<PinnedTables | null>,
  ): AsyncGenerator<PackedRows> {
    const prefix = commonPrefix(range);
    try {
      const tables = await pinned;
      if (tables === null) return yield* this.#pages(range);
      const stored = {
        from: this.#stored(range.from),
        to: this.#stored(range.to),
        prefixBytes: PREFIX_BYTES + prefix.length,
        sequenceMax: Number.POSITIVE_INFINITY,
      };
      const values = this.#values.reader();
      for await (const entries of newestEntries(this.path, tables.runs, stored)) {
        if (this.#db.status !== 'open') throw errors.stopped;
        const { memory, bounds, length } = entries.withoutDeletions();
        const rows = new PackedRows(prefix, memory.bytes, bounds.subarray(0, 2 * length + 1));
        yield* this.#withValues(range, rows, values);
      }
    } catch (error) {
      throw this.#unread(error);
    }
  }

  /** The same rows, with the values that lie in files in their places. */
  async *#withValues(
    range: Pick<RowRange, 'from' | 'to'>,
    rows: PackedRows,
    values: ValueReader,
  ): AsyncGenerator<PackedRows> {
    let done = 0;
    let large: Row[] = [];
    let bytes = 0;
    for (let at = 0; at < rows.length; at++) {
      const held = mayBeMark(rows.bytes, rows.bounds[2 * at + 1] as number) && rows.valueAt(at);
      const value = held && isMark(held) ? values.valueOf(held) : null;
      // It may fail while others are handed on, and nobody waits for it yet.
      if (value instanceof Promise) value.catch(() => {});
      if (large.length > 0 && (value === null || bytes >= BYTES_PER_STEP)) {
        yield PackedRows.of(range, large);
        large = [];
        bytes = 0;
      }
      if (value === null) continue;
      if (at > done) yield rows.part(done, at);
      const row = { key: rows.keyAt(at), value: value instanceof Promise ? await value : value };
      large.push(row);
      bytes += row.value.length;
      done = at + 1;
    }
    if (large.length > 0) yield PackedRows.of(range, large);
    if (done < rows.length) yield rows.part(done, rows.length);
  }

  async *#pages(range: Pick<RowRange, 'from' | 'to'>): AsyncGenerator<PackedRows> {
    for (let { from } = range; ; ) {
      const rows = await this.#scan({ from, to: range.to, limit: ROWS_PER_READ });
      const last = rows.at(-1);
      if (last === undefined) return;
      yield PackedRows.of(range, rows);
      from = `${last.key}\x00` as RowKey;
    }
  }

  /** Long reads of clients and other members may still be under way when the member closes. */
  #unread(cause: unknown): Error {
    return this.#db.status === 'open' ? engineError(this.path, cause, 'failed') : errors.stopped;
  }

  #stored(key: RowKey): Buffer {
    const stored = Buffer.allocUnsafe(this.#prefix.length + key.length);
    writeLatin1(stored, writeLatin1(stored, 0, this.#prefix), key);
    return stored;
  }
}

function rowOf(key: Buffer, value: Uint8Array): Row {
  return { key: key.toString('latin1', PREFIX_BYTES) as RowKey, value };
}

interface PinnedTables {
  readonly runs: ReturnType<typeof runsOf>;
  close(): Promise<void>;
}

/** Of rows that others have taken the place of. */
const NO_VIEW: EngineSnapshot = {
  scan: async () => [],
  walk: noRows,
  close: async () => undefined,
};

async function* noRows(): AsyncGenerator<PackedRows> {}

/**
 * What all keys begin with. It once told the rows of several states in one database apart, and a
 * folder of that time may still have others, which go.
 */
async function prefixIn(db: Level): Promise<Buffer> {
  const pointer = db.getSync(POINTER);
  if (pointer !== undefined) {
    const prefix = Buffer.from(pointer);
    const next = Buffer.alloc(PREFIX_BYTES);
    next.writeUInt32BE(prefix.readUInt32BE(0) + 1);
    await db.clear({ lt: prefix });
    await db.clear({ gte: next, lt: POINTER });
    return prefix;
  }
  const [key] = await db.keys({ limit: 1 }).all();
  if (key !== undefined) throw new Error('its rows have the layout of an earlier version');
  await db.put(POINTER, FIRST_PREFIX, { sync: true });
  return FIRST_PREFIX;
}

/** As a new database has them. */
async function* storedRows(
  rows: AsyncIterable<PackedRows>,
  values: ValueFiles,
): AsyncGenerator<PackedRows> {
  yield* withPlaces(withPrefix(rows), values);
  yield PackedRows.of({ from: '', to: '' }, [
    { key: POINTER.toString('latin1'), value: FIRST_PREFIX },
    { key: VALUES.toString('latin1'), value: values.standing },
    { key: BATCH.toString('latin1'), value: newBatch() },
  ]);
}

async function* withPrefix(rows: AsyncIterable<PackedRows>): AsyncGenerator<PackedRows> {
  const start = FIRST_PREFIX.toString('latin1');
  for await (const { prefix, bytes, bounds } of rows) {
    yield new PackedRows(start + prefix, bytes, bounds);
  }
}

// The folders of databases inside that of the engine.

/** The number of the engine's own folder. */
const OWN = 0;
/** A file that makes the rows of a folder those of the engine. */
const MARK = 'current';

function folderOf(path: string, number: number): string {
  return number === OWN ? path : join(path, String(number));
}

function isNumber(name: string): boolean {
  return /^\d+$/.test(name);
}

async function numbersIn(path: string): Promise<readonly number[]> {
  const names = await readdir(path).catch((error: NodeJS.ErrnoException) => {
    if (error.code === 'ENOENT') return [];
    throw error;
  });
  return names.filter(isNumber).map(Number);
}

async function currentNumber(path: string): Promise<number> {
  const marked = (await numbersIn(path)).filter((number) =>
    existsSync(join(folderOf(path, number), MARK)),
  );
  return Math.max(OWN, ...marked);
}

/** Of the engine's own folder, all that is not a folder of others. */
async function remove(path: string, number: number): Promise<void> {
  const names = number === OWN ? await readdir(path) : [String(number)];
  for (const name of names) {
    if (number === OWN && isNumber(name)) continue;
    await rm(join(path, name), { recursive: true, force: true });
  }
}

function lockedError(): Error {
  return Object.assign(new Error('its rows were just replaced'), { code: 'LEVEL_LOCKED' });
}

/** Whether a folder with these names in it is that of an engine. */
export function hasDatabase(names: readonly string[]): boolean {
  return names.some((name) => name === 'CURRENT' || isNumber(name));
}

const POOLED_BYTES_MAX = 1024;
/** Rows added to a batch before the loop gets a turn: about 1 ms. */
const ROWS_PER_SLICE = 2048;
const ROWS_PER_SLICE_MAX = 4 * ROWS_PER_SLICE;
/** Room that is left for others when values are moved. */
const SPARE_BYTES = 4 * 1024 * 1024;
/** Large values looked at before the loop gets a turn. */
const VALUES_PER_SLICE = 256;
/** Part of a file of large values that is named no more, before the others in it are moved. */
const SPARSE_PART = 0.5;
/** The same when all space is to be given back. */
const WASTE_PART = 0.1;
/**
 * Rows that one trip to the thread pool brings back. The addon keeps a copy of the last ones until
 * the closed iterator is collected, which is rare: with 1000 a scan over 1 M rows grew the process
 * by 210 MB, with 128 by 27 MB, for about a tenth more time.
 */
const ROWS_PER_READ = 128;
/** Of large values that are handed on together. */
const BYTES_PER_STEP = 128 * 1024;
/** Bytes that one trip to the thread pool may bring back. */
const SCAN_READ_AHEAD_BYTES = 1024 * 1024;
/** What LevelDB reads and writes in one merge, at most: twelve young files, or a few old ones. */
const MERGE_BYTES_MAX = 64 * 1024 * 1024;
/** Limit: size of a store that compaction rewrites as a whole. */
const REWRITE_BYTES_MAX = 64 * 1024 * 1024;
const PREFIX_BYTES = 4;
const FIRST_PREFIX = Buffer.from([0, 0, 0, 1]);
const FILE_MODE = 0o600;
const FOLDER_MODE = 0o700;
/** Above all rows: what their keys begin with. */
const POINTER = Buffer.from('\xffgeneration', 'latin1');
/** Above the pointer: how much of each file of large values is named. */
const VALUES = Buffer.from('\xffvalues', 'latin1');
/** Above both: what the last batch ended with. */
const BATCH = Buffer.from('\xffwritten', 'latin1');
const NOTHING = Buffer.alloc(0);
/** Below and above every key. */
const FIRST = Buffer.from([0x00]);
const LAST = Buffer.from([0xff, 0xff]);
/** Even above that. */
const BEYOND = Buffer.from([0xff, 0xff, 0xff]);

/** Like no other, also of an earlier life. */
function newBatch(): Buffer {
  return randomBytes(8);
}

/** LevelDB does not survive a table that finds none. */
async function hasRoom(path: string, bytes: number): Promise<boolean> {
  const { blocks, bavail, bsize } = await statfs(path);
  // Some file systems do not say how large they are.
  return blocks === 0 || bavail * bsize >= bytes;
}

function nextTurn(): Promise<void> {
  return new Promise((resolve) => systemClock.defer(resolve));
}
