/**
 * The outside world, as the inside sees it. Each port has a real implementation and one in memory;
 * both pass the same contract tests. Nothing below `platform/` reaches time, randomness,
 * disk or network in another way.
 */

import type { PackedRows } from './packed-rows.ts';
import type { RowKey } from './types.ts';
import type { WriteSums } from './write-sums.ts';

export type Stop = () => void;

export interface Clock {
  /** Wall clock in milliseconds since the Unix epoch: for ids and log lines, never for ordering. */
  now(): number;
  /** Monotonic milliseconds, fractional. */
  monotonic(): number;
  /**
   * Calls `fn` about every `ms` until stopped, and each time after the input that is waiting has
   * been taken in. Calls that were missed, because the process was busy or asleep, are not made up
   * for: `fn` looks at `monotonic` for how much time has passed.
   */
  every(ms: number, fn: () => void): Stop;
  /** Runs `fn` once, after the input that is already waiting has been taken in. */
  defer(fn: () => void): void;
}

/**
 * Waits for those who have nothing to be woken by. Ends early, without an error, when the signal is
 * aborted.
 */
export function pause(clock: Pick<Clock, 'every'>, ms: number, signal: AbortSignal): Promise<void> {
  if (signal.aborted) return Promise.resolve();
  return new Promise((resolve) => {
    const end = (): void => {
      stop();
      signal.removeEventListener('abort', end);
      resolve();
    };
    const stop = clock.every(ms, end);
    signal.addEventListener('abort', end);
  });
}

export interface Random {
  /** A uniformly chosen integer in [0, n). */
  below(n: number): number;
  u64(): bigint;
}

export type OpenMode = 'read' | 'write' | 'create';

export interface Disk {
  makeDir(path: string): Promise<void>;
  /** Names in a directory, sorted; empty when it does not exist. */
  list(path: string): Promise<readonly string[]>;
  /** `create` fails when the file exists; `read` and `write` fail when it does not. */
  open(path: string, mode: OpenMode): Promise<DiskFile>;
  rename(from: string, to: string): Promise<void>;
  /** Removes a file or a whole directory; a missing one is not an error. */
  remove(path: string): Promise<void>;
  /** Makes creations, renames and removals in a directory durable. */
  syncDir(path: string): Promise<void>;
}

export interface DiskFile {
  /** The caller of `syncNow` would be held up for long. */
  isSlow?(): boolean;
  size(): Promise<number>;
  /** May return fewer bytes than asked for at the end of the file. */
  read(offset: number, length: number): Promise<Uint8Array>;
  /** Hands bytes to the operating system; durable after the next `sync`. Throws when it fails. */
  write(offset: number, bytes: Uint8Array): void;
  /**
   * `write` for so much that the system may make its writer wait, without holding up the caller,
   * who leaves the bytes alone until it is done.
   */
  writeLarge(offset: number, bytes: Uint8Array): Promise<void>;
  /**
   * After this resolves, everything written before the call survives a power loss. When it fails,
   * nobody knows what does, and a second call may succeed without having written it.
   */
  sync(): Promise<void>;
  /** `sync` that holds up the caller: for the small and fast cases where a thread costs more. */
  syncNow(): void;
  truncate(size: number): Promise<void>;
  /**
   * Makes later writes below `size` cheap to sync by reserving (zeroed) space for them. When the
   * device fails meanwhile, the next `sync` fails as well.
   */
  allocate(size: number): Promise<void>;
  close(): Promise<void>;
}

/** What a member has of the process that it runs in. */
export interface World {
  readonly clock: Clock;
  readonly random: Random;
  /** Lets other work run between slices of long work. */
  readonly breathe: () => Promise<void>;
}

export interface Row {
  readonly key: RowKey;
  readonly value: Uint8Array;
}

/** `value: null` deletes the row. */
export interface RowWrite {
  readonly key: RowKey;
  readonly value: Uint8Array | null;
  /**
   * False promises that the key occurs once in the batch, and that the row has no value of
   * `limits.largeValueBytesMin` or more.
   */
  readonly hadLarge?: boolean;
  /** Of such a row that exists and is deleted, as `describe` returns it. It saves a lookup. */
  readonly checksum?: number | undefined;
}

/** Rows with `from <= key < to`, ascending, at most `limit` of them. */
export interface RowRange {
  readonly from: RowKey;
  readonly to: RowKey;
  readonly limit: number;
  /** Lets the engine stop early, though not before the first row, once it has read so much. */
  readonly bytesMax?: number;
}

/** A range of any size. */
export interface WalkRange extends Pick<RowRange, 'from' | 'to'> {
  /** For bucket `key`: a pair may come without its value, where that saves reading it. */
  readonly outlines?: boolean;
  /** The reader is done with each step's rows when it asks for more, so their memory is reused. */
  readonly isTransient?: boolean;
}

