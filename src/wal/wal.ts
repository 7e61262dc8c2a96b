/**
 * The write-ahead log: entries, hard state and snapshot records, in files that etcd and its tools
 * can read (`record.ts`). An append is one write and one fdatasync. A large batch takes several.
 *
 * Invariants: only one append is in flight; a synced append survives a power loss; every segment
 * begins with the rolling crc, the metadata and, except for the first, the latest hard state;
 * nothing is written after an append, a preallocation or a change of segment has failed.
 *
 * The caller holds the data directory's lock (`storage/lock.ts`), decides when to sync, and stops
 * the member when the WAL throws a disk error.
 */

import { dirname } from 'node:path';
import { assert, must } from '../base/assert.ts';
import { limits } from '../base/limits.ts';
import type { Clock, Disk, DiskFile } from '../base/ports.ts';
import { reached } from '../base/rare-states.ts';
import type { Index } from '../base/types.ts';
import { encodeWalMetadata, type WalMetadata } from '../codec/walpb.ts';
import { EMPTY_CONF_STATE } from '../raft/membership.ts';
import type { Entry, HardState, SnapshotMetadata } from '../raft/messages.ts';
import { FrameEncoder } from './record.ts';
import { type RecoveredLog, recoverLog } from './recover.ts';
import {
  isTempSegment,
  parseSegmentFile,
  type Segment,
  type SegmentName,
  segmentFile,
} from './segment.ts';

/** Where fdatasync runs: in the thread pool or on the event loop. `adaptive` picks per append. */
type SyncRule = 'adaptive' | 'pool' | 'loop';

export interface WalObserver {
  wrote(bytes: number, seconds: number): void;
  /** Called once a snapshot record is durable. */
  snapshotSaved(seconds: number): void;
  synced(seconds: number): void;
}

export interface WalOptions {
  readonly clock: Pick<Clock, 'monotonic'>;
  readonly segmentBytes?: number;
  /** `release` retains at least this many segments (etcd: --max-wals); 0 retains all. */
  readonly walsMax?: number;
  readonly sync?: SyncRule;
  readonly observer?: WalObserver;
}

interface WalBatch {
  readonly entries: readonly Entry[];
  readonly hardState: HardState | null;
  /** Whether the batch needs an fsync. False only if it changes nothing but the commit index. */
  readonly mustSync: boolean;
}

/** The initial contents of a WAL: entries from index 1, and the hard state that commits them. */
interface InitialLog {
  readonly entries: readonly Entry[];
  readonly hardState: HardState;
}

interface Repair {
  readonly file: string;
  /** The offset at which the file was truncated. */
  readonly offset: number;
  readonly bytes: number;
  readonly reason: string;
}

export interface Recovered {
  readonly metadata: WalMetadata;
  readonly hardState: HardState;
  /** The consecutive entries after `snapshot`. */
  readonly entries: Entry[];
  /** The snapshot from which recovery starts. Its index is 0 if there is none. */
  readonly snapshot: SnapshotMetadata;
  readonly wal: Wal;
  /** Set if a torn, unacknowledged last append was truncated. */
  readonly repaired: Repair | null;
}

const EMPTY_STATE: HardState = { term: 0, vote: null, commit: 0 };
const WALS_MAX_DEFAULT = 5;
const INITIAL_PREALLOCATION_BYTES = 64 * 1024;
/** Weight of the newest sync in the running averages of their durations and intervals. */
const SYNC_WEIGHT = 1 / 8;
/**
 * A longer pause between syncs counts as this long in their average interval. Otherwise an idle
 * period would keep the average high long after load returns.
 */
const IDLE_MS = 1000;
const LARGEST_DECAY = 7 / 8;

interface WalInit {
  readonly disk: Disk;
  readonly dir: string;
  readonly options: WalOptions;
  readonly metadata: Uint8Array;
  readonly segments: SegmentName[];
  readonly file: DiskFile;
  readonly fileBytes: number;
  readonly head: number;
  readonly crc: number;
  /** The last hard state on disk. */
  readonly written: HardState;
  readonly hardState: HardState;
  readonly lastIndex: Index;
  readonly snapshotIndex: Index;
  readonly bytesSinceSnapshot: number;
}

