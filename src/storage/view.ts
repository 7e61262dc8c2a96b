/**
 * The rows of a database at one moment, read from pinned files while writes continue.
 *
 * A record is verified before it is handed out. A missing or surplus one makes the read fail before
 * it ends, so a hash, a backup or a snapshot for a peer is never completed from wrong rows.
 */

import { bisect } from '../base/bisect.ts';
import { reusing } from '../base/copy-pool.ts';
import { crc32c } from '../base/crc32c.ts';
import { commonPrefix, PackedRows } from '../base/packed-rows.ts';
import type { Row, RowRange, WalkRange } from '../base/ports.ts';
import type { RowKey } from '../base/types.ts';
import { type Digest, DigestCheck, Digests, type KeyRange } from './digests.ts';
import { EngineError, isCorrupt } from './errors.ts';
import type { Level, Pinned } from './level.ts';
import type { Entries } from './leveldb-format/entries.ts';
import { loggedEntries } from './leveldb-format/log.ts';
import { newestEntries, type Run } from './leveldb-format/merge.ts';
import { verifyTable } from './leveldb-format/tables.ts';
import type { Metadata } from './metadata.ts';
import {
  isDisposable,
  POINTER_BYTES,
  type Pointer,
  pointerOf,
  storedKey,
  TRAILER_BYTES,
  verifyRecord,
} from './record.ts';
import { SequentialReader } from './value-reader.ts';

export const ALL_ROWS: KeyRange = { from: '', to: '\xff\xff\xff' };
/** Target size of the large values that are read per step. */
const BYTES_PER_STEP = 128 * 1024;

/** Throttles a scan: it is awaited after each step with the bytes read, and rejects to abort. */
export type Pace = (bytes: number) => Promise<void>;

/** A row whose record is intact, and whose large value is not. */
export interface LostValue {
  readonly key: RowKey;
  readonly pointer: Pointer;
}

export type OnLost = (value: LostValue) => void;

/**
 * Thrown when a view reads a damaged large value. The database may have deleted or moved the value
 * since the view was opened.
 */
export class LostValueError extends EngineError {
  readonly lost: LostValue;

  constructor(path: string, cause: unknown, lost: LostValue) {
    super('corrupt', path, cause);
    this.lost = lost;
  }
}

/** Verified rows. `pointers` maps the position of each row with a large value to its pointer. */
interface Chunk {
  readonly rows: PackedRows;
  readonly pointers: ReadonlyMap<number, Pointer>;
}

/** What another process needs to read a view, for as long as the view is open. */
export interface ViewFiles {
  readonly path: string;
  readonly runs: readonly Run[];
  readonly batches: readonly Uint8Array[];
  readonly digests: readonly Digest[];
}

export class View {
  readonly #path: string;
  readonly #pinned: Pinned;
  readonly #digests: Digests;

  private constructor(path: string, pinned: Pinned, digests: Digests) {
    this.#path = path;
    this.#pinned = pinned;
    this.#digests = digests;
  }

  /** Opens a view of the current rows. No batch may be written until this resolves. */
  static async open(level: Level, { digests, values }: Metadata): Promise<View> {
    const pinned = await level.pin();
    const releaseValues = values.pin();
    const release = (): Promise<void> => pinned.release().then(releaseValues);
    return new View(level.path, { ...pinned, release }, digests.copy());
  }

  /**
   * Recreates a view from the result of its `files()`, as in another process. The original view
   * must stay open, because only the original keeps the files from being deleted.
   */
  static of({ path, runs, batches, digests }: ViewFiles): View {
    const buffers = batches.map((one) => Buffer.from(one.buffer, one.byteOffset, one.length));
    const pinned = { runs, batches: buffers, release: async (): Promise<void> => {} };
    return new View(path, pinned, new Digests([...digests]));
  }

