/**
 * Orders the replica's writes to the WAL and to the backend. Applying an entry only *stages* its
 * rows in memory, and a later *flush* writes them to disk. After a crash, the member applies the
 * entries after the last flush again from the WAL.
 *
 * WAL writes run one at a time. Clients are waiting for WAL appends, so an append waits only for
 * another WAL write, and never for the backend. Meanwhile, the following stages run in the
 * background, one at a time:
 * - `flush` writes the staged rows and the applied index to the backend, in one synced batch.
 * - `mark` follows a flush, and writes a snapshot record to the WAL. The next start reads the log
 *   from that record on. This happens every --snapshot-count entries, when the WAL has grown too
 *   much, or on request.
 * - `release` lets the WAL delete the segments before that record.
 * - `install` replaces the state machine and the backend with a snapshot that was received from the
 *   leader, and writes the snapshot record for it.
 *
 * Invariants: only the effects of entries that are durable in the WAL are flushed. The indexes of
 * snapshot records never decrease, and never exceed the applied index that is durable in the
 * backend. No other write runs during an install. Only segments that a snapshot record covers are
 * released. After a failure no flush or install starts, and the member stops.
 */

import { assert } from '../base/assert.ts';
import { errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { Clock, Replacement } from '../base/ports.ts';
import { reached } from '../base/rare-states.ts';
import type { Index } from '../base/types.ts';
import type { Persist, Raft } from '../raft/raft.ts';
import type { Wal } from '../wal/wal.ts';
import type { CompactionRunner } from './apply/compaction-runner.ts';
import { positionRows } from './apply/position.ts';
import { digestRow } from './apply/state-digest.ts';
import type { StateMachine } from './apply/state-machine.ts';
import type { RowBacklog } from './apply/v2-port.ts';

export interface DurabilityObserver {
  rowsFlushed(seconds: number): void;
  snapshotSaved(index: Index): void;
}

/** A snapshot from a peer that has been validated and loaded, but is not installed yet. */
export interface ReceivedSnapshot {
  readonly state: StateMachine;
  /** The snapshot's rows. Calling `commit` makes them replace the current ones. */
  readonly replacement: Replacement;
}

interface DurabilityOptions {
  readonly clock: Pick<Clock, 'monotonic' | 'defer'>;
  readonly raft: Pick<Raft, 'durableIndex' | 'isSingleMember'>;
  readonly wal: Wal;
  readonly state: StateMachine;
  /** Index of the latest snapshot record in the WAL. */
  readonly snapshotIndex: Index;
  /** A new snapshot record is written after this many applied entries (--snapshot-count). */
  readonly snapshotEntries: number;
  readonly observer: DurabilityObserver;
  /**
   * An MVCC compaction deletes rows in the background, so it must be stopped before a snapshot
   * replaces the backend.
   */
  readonly compaction: Pick<CompactionRunner, 'stop'>;
  readonly failed: (error: unknown) => void;
  readonly recordDigest?: ((digest: Uint8Array) => void) | undefined;
  /** Called after each batch of applied changes has been written from memory to the backend. */
  readonly flushed?: () => void;
}

interface Install {
  readonly persist: Persist;
  readonly incoming: ReceivedSnapshot;
  readonly resolve: () => void;
}

export class Durability {
  /**
   * The constructor's options. The initial state machine (`state`) is left out, because a reference
   * here would keep it in memory after a snapshot from the leader has replaced it.
   */
  readonly #options: Omit<DurabilityOptions, 'state'>;
  #state: StateMachine;
  #isReplaced = new AbortController();
  #stage: 'idle' | 'flush' | 'mark' | 'release' | 'install' = 'idle';
  /**
   * Settles when the current background work has ended. That is either a write of the applied state
   * to the backend, with any WAL snapshot record that follows it, or the installation of a received
   * snapshot.
   */
  #stages: Promise<void> | null = null;
  /** The last queued WAL write, or `null` if none is pending. */
  #write: Promise<void> | null = null;
  /**
   * The callers of `flush`, which wait for the applied state to be written to the backend. A write
   * that is already running serves only the callers that came before it began, because it does not
   * contain the entries that were applied since.
   */
  #flushWaiters: {
    readonly withSnapshotRecord: boolean;
    readonly resolve: () => void;
    readonly reject: (error: unknown) => void;
  }[] = [];
  /**
   * The request to install a received snapshot, or `null` if there is none. The installation is
   * either running, or is waiting until the current write to the backend has finished.
   */
  #install: Install | null = null;
  #flushedIndex: Index;
  #flushedMs: number;
  #snapshotRecordIndex: Index;
  #isAbandoned = false;
  #isStagingDue = false;

  constructor({ state, ...options }: DurabilityOptions) {
    this.#options = options;
    this.#state = state;
    this.#state.v2?.backlog.allow();
    this.#flushedIndex = state.appliedIndex;
    this.#flushedMs = options.clock.monotonic();
    this.#snapshotRecordIndex = options.snapshotIndex;
    // Store the state digest now, instead of waiting for the first flush. A rebuilt backend is
    // verified against the digest, and a backend that another program has written has none yet.
    const digest = digestRow(state);
    if (digest !== null) options.recordDigest?.(digest.value);
  }

  /** The current state machine. Installing a snapshot replaces it. */
  get state(): StateMachine {
    return this.#state;
  }

  /** Aborted when a snapshot replaces the current state machine. */
  get replaced(): AbortSignal {
    return this.#isReplaced.signal;
  }

  /**
   * Appends Raft's entries and hard state to the WAL. Returns `null` instead of a promise if the
   * write has completed synchronously. Throws or rejects on a disk error.
   */
  append(persist: Persist): Promise<void> | null {
    assert(persist.snapshot === null, 'a state is not appended but installed');
    assert(this.#install === null, 'nothing is appended during an install');
    return this.#enqueueWalWrite(() => this.#options.wal.append(persist));
  }

  /** Replaces the state machine with a received snapshot, then writes `persist` to the WAL. */
  install(persist: Persist, incoming: ReceivedSnapshot): Promise<void> {
    assert(this.#install === null, 'one state is installed at a time');
    return new Promise((resolve) => {
      this.#install = { persist, incoming, resolve };
      this.advance();
    });
  }

  /**
   * Resolves once the effects of all entries applied so far are durable in the backend. With
   * `withSnapshotRecord`, it also writes a snapshot record to the WAL before it resolves. Rejects
   * with `stopped` if the member fails.
   */
  flush(withSnapshotRecord = false): Promise<void> {
    if (this.#isAbandoned) return Promise.reject(errors.stopped);
    return new Promise((resolve, reject) => {
      this.#flushWaiters.push({ withSnapshotRecord, resolve, reject });
      this.advance();
    });
  }

  /**
   * Starts the installation of a snapshot, or else a flush, if one is due. The replica's loop calls
   * this after each turn, and it is called again whenever that background work finishes.
   *
   * Both need a state that corresponds to exactly one applied index. So they wait while an entry is
   * partly applied, and while the v2 store has applied entries whose rows it has not produced yet.
   */
  advance(nowMs = this.#options.clock.monotonic()): void {
    const { wal, failed } = this.#options;
    // The WAL preallocates its next segment in the background, so it can fail while no append is
    // running. Such a failure is noticed here.
    if (wal.failure !== null) failed(wal.failure);
    if (this.#state.v2?.backlog.isEmpty === false) return this.#stageSoon(this.#state.v2.backlog);
    if (this.#stage !== 'idle' || this.#isAbandoned) return;
    if (this.#state.isApplying) return;
    if (this.#install !== null) this.#begin(this.#installSnapshot(this.#install));
    else if (this.#isFlushDue(nowMs)) this.#begin(this.#checkpoint());
  }

  /**
   * Called when the member fails or simulates a crash. Prevents further writes to the backend, and
   * rejects the callers that are waiting for one.
   */
  abandon(): void {
    this.#isAbandoned = true;
    for (const { reject } of this.#flushWaiters.splice(0)) reject(errors.stopped);
  }

  /**
   * Writes the applied state to the backend unless the member has failed, and waits for the writes
   * that are in flight.
   */
  async close(): Promise<void> {
    try {
      if (!this.#isAbandoned) await this.flush();
    } finally {
      this.#isAbandoned = true;
      await Promise.allSettled([this.#stages, this.#write]);
    }
  }

  /**
   * Drains the v2 store's backlog, which is a queue of backend writes for v2 entries that are
   * already applied in memory. Each write is moved into the next batch for the disk. The work is
   * done in slices of limited time, between which the event loop runs.
   */
  #stageSoon(backlog: RowBacklog): void {
    if (this.#isStagingDue) return;
    this.#isStagingDue = true;
    const { clock, failed } = this.#options;
    clock.defer(() => {
      this.#isStagingDue = false;
      if (this.#isAbandoned) return;
      try {
        const untilMs = clock.monotonic() + limits.turnMsMax;
        do backlog.step();
        while (!backlog.isEmpty && clock.monotonic() < untilMs);
        this.advance();
      } catch (error) {
        failed(error);
      }
    });
  }

  #begin(stages: Promise<void>): void {
    this.#stages = stages.then(
      () => {
        this.#stage = 'idle';
        this.advance();
      },
      (error: unknown) => this.#options.failed(error),
    );
  }

  #isFlushDue(nowMs: number): boolean {
    const { rows, appliedIndex, store } = this.#state;
    if (this.#flushWaiters.length > 0) return true;
    const pastMs = nowMs - this.#flushedMs;
    if (pastMs >= limits.checkpointIntervalMs && store.isCheckpointDue) return true;
    if (rows.stagedRows === 0 && appliedIndex === this.#flushedIndex) return false;
    return (
      this.#isSnapshotRecordDue(appliedIndex) ||
      rows.stagedRows >= limits.stagedRowsFlush ||
      rows.stagedBytes >= limits.stagedBytesFlush ||
      pastMs >= limits.flushIntervalMs
    );
  }

  #isSnapshotRecordDue(index: Index): boolean {
    const { raft, wal, snapshotEntries } = this.#options;
    const bytesMax = raft.isSingleMember
      ? limits.walBytesPerSnapshotAloneMax
      : limits.walBytesPerSnapshotMax;
    return index - this.#snapshotRecordIndex > snapshotEntries || wal.bytesSinceSnapshot > bytesMax;
  }

  /**
   * Writes the applied state to the backend. If a snapshot record is due or requested, then also
   * writes that record to the WAL, and lets the WAL delete the segments before it.
   */
  async #checkpoint(): Promise<void> {
    const { clock, raft, wal, observer } = this.#options;
    this.#stage = 'flush';
    const { position, rows, store, leaving } = this.#state;
    assert(position.index <= raft.durableIndex, 'what is applied is durable in the log');
    const waiterCount = this.#flushWaiters.length;
    this.#flushedMs = clock.monotonic();
    const digest = digestRow(this.#state);
    const local = store.checkpointRows().concat(digest ?? [], leaving.takeRows());
    await rows.flush(positionRows(position), local);
    if (digest !== null) this.#options.recordDigest?.(digest.value);
    this.#flushedIndex = position.index;
    observer.rowsFlushed((clock.monotonic() - this.#flushedMs) / 1000);
    this.#options.flushed?.();
    const needsSnapshotRecord = this.#flushWaiters
      .slice(0, waiterCount)
      .some(({ withSnapshotRecord }) => withSnapshotRecord);
    const resolveWaiters = (): void => {
      for (const { resolve } of this.#flushWaiters.splice(0, waiterCount)) resolve();
    };
    if (!needsSnapshotRecord) resolveWaiters();
    if (!needsSnapshotRecord && !this.#isSnapshotRecordDue(position.index)) return;

    this.#stage = 'mark';
    await this.#enqueueWalWrite(() => wal.saveSnapshot(position));
    this.#snapshotRecordIndex = position.index;
    if (needsSnapshotRecord) resolveWaiters();

    this.#stage = 'release';
    await wal.release(position.index);
    observer.snapshotSaved(position.index);
  }

  async #installSnapshot({ persist, incoming, resolve }: Install): Promise<void> {
    const { wal, compaction } = this.#options;
    const { state, replacement } = incoming;
    const { position } = state;
    const former = this.#state;
    this.#stage = 'install';
    assert(this.#write === null, 'nothing is appended during an install');
    await compaction.stop();
    await replacement.commit(() => {
      state.inherit(former);
      state.v2?.backlog.allow();
      this.#state = state;
      this.#isReplaced.abort();
      this.#isReplaced = new AbortController();
    });
    if ((persist.hardState?.commit ?? 0) > position.index) {
      reached('a snapshot is installed with later committed entries');
    }
    // The snapshot replaces the log, so the next start must read the WAL from this snapshot record
    // on. The hard state that is written with the record gets the snapshot's index as its commit
    // index. Raft's commit index may be higher, but the entries after the snapshot are not in the
    // WAL yet, and a crash before they are would leave a commit index beyond the end of the log.
    const hardState = persist.hardState && { ...persist.hardState, commit: position.index };
    await wal.saveSnapshot(position, hardState);
    await wal.append(persist);
    await wal.release(position.index);
    // Replacing the state machine has cancelled the HashKV computations on the old store. Wait
    // until they have actually stopped.
    await former.store.whenHashed();
    this.#flushedIndex = position.index;
    this.#snapshotRecordIndex = position.index;
    this.#install = null;
    resolve();
  }

  /**
   * Runs `write` once all earlier WAL writes have completed. Returns `null` instead of a promise if
   * there were none and `write` has completed synchronously.
   */
  #enqueueWalWrite(write: () => Promise<void> | null): Promise<void> | null {
    const pending = this.#write === null ? write() : this.#write.then(() => write() ?? undefined);
    this.#write = pending;
    const done = (): void => {
      if (this.#write === pending) this.#write = null;
    };
    pending?.then(done, done);
    return pending;
  }
}