export class Wal {
  readonly #disk: Disk;
  readonly #dir: string;
  readonly #clock: Pick<Clock, 'monotonic'>;
  readonly #observer: WalObserver | null;
  readonly #segmentBytes: number;
  readonly #walsMax: number;
  readonly #rule: SyncRule;
  readonly #metadata: Uint8Array;
  readonly #frames: FrameEncoder;
  /** The segments, oldest first. Appends go to the last one. */
  readonly #segments: SegmentName[];

  #file: DiskFile;
  /** Where the next append begins. */
  #head: number;
  /** Size of the largest recent append. It decays with each smaller one. */
  #largestBytes = 0;
  /** The preallocated length of the file. All bytes from `#head` on are zero. */
  #preallocatedBytes: number;
  #preallocating: Promise<void> | null = null;
  #next: Promise<DiskFile> | null = null;

  #written: HardState;
  #latest: HardState;
  #lastIndex: Index;
  #snapshotIndex: Index;
  #bytesSinceSnapshot: number;
  #syncMs = 0;
  #intervalMs = IDLE_MS;
  #appendedMs = Number.NEGATIVE_INFINITY;
  #isCutWanted = false;
  #isBusy = false;
  #isClosed = false;
  #failure: unknown = null;

  private constructor(start: WalInit) {
    this.#disk = start.disk;
    this.#dir = start.dir;
    this.#clock = start.options.clock;
    this.#observer = start.options.observer ?? null;
    this.#segmentBytes = start.options.segmentBytes ?? limits.walSegmentBytes;
    this.#walsMax = start.options.walsMax ?? WALS_MAX_DEFAULT;
    this.#rule = start.options.sync ?? 'adaptive';
    this.#metadata = start.metadata;
    this.#frames = new FrameEncoder(start.crc);
    this.#segments = start.segments;
    this.#file = start.file;
    this.#head = start.head;
    this.#preallocatedBytes = Math.max(start.head, start.fileBytes);
    this.#written = start.written;
    this.#latest = start.hardState;
    this.#lastIndex = start.lastIndex;
    this.#snapshotIndex = start.snapshotIndex;
    this.#bytesSinceSnapshot = start.bytesSinceSnapshot;
  }

  /** Whether `dir` holds a WAL. If so, use `open` instead of `create`. */
  static async exists(disk: Disk, dir: string): Promise<boolean> {
    return (await disk.list(dir)).some((name) => parseSegmentFile(name) !== null);
  }

  /**
   * Creates a WAL that begins with `first`. The segment is renamed into place once it is durable,
   * so a crash leaves all of `first` or no WAL. `dir` may be a symlink or a mount point, and may
   * hold other files.
   */
  static async create(
    disk: Disk,
    dir: string,
    metadata: WalMetadata,
    options: WalOptions,
    first: InitialLog = { entries: [], hardState: EMPTY_STATE },
  ): Promise<Wal> {
    assert(!(await Wal.exists(disk, dir)), 'a log is created once');
    const name: SegmentName = { file: segmentFile(0, 0), sequence: 0, firstIndex: 0 };
    const tempPath = `${dir}/${name.file}.tmp`;
    await disk.makeDir(dir);
    await disk.remove(tempPath);
    const tempFile = await disk.open(tempPath, 'create');
    const encoded = encodeWalMetadata(metadata);
    const frames = new FrameEncoder(0);
    frames.begin(0);
    frames.metadata(encoded);
    frames.snapshot({ index: 0, term: 0, confState: EMPTY_CONF_STATE });
    for (const entry of first.entries) frames.entry(entry);
    if (first.hardState.term > 0) frames.state(first.hardState);
    const header = frames.finish();
    // Preallocate along with the header, so that the first appends do not wait for space.
    const start = Buffer.alloc(Math.max(header.length, INITIAL_PREALLOCATION_BYTES));
    start.set(header);
    try {
      tempFile.write(0, start);
      await tempFile.sync();
    } finally {
      await tempFile.close();
    }
    await disk.rename(tempPath, `${dir}/${name.file}`);
    await Promise.all([disk.syncDir(dir), disk.syncDir(dirname(dir))]);
    const file = await disk.open(`${dir}/${name.file}`, 'write');
    const wal = new Wal({
      disk,
      dir,
      options,
      metadata: encoded,
      segments: [name],
      file,
      fileBytes: start.length,
      head: header.length,
      crc: frames.crc,
      written: first.hardState,
      hardState: first.hardState,
      lastIndex: first.entries.length,
      snapshotIndex: 0,
      bytesSinceSnapshot: 0,
    });
    wal.#preallocate();
    return wal;
  }