  files(): ViewFiles {
    const { runs, batches } = this.#pinned;
    return { path: this.#path, runs, batches, digests: this.#digests.list };
  }

  async *walk(
    range: KeyRange & Pick<WalkRange, 'outlines' | 'isTransient'>,
  ): AsyncGenerator<PackedRows> {
    if (range.from >= range.to) return;
    // A new buffer for every read would keep the garbage collector busy.
    const reader = new SequentialReader(this.#path, reusing());
    const allocate = range.isTransient === true ? reusing() : undefined;
    for await (const { rows, pointers } of this.#chunks(range)) {
      let done = bisect(0, rows.length, (at) => rows.keyAt(at) >= range.from);
      const end = bisect(done, rows.length, (at) => rows.keyAt(at) >= range.to);
      let large: Row[] = [];
      let bytes = 0;
      for (const [at, pointer] of pointers) {
        if (at < done || at >= end) continue;
        const outline = rows.valueAt(at).subarray(0, -POINTER_BYTES);
        const isEnough = range.outlines === true && outline.length > 0;
        // Safety: the values in `large` are copied before the reader overwrites its buffer.
        const mustRead = !isEnough && !reader.has(pointer);
        if (large.length > 0 && (at > done || mustRead || bytes >= BYTES_PER_STEP)) {
          yield PackedRows.of(range, large, allocate);
          large = [];
          bytes = 0;
        }
        if (at > done) yield rows.part(done, at);
        const key = rows.keyAt(at);
        const value = isEnough ? outline : await readValue(reader, key, pointer);
        large.push({ key, value });
        bytes += value.length;
        done = at + 1;
      }
      if (large.length > 0) yield PackedRows.of(range, large, allocate);
      if (done < end) yield rows.part(done, end);
    }
  }

  async scan(range: RowRange): Promise<readonly Row[]> {
    const { limit, bytesMax = Number.POSITIVE_INFINITY } = range;
    const found: Row[] = [];
    let bytes = 0;
    if (limit <= 0) return found;
    for await (const rows of this.walk(range)) {
      for (const row of rows) {
        found.push(row);
        bytes += row.key.length + row.value.length;
        if (found.length < limit && bytes < bytesMax) continue;
        // A walk detects missing rows only at the end of each digest's key range, which this early
        // return may not reach. So read the returned range again, to complete that check.
        for await (const _ of this.#chunks({ from: range.from, to: `${row.key}\0` }));
        return found;
      }
    }
    return found;
  }

  /**
   * Verifies blocks, records, digests and large values, except values of the index checkpoint. A
   * damaged large value is passed to `onLost`, and fails the check only if that throws.
   */
  async verify(pace: Pace, onLost: (error: LostValueError) => void): Promise<void> {
    for (const table of this.#pinned.runs.flat()) await verifyTable(this.#path, table, pace);
    const reader = new SequentialReader(this.#path);
    for await (const { rows, pointers } of this.#chunks(ALL_ROWS)) {
      let bytes = rows.end - rows.start;
      for (const [at, pointer] of pointers) {
        const key = rows.keyAt(at);
        if (isDisposable(key)) continue;
        await readValue(reader, key, pointer).catch((error: unknown) => {
          if (!(error instanceof LostValueError)) throw error;
          onLost(error);
        });
        bytes += pointer.length;
        if (bytes < BYTES_PER_STEP) continue;
        await pace(bytes);
        bytes = 0;
      }
      await pace(bytes);
    }
  }

  /**
   * Yields the verified rows of `range` in chunks. It may also yield rows just outside `range`,
   * because a digest (a checksum over a range of rows) can only be checked against all its rows.
   */
  async *#chunks(range: KeyRange & Pick<WalkRange, 'isTransient'>): AsyncGenerator<Chunk> {
    const check = new DigestCheck(this.#path, this.#digests, range);
    const prefix = commonPrefix(range);
    const stored = {
      from: storedKey(check.range.from),
      to: storedKey(check.range.to),
      prefixBytes: 1 + prefix.length,
      isTransient: range.isTransient === true,
    };
    const { runs, batches } = this.#pinned;
    for await (const entries of newestEntries(
      this.#path,
      runs,
      stored,
      loggedEntries(batches, stored),
    )) {
      if (entries.length > entries.deletions) yield this.#unseal(entries, prefix, check);
    }
    check.end();
  }

  /** Verifies records, and removes their trailers and all deletions in place. */
  #unseal(entries: Entries, prefix: string, check: DigestCheck): Chunk {
    const { bytes } = entries.memory;
    const prefixSum = crc32c(storedKey(prefix));
    const bounds = new Uint32Array(2 * (entries.length - entries.deletions) + 1);
    const pointers = new Map<number, Pointer>();
    let filled = entries.bounds[0] as number;
    bounds[0] = filled;
    for (let at = 0, row = 0; at < entries.length; at++) {
      if (entries.isDeletedAt(at)) continue;
      const keyStart = entries.bounds[2 * at] as number;
      const start = entries.bounds[2 * at + 1] as number;
      const end = entries.bounds[2 * at + 2] as number;
      const keySum = crc32c(bytes, prefixSum, keyStart, start);
      check.add(keySum, verifyRecord(this.#path, keySum, bytes, start, end));
      const pointer = pointerOf(bytes, end);
      if (pointer !== null) pointers.set(row, pointer);
      bytes.copyWithin(filled, keyStart, end - TRAILER_BYTES);
      bounds[2 * row + 1] = filled + start - keyStart;
      filled += end - TRAILER_BYTES - keyStart;
      bounds[2 * ++row] = filled;
    }
    return { rows: new PackedRows(prefix, bytes, bounds), pointers };
  }

  close(): Promise<void> {
    return this.#pinned.release();
  }
}

function readValue(reader: SequentialReader, key: RowKey, pointer: Pointer): Promise<Buffer> {
  return reader.value(pointer).catch((error: unknown) => {
    throw isCorrupt(error) ? new LostValueError(error.path, error.cause, { key, pointer }) : error;
  });
}
