/**
 * LevelDB 1.20 through classic-level, restricted to the uses that are safe in that version
 * (`docs/decisions/0006-leveldb.md`).
 *
 * Invariant: no LevelDB snapshot is open while a batch is written, not even an iterator's. LevelDB
 * would keep two versions of a key in one level and may then lose the newer one
 * (google/leveldb#320). The owner runs `write`, `entries` and `pin` one at a time.
 *
 * Unsafe defaults, and what is done about them:
 * - Recovery skips damaged log records and then deletes unreferenced files. We validate the files
 *   before opening, turn `createIfMissing` off, and never call `repair`.
 * - Reads and compactions verify no checksums. Our record checksums and digests do that job.
 * - `get`, `getMany`, `has`, `clear` and iterators take snapshots. We use only `getSync`, and
 *   iterate only between writes.
 * - LevelDB does not sync a new log's directory entry. We sync the directory after each batch.
 * - LevelDB appends a MANIFEST record before syncing its files' directory entries. If the last
 *   record's files are missing, we drop it, provided that the previous state's files all exist.
 * - `compactRange` reports no errors. We number every batch, and `pin` checks that none is missing.
 * - A failed second `open` in one process releases the lock. The data directory has a lock of its
 *   own, and `multithreading` is off.
 */

import { existsSync } from 'node:fs';
import { readFile, stat, truncate } from 'node:fs/promises';
import { join } from 'node:path';
import type { ClassicLevel } from 'classic-level';
import { assert } from '../base/assert.ts';
import { limits } from '../base/limits.ts';
import { unsandboxed } from '../base/unsandboxed.ts';
import { systemDisk } from '../platform/disk.ts';
import {
  encodeBatchNumber,
  lastBatchInTables,
  numberOfBatch,
  readNumberedLogs,
  writeLastBatch,
} from './batch-numbers.ts';
import { corrupt, engineError, isMissing } from './errors.ts';
import { hasSpace, syncDirectory } from './files.ts';
import { logPaths, readManifest, verifyTables } from './leveldb-format/directory.ts';
import { parseLog } from './leveldb-format/log.ts';
import { type Run, runsOf } from './leveldb-format/merge.ts';
import { Keys, latin1 } from './record.ts';

type Binding = ClassicLevel<Buffer, Buffer>;
export type LevelBatch = ReturnType<Binding['batch']>;

/** The disk space to allow for one LevelDB compaction. If one fails, LevelDB refuses all writes. */
export const COMPACTION_BYTES_MAX: number = 64 * 1024 * 1024;
/**
 * The number of entries to read from an iterator at a time. It is small because classic-level keeps
 * the last entries read in memory until the iterator is garbage-collected.
 */
const ENTRIES_PER_READ = 128;
const READ_BYTES_MAX = 1024 * 1024;
/** Up to this size, reading the logs for a view is cheaper than flushing the memtable. */
const LOG_READ_BYTES_MAX = 128 * 1024;
/**
 * A key that sorts after every key in LevelDB, so a range that starts at it is empty. `Keys.END`
 * would not do, because a defragmentation writes a deletion marker for that key.
 */
const BEYOND = latin1(`${Keys.END}\0`);

export interface LevelOptions {
  readonly writeBufferBytes?: number;
  /** False for --unsafe-no-fsync: a batch survives a process crash, but not a power loss. */
  readonly syncs: boolean;
}

/**
 * The database at one moment: its table files, which are kept until `release`, and the logged
 * batches that are not in a table yet.
 */
export interface Pinned {
  readonly runs: readonly Run[];
  readonly batches: readonly Buffer[];
  release(): Promise<void>;
}

export class Level {
  readonly path: string;
  readonly #db: Binding;
  readonly #syncs: boolean;
  #lastBatch: number;
  #lastBatchInTables: number;
  #isBusy = false;
  /**
   * Keeps one buffer from the LevelDB binding alive, to preserve the V8 hidden class of such
   * buffers. Otherwise each major garbage collection would discard that class and deoptimize the
   * checksum code.
   */
  #sample: Buffer | undefined;