  /** Recovers the WAL. Throws `WalCorruptError` for damage that a torn append cannot explain. */
  static async open(
    disk: Disk,
    dir: string,
    options: WalOptions,
    read: RecoveredLog | null = null,
  ): Promise<Recovered> {
    const files = await disk.list(dir);
    const segments = files.map(parseSegmentFile).filter((name) => name !== null);
    const log = read ?? (await recoverLog(disk, dir, segments));
    // Remove preallocated segments that were never renamed into place.
    for (const name of files) if (isTempSegment(name)) await disk.remove(`${dir}/${name}`);

    const { last, metadata, entries, snapshot, hardState } = log;
    const file = await disk.open(`${dir}/${last.name.file}`, 'write');
    const repaired = await cutTornTail(file, last);
    // If the last process died before or in its fsync, the last append is readable but not durable,
    // and recovery relies on it. Write it again before syncing, because the kernel does not retry
    // pages whose fsync failed.
    if (last.appendStart < last.end) {
      const { appendStart: start, end } = last;
      file.write(start, await file.read(start, end - start));
    }
    await file.sync();
    const head = last.appendEnd === last.end ? last.end : await appendEmpty(file, last);
    await disk.syncDir(dir);
    await disk.syncDir(dirname(dir));
    const wal = new Wal({
      disk,
      dir,
      options,
      metadata: last.metadata,
      segments,
      file,
      fileBytes: await file.size(),
      head,
      crc: last.crc,
      written: log.written,
      hardState,
      lastIndex: snapshot.index + entries.length,
      snapshotIndex: snapshot.index,
      bytesSinceSnapshot: entries.reduce((bytes, { data }) => bytes + data.length, 0),
    });
    wal.#preallocate();
    return { metadata, hardState, entries, snapshot, wal, repaired };
  }

  /** The disk error that stopped all further writes, or null. */
  get failure(): unknown {
    return this.#failure;
  }

  /**
   * The bytes written since the last snapshot record. For entries read at startup, only the payload
   * is counted, without the framing.
   */
  get bytesSinceSnapshot(): number {
    return this.#bytesSinceSnapshot;
  }

  get snapshotIndex(): Index {
    return this.#snapshotIndex;
  }