/** Whether a read of rows failed because they are damaged on disk. Other rows may be intact. */
export function isDamage(error: unknown): boolean {
  return typeof error === 'object' && error !== null && 'kind' in error && error.kind === 'corrupt';
}

export interface RowSummary {
  readonly bytes: number;
  readonly checksum?: number;
}

/** A set of ordered, durable rows. Bytes handed over must not be changed afterwards. */
export interface DurableRows {
  get(key: RowKey): Uint8Array | null;
  /**
   * A shortcut to a row of bucket `key` that is known to exist, for callers that read many in
   * order. `null` means only that `get` has to be asked.
   */
  readAhead?(key: RowKey): Uint8Array | null;
  /** The length and a checksum of what `get` would return, without reading a large value. */
  describe?(key: RowKey): RowSummary | null;
  /** Atomic and synced before it resolves. One at a time. */
  write(batch: Iterable<RowWrite>): Promise<void>;
  /** The rows as they are at the moment of the call. */
  scan(range: RowRange): Promise<readonly Row[]>;
  /** A view that later writes do not change; must be closed. */
  snapshot(): EngineSnapshot;
}

/** What keeps the rows of a member (LevelDB). */
export interface Engine extends DurableRows {
  /**
   * Another set of rows, which readers of the engine do not see: those given, which ascend, or
   * none. Given ones need only be valid until the next are asked for. One at a time. Rejects, with
   * nothing left behind, when the rows do.
   */
  beginReplacement(rows?: AsyncIterable<PackedRows>): Promise<Replacement>;
  /**
   * Gives the space of deleted rows back to the disk. Reads and writes go on meanwhile. Rejects
   * with an `EtcdError`, with nothing changed, when the disk is too full for it.
   */
  compact(): Promise<void>;
  /** Bytes on disk. */
  sizeOnDisk(): Promise<number>;
  close(): Promise<void>;
}

/**
 * Rows on their way to be the engine's, durable once they are. Ends with `commit` or `discard`; a
 * crash discards.
 */
export interface Replacement extends DurableRows {
  /**
   * Makes these rows the engine's, atomically and synced; what was written to the engine before is
   * gone, except for views that are open. No batch may be under way. `switched` runs in the step in
   * which readers of the engine get to see these rows, so that nobody meets them unprepared. They
   * are read and written here as before, until others take their place.
   */
  commit(switched: () => void): Promise<void>;
  discard(): Promise<void>;
}

export interface EngineSnapshot {
  scan(range: RowRange): Promise<readonly Row[]>;
  /** All rows with `from <= key < to`, ascending, a few at a time; other work runs in between. */
  walk(range: WalkRange): AsyncGenerator<PackedRows>;
  close(): Promise<void>;
}

/**
 * The write-behind table over an `Engine`: rows are staged in memory during apply and reach the
 * engine later, in one synced batch together with the applied index.
 */
export interface Rows {
  /** `isOnce`: one of so many that they would push all others out of a cache that is full. */
  get(key: RowKey, isOnce?: boolean): Uint8Array | null;
  /** Like `get`, for one of many rows of bucket `key` that are known to exist. */
  getListed?(key: RowKey, isOnce: boolean): Uint8Array | null;
  put(key: RowKey, value: Uint8Array): void;
  /** A caller that has just read the row passes its value or the length, which saves a lookup. */
  delete(key: RowKey, known?: Uint8Array | number): void;
  /** Staged and engine rows merged, as they are at the moment of the call. */
  scan(range: RowRange): Promise<readonly Row[]>;
  /** The same for a range of any size: all its rows, a few at a time. */
  walk(range: WalkRange): AsyncGenerator<PackedRows>;
}

/** What the owner of the write-behind table sees beside reading and staging. */
export interface StagedRows extends Rows {
  /** Bytes staged and not yet durable. */
  readonly stagedBytes: number;
  readonly stagedRows: number;
  readonly liveRows: number;
  /** Bytes of all rows, keys and values. */
  readonly liveBytes: number;
  /** The most there were of them since `forgetPeak`; survives a restart. */
  readonly peakBytes: number;
  forgetPeak(): void;
  /** `null` for rows in memory, which are never rebuilt. */
  readonly writes: WriteSums | null;
  /**
   * Makes everything staged before the call durable, with `extra`, in one batch. One at a time.
   * `own` are rows below every bucket, which are the member's own affair and not counted.
   */
  flush(extra: readonly RowWrite[], own?: readonly RowWrite[]): Promise<void>;
  /** The same kind of table over other rows. */
  over(rows: DurableRows): Promise<StagedRows>;
}

/** The bytes of a bbolt file, made while they are read. Must be closed, read or not. */
export interface StateImage {
  readonly bytes: number;
  read(): AsyncIterable<Uint8Array>;
  close(): Promise<void>;
}
