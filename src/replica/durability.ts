/**
 * Orders the replica's writes to the WAL and the backend. WAL writes run one at a time.
 *
 * Clients wait for WAL appends, so an append waits only for another WAL write. Meanwhile, the
 * following stages run in the background, one at a time:
 * - flush: writes the staged rows and the applied index in one synced batch.
 * - mark: after a flush, writes a WAL snapshot record, where the next start's log begins. This
 *   happens every --snapshot-count entries, when the WAL has grown too much, or on request.
 * - release: releases the WAL segments before that record.
 * - install: replaces the state with a received snapshot, and writes its snapshot record.
 *
 * Invariants: only entries that are durable in the WAL are flushed. Snapshot records ascend and
 * never pass the backend. No other write runs during an install. Only segments covered by a
 * snapshot record are released. After a failure no flush or install starts, and the member stops.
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

/** A snapshot that is received, validated and loaded, but not installed yet. */
export interface ReceivedSnapshot {
  readonly state: StateMachine;
  /** The snapshot's rows, which replace the backend's on `commit`. */
  readonly replacement: Replacement;
}

interface DurabilityOptions {
  readonly clock: Pick<Clock, 'monotonic' | 'defer'>;
  readonly raft: Pick<Raft, 'durableIndex' | 'isSingleMember'>;
  readonly wal: Wal;
  readonly state: StateMachine;
  /** Index of the latest snapshot record in the WAL. */
  readonly snapshotIndex: Index;
  readonly snapshotEntries: number;
  readonly observer: DurabilityObserver;
  /** Compaction deletes rows in the background, so an install must stop it first. */
  readonly compaction: Pick<CompactionRunner, 'stop'>;
  readonly failed: (error: unknown) => void;
  readonly recordDigest?: ((digest: Uint8Array) => void) | undefined;
  /** Called after each flush of the staged rows. */
  readonly flushed?: () => void;
}

interface Install {
  readonly persist: Persist;
  readonly incoming: ReceivedSnapshot;
  readonly resolve: () => void;
}

export class Durability {
  readonly #options: DurabilityOptions;
  #state: StateMachine;
  #isReplaced = new AbortController();
  #stage: 'idle' | 'flush' | 'mark' | 'release' | 'install' = 'idle';
  /** Settles when the running stages have finished or failed. */
  #stages: Promise<void> | null = null;
  /** The last queued WAL write, or `null` if none is pending. */
  #write: Promise<void> | null = null;
  /** Callers waiting for a flush. A running flush serves only those queued before it began. */
  #flushWaiters: {
    readonly withSnapshotRecord: boolean;
    readonly resolve: () => void;
    readonly reject: (error: unknown) => void;
  }[] = [];
  /** The snapshot install that is running, or waiting for the 'idle' stage. */
  #install: Install | null = null;
  #flushedIndex: Index;
  #flushedMs: number;
  #snapshotRecordIndex: Index;
  #isAbandoned = false;
  #isStagingDue = false;

  constructor(options: DurabilityOptions) {
    this.#options = options;
    this.#state = options.state;
    this.#state.v2?.backlog.allow();
    this.#flushedIndex = options.state.appliedIndex;
    this.#flushedMs = options.clock.monotonic();
    this.#snapshotRecordIndex = options.snapshotIndex;
    // Record the digest now, because a backend that another program wrote has none yet.
    const digest = digestRow(options.state);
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

  /** Appends to the WAL. Returns `null` if it finished synchronously. Fails on a disk error. */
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
   * Makes everything applied so far durable in the backend. With `withSnapshotRecord`, it also
   * writes a snapshot record to the WAL. Rejects if the member fails.
   */
  flush(withSnapshotRecord = false): Promise<void> {
    if (this.#isAbandoned) return Promise.reject(errors.stopped);
    return new Promise((resolve, reject) => {
      this.#flushWaiters.push({ withSnapshotRecord, resolve, reject });
      this.advance();
    });
  }

  /**
   * Starts an install or a flush if one is due. Called after each turn and when the stages finish.
   * Both need a consistent state, so they wait for a partly applied entry and for unstaged v2 rows.
   */
  advance(): void {
    const { wal, failed } = this.#options;
    // The WAL preallocates in the background, so it can fail between appends.
    if (wal.failure !== null) failed(wal.failure);
    if (this.#state.v2?.backlog.isEmpty === false) return this.#stageSoon(this.#state.v2.backlog);
    if (this.#stage !== 'idle' || this.#isAbandoned) return;
    if (this.#state.isApplying) return;
    if (this.#install !== null) this.#begin(this.#installSnapshot(this.#install));
    else if (this.#isFlushDue()) this.#begin(this.#checkpoint());
  }

  /** Prevents further flushes and installs, and rejects the callers waiting for a flush. */
  abandon(): void {
    this.#isAbandoned = true;
    for (const { reject } of this.#flushWaiters.splice(0)) reject(errors.stopped);
  }

  /** Flushes the applied state unless the member has failed, and waits for writes in flight. */
  async close(): Promise<void> {
    try {
      if (!this.#isAbandoned) await this.flush();
    } finally {
      this.#isAbandoned = true;
      await Promise.allSettled([this.#stages, this.#write]);
    }
  }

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

  #isFlushDue(): boolean {
    const { rows, appliedIndex, store } = this.#state;
    if (this.#flushWaiters.length > 0) return true;
    const pastMs = this.#options.clock.monotonic() - this.#flushedMs;
    if (store.isCheckpointDue && pastMs >= limits.checkpointIntervalMs) return true;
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
    // The snapshot replaces the log, so recovery must start from this record. Its commit index is
    // capped at the snapshot, because the later entries are not in the WAL yet.
    const hardState = persist.hardState && { ...persist.hardState, commit: position.index };
    await wal.saveSnapshot(position, hardState);
    await wal.append(persist);
    await wal.release(position.index);
    // Wait until hash computations on the old store have stopped. The install cancelled them.
    await former.store.whenHashed();
    this.#flushedIndex = position.index;
    this.#snapshotRecordIndex = position.index;
    this.#install = null;
    resolve();
  }

  /** Serializes WAL writes in call order. */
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