  /** Lists the segments. `end` is the written length of the last one, and null for the others. */
  extents(): readonly { readonly file: string; readonly end: number | null }[] {
    const last = this.#segments.at(-1);
    return this.#segments.map((name) => ({
      file: name.file,
      end: name === last ? this.#head : null,
    }));
  }

  /** Begins a new segment after the next synced append. */
  endSegment(): void {
    this.#isCutWanted = true;
  }

  get #isCutDue(): boolean {
    return this.#isCutWanted || this.#head >= this.#segmentBytes;
  }

  /** Index of the last entry written, or of a snapshot beyond it. */
  get lastIndex(): Index {
    return this.#lastIndex;
  }

  /**
   * Makes a batch durable. Returns null if it completed synchronously. A hard state that needs no
   * sync is buffered until the next synced append, as in etcd. Throws or rejects if the disk fails.
   */
  append(batch: WalBatch): Promise<void> | null {
    const firstPart = partEnd(batch.entries, 0);
    if (firstPart < batch.entries.length) return this.#appendInParts(batch, firstPart);
    this.#begin();
    const { entries, hardState, mustSync } = batch;
    assert(mustSync || entries.length === 0, 'entries are always synced');
    if (hardState !== null) this.#setHardState(hardState);
    if (!mustSync || (entries.length === 0 && this.#isStateWritten())) {
      this.#isBusy = false;
      return null;
    }
    this.#frames.begin(this.#head);
    for (const entry of entries) {
      assert(entry.index <= this.#lastIndex + 1, 'entries leave no gap');
      this.#frames.entry(entry);
      this.#lastIndex = entry.index;
    }
    this.#frameState();
    return this.#writeAndSync(this.#frames.finish());
  }

  /**
   * Appends a large batch in parts, syncing each before the next so that only the last can be torn.
   * The hard state goes with the first part, because no entry's term may exceed the persisted term.
   */
  async #appendInParts({ entries, hardState }: WalBatch, firstPart: number): Promise<void> {
    await this.append({ entries: entries.slice(0, firstPart), hardState, mustSync: true });
    for (let from = firstPart; from < entries.length;) {
      const to = partEnd(entries, from);
      await this.append({ entries: entries.slice(from, to), hardState: null, mustSync: true });
      from = to;
    }
  }

  /**
   * Writes a snapshot record: the committed state up to `metadata.index` is durable elsewhere.
   * Recovery starts from the last such record. `hardState` is written in the same append.
   */
  async saveSnapshot(
    metadata: SnapshotMetadata,
    hardState: HardState | null = null,
  ): Promise<void> {
    const start = this.#clock.monotonic();
    this.#begin();
    assert(metadata.index >= this.#snapshotIndex, 'snapshot marks ascend');
    const { term, vote, commit } = this.#latest;
    // Raise the commit index, because recovery skips a snapshot record above it.
    this.#setHardState(hardState ?? { term, vote, commit: Math.max(commit, metadata.index) });
    assert(metadata.index <= this.#latest.commit, 'a snapshot is of committed entries');
    this.#lastIndex = Math.max(this.#lastIndex, metadata.index);
    this.#frames.begin(this.#head);
    // Safety: with a snapshot from the leader, the hard state's commit index is beyond the old log,
    // and is valid only with the snapshot record. As in etcd, write the record first, so that a
    // torn append cannot keep the hard state alone. Repeat it afterwards, where release 0.4.0
    // expects it.
    if (hardState !== null) this.#frames.snapshot(metadata);
    this.#frameState();
    this.#frames.snapshot(metadata);
    await this.#writeAndSync(this.#frames.finish());
    this.#snapshotIndex = metadata.index;
    this.#bytesSinceSnapshot = 0;
    this.#observer?.snapshotSaved((this.#clock.monotonic() - start) / 1000);
  }

  /**
   * Removes segments whose entries all lie below `index`, oldest first, but keeps `walsMax` files.
   * As in etcd, the last segment that starts below `index` always stays.
   */
  async release(index: Index): Promise<void> {
    assert(index <= this.#snapshotIndex, 'only what a snapshot mark covers is released');
    if (this.#walsMax === 0) return;
    const above = this.#segments.findIndex((name) => name.firstIndex >= index);
    let removable = (above < 0 ? this.#segments.length : above) - 1;
    let isChanged = false;
    while (removable > 0 && this.#segments.length > this.#walsMax) {
      const name = must(this.#segments.shift(), 'the oldest segment');
      removable--;
      isChanged = true;
      await this.#disk.remove(`${this.#dir}/${name.file}`);
    }
    if (isChanged) await this.#disk.syncDir(this.#dir);
  }

  /** Writes any buffered hard state and closes the WAL. No append may be in flight. */
  async close(): Promise<void> {
    if (this.#isClosed) return;
    assert(!this.#isBusy || this.#failure !== null, 'no append is in flight at close');
    if (this.#failure === null && !this.#isStateWritten()) {
      await this.append({ entries: [], hardState: null, mustSync: true });
    }
    this.#isClosed = true;
    await this.#preallocating;
    // A failure to prepare the next segment is already in `#failure`, and loses no appended data.
    const next = await (this.#next?.catch(() => null) ?? null);
    if (next !== null) {
      await next.close();
      await this.#disk.remove(`${this.#dir}/${this.#nextFile()}`);
    }
    await this.#file.close();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close();
  }

  #begin(): void {
    if (this.#failure !== null) throw this.#failure;
    assert(!this.#isClosed, 'the log is open');
    assert(!this.#isBusy, 'one append is in flight at a time');
    this.#isBusy = true;
  }

  #setHardState(state: HardState): void {
    const known = this.#latest;
    assert(
      state.term >= known.term && state.commit >= known.commit,
      'a hard state never goes back',
    );
    this.#latest = state;
  }

  /**
   * The latest hard state, with its commit index capped at the last entry. A leader's followers can
   * commit an entry before the leader has appended it, and both etcd and we refuse to start on a
   * WAL whose commit index is beyond its last entry.
   */
  #stateToWrite(): HardState {
    const state = this.#latest;
    return state.commit <= this.#lastIndex ? state : { ...state, commit: this.#lastIndex };
  }

  #isStateWritten(): boolean {
    const a = this.#written;
    const b = this.#stateToWrite();
    return a.commit === b.commit && a.term === b.term && a.vote === b.vote;
  }

  #frameState(): void {
    if (this.#isStateWritten()) return;
    this.#written = this.#stateToWrite();
    this.#frames.state(this.#written);
  }

  #writeAndSync(bytes: Uint8Array): Promise<void> | null {
    const began = this.#clock.monotonic();
    const intervalMs = Math.min(began - this.#appendedMs, IDLE_MS);
    this.#intervalMs += (intervalMs - this.#intervalMs) * SYNC_WEIGHT;
    this.#appendedMs = began;
    const mustWait =
      this.#preallocating !== null && this.#head + bytes.length > this.#preallocatedBytes;
    if (mustWait || !this.#shouldSyncOnLoop(bytes)) return this.#commitInPool(bytes);
    try {
      this.#file.write(this.#head, bytes);
      this.#wrote(bytes, began);
      const start = this.#clock.monotonic();
      this.#file.syncNow();
      this.#observeSync(start);
    } catch (cause) {
      this.#failure = cause;
      throw cause;
    }
    if (this.#isCutDue) return this.#cutAndFinish();
    this.#finish();
    return null;
  }

  async #commitInPool(bytes: Uint8Array): Promise<void> {
    try {
      // Wait for a preallocation in flight, whose zeros could overwrite this append.
      if (this.#head + bytes.length > this.#preallocatedBytes) await this.#preallocating;
      if (this.#failure !== null) throw this.#failure;
      const began = this.#clock.monotonic();
      // Large writes use the thread pool, as the kernel throttles them while many pages are dirty.
      if (bytes.length <= limits.walLoopSyncBytesMax) this.#file.write(this.#head, bytes);
      else await this.#file.writeLarge(this.#head, bytes);
      this.#wrote(bytes, began);
      const start = this.#clock.monotonic();
      await this.#file.sync();
      this.#observeSync(start);
    } catch (cause) {
      this.#failure = cause;
      throw cause;
    }
    if (this.#isCutDue) await this.#cutAndFinish();
    else this.#finish();
  }

  async #cutAndFinish(): Promise<void> {
    try {
      await this.#cut();
    } catch (cause) {
      this.#failure = cause;
      throw cause;
    }
    this.#finish();
  }

  /**
   * Whether to sync on the event loop. On a fast disk that is cheaper than the thread pool, but if
   * the disk hangs, so does the process. The saving is worth that risk only under load.
   */
  #shouldSyncOnLoop(bytes: Uint8Array): boolean {
    if (this.#rule !== 'adaptive') return this.#rule === 'loop';
    if (!this.#isUnderLoad || this.#file.isSlow?.() === true) return false;
    return bytes.length <= limits.walLoopSyncBytesMax && this.#syncMs <= limits.walLoopSyncMsMax;
  }

  get #isUnderLoad(): boolean {
    return this.#intervalMs <= limits.walLoopSyncIntervalMsMax;
  }

  #wrote(bytes: Uint8Array, start: number): void {
    this.#head += bytes.length;
    this.#largestBytes = Math.max(bytes.length, this.#largestBytes * LARGEST_DECAY);
    this.#bytesSinceSnapshot += bytes.length;
    this.#preallocatedBytes = Math.max(this.#preallocatedBytes, this.#head);
    this.#observer?.wrote(bytes.length, (this.#clock.monotonic() - start) / 1000);
  }

  #observeSync(start: number): void {
    const ms = this.#clock.monotonic() - start;
    // Update the average sync time only under load. On an idle member, the thread pool's latency
    // would make the disk look too slow to sync on the event loop.
    if (this.#isUnderLoad) this.#syncMs += (ms - this.#syncMs) * SYNC_WEIGHT;
    this.#observer?.synced(ms / 1000);
  }

  #finish(): void {
    this.#isBusy = false;
    this.#preallocate();
  }

  /**
   * Preallocates zeros after `#head` in the background, and prepares the next segment once this one
   * is half full. An error is recorded in `failure`.
   *
   * Preallocation shortens the syncs that block the event loop. It is skipped while appends are
   * large: they would wait as long for the zeros as for their own bytes, and gain nothing.
   */
  #preallocate(): void {
    if (this.#head >= this.#segmentBytes / 2) this.#prepareNext();
    if (this.#preallocating !== null || this.#preallocatedBytes >= this.#segmentBytes) return;
    if (this.#largestBytes > limits.walLoopSyncBytesMax) return;
    if (this.#preallocatedBytes - this.#head > limits.walReserveBytes / 2) return;
    const target = Math.min(this.#head + limits.walReserveBytes, this.#segmentBytes);
    this.#preallocating = this.#file.allocate(target).then(
      () => {
        this.#preallocatedBytes = Math.max(this.#preallocatedBytes, target);
        this.#preallocating = null;
      },
      (cause: unknown) => {
        this.#failure ??= cause;
        this.#preallocating = null;
      },
    );
  }

  /** Starts preallocating the next segment, named `0.tmp` or `1.tmp` as in etcd. */
  #prepareNext(): void {
    if (this.#next !== null) return;
    const next = this.#createNext();
    // Record a failure at once, which stops further writes. This also avoids an unhandled
    // rejection, because `next` is not awaited until the segment is needed.
    next.catch((cause: unknown) => {
      this.#failure ??= cause;
    });
    this.#next = next;
  }

  #nextFile(): string {
    return `${(must(this.#segments.at(-1), 'a segment').sequence + 1) % 2}.tmp`;
  }

  async #createNext(): Promise<DiskFile> {
    const path = `${this.#dir}/${this.#nextFile()}`;
    await this.#disk.remove(path);
    const file = await this.#disk.open(path, 'create');
    await file.allocate(Math.min(limits.walReserveBytes, this.#segmentBytes));
    return file;
  }

  /**
   * Starts a new segment. It is renamed into place only when its header is durable and the old
   * segment is complete, so a crash in between leaves a WAL that ends with the old one.
   */
  async #cut(): Promise<void> {
    await this.#preallocating;
    if (this.#failure !== null) throw this.#failure;
    this.#prepareNext();
    const file = await must(this.#next, 'the segment being prepared');
    await this.#file.truncate(this.#head);
    this.#frames.begin(0);
    this.#frames.metadata(this.#metadata);
    this.#written = this.#stateToWrite();
    this.#frames.state(this.#written);
    const header = this.#frames.finish();
    file.write(0, header);
    await file.sync();
    const sequence = must(this.#segments.at(-1), 'a segment').sequence + 1;
    const firstIndex = this.#lastIndex + 1;
    const name: SegmentName = { file: segmentFile(sequence, firstIndex), sequence, firstIndex };
    const path = `${this.#dir}/${name.file}`;
    this.#next = null;
    await file.close();
    await this.#disk.rename(`${this.#dir}/${this.#nextFile()}`, path);
    await this.#disk.syncDir(this.#dir);
    const previous = this.#file;
    this.#file = await this.#disk.open(path, 'write');
    await previous.close();
    this.#segments.push(name);
    this.#isCutWanted = false;
    this.#head = header.length;
    this.#preallocatedBytes = await this.#file.size();
  }
}

async function cutTornTail(file: DiskFile, last: Segment): Promise<Repair | null> {
  if (last.torn === null) return null;
  reached('a start repairs a torn append');
  const bytes = (await file.size()) - last.end;
  await file.truncate(last.end);
  return { file: last.name.file, offset: last.end, bytes, reason: last.torn };
}

/**
 * Writes an empty append, and returns its end offset. Recovery tells a torn append from corruption
 * by the end offset in the previous append's mark (`tail.ts`). The empty append supplies a correct
 * mark where there is none: after a torn tail was truncated, or in a WAL written by etcd.
 */
async function appendEmpty(file: DiskFile, { end, crc }: Segment): Promise<number> {
  const frames = new FrameEncoder(crc);
  frames.begin(end);
  const mark = frames.finish();
  file.write(end, mark);
  await file.sync();
  return end + mark.length;
}

/**
 * Returns the end index of the entries, from `from` on, that go into one write. A large batch is
 * written in parts of about `walPartBytes`, so that it does not block the event loop for long.
 */
function partEnd(entries: readonly Entry[], from: number): number {
  let bytes = 0;
  let to = from;
  while (to < entries.length && bytes < limits.walPartBytes)
    bytes += entries[to++]?.data.length ?? 0;
  return to;
}