  private constructor(db: Binding, syncs: boolean, lastBatch: number) {
    this.path = db.location;
    this.#db = db;
    this.#syncs = syncs;
    this.#lastBatch = lastBatch;
    // LevelDB writes its logs to tables when it opens, so the tables now hold every batch.
    this.#lastBatchInTables = lastBatch;
  }

  /** Validates the files and opens LevelDB. `isNew` skips validation, for files just written. */
  static async open(path: string, options: LevelOptions, isNew: boolean): Promise<Level> {
    const lastBatch = isNew ? 0 : await validate(path);
    const db = await bindingFor(path, {
      cacheSize: limits.engineBlockCacheBytes,
      writeBufferSize: options.writeBufferBytes ?? limits.engineWriteBufferBytes,
    });
    return new Level(db, options.syncs, lastBatch);
  }

  get isOpen(): boolean {
    return this.#db.status === 'open';
  }

  /** Reads a record. This takes no LevelDB snapshot, so it is safe during a write. */
  get(key: Buffer): Buffer | undefined {
    const record = this.#db.getSync(key);
    this.#sample ??= record;
    return record;
  }

  /** The current table files by level, with their first and last keys. */
  #tableListing(): string {
    return this.#db.getProperty('leveldb.sstables');
  }

  batch(): LevelBatch {
    return this.#db.batch();
  }

  /** Writes a batch atomically. With `syncs`, the batch is durable when this resolves. */
  async write(batch: LevelBatch): Promise<void> {
    this.#enter();
    try {
      batch.put(latin1(Keys.BATCH), encodeBatchNumber(this.#lastBatch + 1));
      await batch.write({ sync: this.#syncs });
      this.#lastBatch++;
      // LevelDB may have begun a new log, and does not sync the directory when it does.
      await syncDirectory(this.path, this.#syncs);
      writeLastBatch(this.path, this.#lastBatch);
    } finally {
      this.#isBusy = false;
    }
  }

  /** Yields the keys and values with `from <= key < to`, a few at a time. */
  async *entries(from: Buffer, to: Buffer): AsyncGenerator<readonly (readonly [Buffer, Buffer])[]> {
    this.#enter();
    let iterator: ReturnType<typeof iterate> | undefined;
    const iterate = () =>
      this.#db.iterator({ gte: from, lt: to, highWaterMarkBytes: READ_BYTES_MAX });
    try {
      iterator = iterate();
      for (;;) {
        const entries = await iterator.nextv(ENTRIES_PER_READ);
        if (entries.length === 0) return;
        yield entries;
      }
    } finally {
      await iterator?.close();
      this.#isBusy = false;
    }
  }

  async pin(): Promise<Pinned> {
    this.#enter();
    try {
      if (this.#lastBatchInTables === this.#lastBatch) return await this.#pinTables();
      // If LevelDB's logs are long, write the memtable to a table instead of reading them.
      // Compacting an empty range does just that. It reports no errors, so `#pinWithLogs` checks
      // for lost batches.
      if (
        (await this.#logBytes()) > LOG_READ_BYTES_MAX &&
        (await hasSpace(this.path, COMPACTION_BYTES_MAX))
      )
        await this.#db.compactRange(BEYOND, BEYOND);
      return await this.#pinWithLogs();
    } finally {
      this.#isBusy = false;
    }
  }

  async #logBytes(): Promise<number> {
    const sizes = await Promise.all((await logPaths(this.path, 0)).map(sizeOf));
    return sizes.reduce((sum, bytes) => sum + bytes, 0);
  }

  /**
   * Keeps the current table files from being deleted, and reads the newer batches from LevelDB's
   * logs. The logs are short, unless the disk was too full to write the memtable to a table.
   */
  async #pinWithLogs(): Promise<Pinned> {
    // Read the logs first: if LevelDB removes one meanwhile, its batches are in the tables.
    const logged: Buffer[] = [];
    for (const path of await logPaths(this.path, 0)) {
      const file = (await sizeOf(path)) === 0 ? null : await readFile(path).catch(nullIfMissing);
      for (const { bytes } of file === null ? [] : parseLog(file).records) logged.push(bytes);
    }
    const pinned = await this.#pinTables();
    try {
      const inTables = await lastBatchInTables(this.path, pinned.runs);
      const batches = logged.filter((batch) => (numberOfBatch(batch) ?? 0) > inTables);
      if (inTables + batches.length !== this.#lastBatch)
        throw corrupt(this.path, 'a batch is missing');
      this.#lastBatchInTables = inTables;
      return { ...pinned, batches };
    } catch (error) {
      await pinned.release();
      throw error;
    }
  }

  async #pinTables(): Promise<Pinned> {
    for (;;) {
      const listing = this.#tableListing();
      // An iterator keeps its table files until it closes, even after its snapshot is released.
      const snapshot = this.#db.snapshot();
      const iterator = this.#db.iterator({ gte: BEYOND, snapshot });
      // Retry if a compaction on LevelDB's thread has changed the tables since the listing.
      const isSame = listing === this.#tableListing();
      await snapshot.close();
      if (isSame) return { runs: runsOf(listing), batches: [], release: () => iterator.close() };
      await iterator.close();
    }
  }

  #enter(): void {
    assert(!this.#isBusy, 'no LevelDB snapshot is open during a write');
    this.#isBusy = true;
  }

  compact(): Promise<void> {
    return this.#db.compactRange(latin1(Keys.START), latin1(Keys.END));
  }

  async sizeOnDisk(): Promise<number> {
    let bytes = 0;
    for (const name of await systemDisk.list(this.path))
      bytes += await sizeOf(join(this.path, name));
    return bytes;
  }

  close(): Promise<void> {
    return this.#db.close();
  }
}

/** Verifies the files, cuts off a torn MANIFEST record, and returns the last batch's number. */
async function validate(path: string): Promise<number> {
  try {
    const manifest = await readManifest(path);
    await verifyTables(path, manifest.runs);
    const { damage, lastBatch } = await readNumberedLogs(path, manifest);
    if (damage !== null) throw damage;
    if (manifest.torn !== null) {
      // No data depends on the torn record, but LevelDB may reject the MANIFEST because of it.
      await assertUnlocked(path);
      await truncate(manifest.torn.path, manifest.torn.bytes);
    }
    return lastBatch;
  } catch (error) {
    // If the database is locked, report that instead: files that are in use can look corrupt.
    await assertUnlocked(path);
    throw error;
  }
}

/**
 * Rejects if a LevelDB instance has the directory open. The check changes no data, only LevelDB's
 * diagnostic file `LOG`.
 */
export async function assertUnlocked(path: string): Promise<void> {
  if (!existsSync(join(path, 'LOCK'))) return;
  // With `errorIfExists` on and `createIfMissing` off, opening always fails. But LevelDB takes its
  // lock first, so the error shows whether the directory is locked.
  await bindingFor(path, { errorIfExists: true }).catch((cause: unknown) => {
    const error = engineError(path, cause, 'unreadable');
    if (error.kind === 'locked') throw error;
  });
}

async function bindingFor(path: string, options: object): Promise<Binding> {
  // Load the binding lazily. In-memory members do not use it, and it would dominate their startup.
  const { ClassicLevel } =
    unsandboxed<typeof import('classic-level')>('classic-level') ?? (await import('classic-level'));
  const encodings = { keyEncoding: 'buffer', valueEncoding: 'buffer' };
  const db: Binding = new ClassicLevel(path, { ...encodings, createIfMissing: false, ...options });
  await db.open();
  return db;
}

async function sizeOf(path: string): Promise<number> {
  return (await stat(path).catch(nullIfMissing))?.size ?? 0;
}

/** Tolerates a missing file, because LevelDB's own thread may remove one at any time. */
function nullIfMissing(error: unknown): null {
  if (isMissing(error)) return null;
  throw error;
}
