/**
 * The one way to the disk. The log and the state behind it each do one thing at a time:
 *
 *   log:    idle → append → idle
 *   state:  idle → flush → mark → release → idle
 *           idle → install → idle
 *
 * Clients wait for appends, so an append waits for nothing but another write of the log. Meanwhile
 * rows are flushed to the engine, in one synced batch with the position up to which entries are
 * applied. Every --snapshot-count entries, or when it has grown long, the log then gets a mark of
 * that position, from which the next start reads it, and lets go of what lies before. An install
 * puts another member's state in the place of this one's, and a mark of it in the log.
 *
 * Invariants: only what is durable in the log is flushed; marks ascend and never pass what the
 * engine holds; nothing is flushed, marked or appended during an install; only what a mark covers
 * is released. After a failure nothing is begun any more, and the owner ends the member.
 */

import { assert } from '../base/assert.ts';
import { errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { Clock, Replacement } from '../base/ports.ts';
import type { Index } from '../base/types.ts';
import type { Persist, Raft } from '../raft/raft.ts';
import type { Wal } from '../wal/wal.ts';
import type { CompactionRunner } from './compaction-runner.ts';
import { positionRows } from './position.ts';
import { digestRow } from './state-digest.ts';
import type { StateMachine } from './state-machine.ts';
import type { RowBacklog } from './v2-port.ts';

export interface DurabilityObserver {
  rowsFlushed(seconds: number): void;
  snapshotSaved(index: Index): void;
}

/** A state that was received, checked and loaded, but is not this member's yet. */
export interface IncomingState {
  readonly state: StateMachine;
  /** Its rows, which are not the engine's yet. */
  readonly replacement: Replacement;
}

export interface DurabilityOptions {
  readonly clock: Pick<Clock, 'monotonic' | 'defer'>;
  readonly raft: Pick<Raft, 'durableIndex' | 'isAlone'>;
  readonly wal: Wal;
  readonly state: StateMachine;
  /** Of the newest mark in the log. */
  readonly snapshotIndex: Index;
  readonly snapshotEntries: number;
  readonly observer: DurabilityObserver;
  /** Changes rows beside the applying of entries, and must not while they are replaced. */
  readonly compaction: Pick<CompactionRunner, 'stop'>;
  readonly failed: (error: unknown) => void;
  readonly recordDigest?: ((digest: Uint8Array) => void) | undefined;
}

interface Install {
  readonly persist: Persist;
  readonly incoming: IncomingState;
  readonly resolve: () => void;
}

export class Durability {
  readonly #options: DurabilityOptions;
  #state: StateMachine;
  #isReplaced = new AbortController();
  #stage: 'idle' | 'flush' | 'mark' | 'release' | 'install' = 'idle';
  /** The stages under way, up to the next 'idle'. */
  #stages: Promise<void> | null = null;
  /** The last write of the log that was asked for, until it is done. */
  #write: Promise<void> | null = null;
  /** Who waits for a flush; the one under way is for the first of them. */
  #asked: {
    readonly marks: boolean;
    readonly resolve: () => void;
    readonly reject: (error: unknown) => void;
  }[] = [];
  /** What waits for 'idle', and is then installed. */
  #install: Install | null = null;
  #flushedIndex: Index;
  #flushedMs: number;
  #markedIndex: Index;
  #isAbandoned = false;
  #isStagingDue = false;

  constructor(options: DurabilityOptions) {
    this.#options = options;
    this.#state = options.state;
    this.#state.v2?.backlog.allow();
    this.#flushedIndex = options.state.appliedIndex;
    this.#flushedMs = options.clock.monotonic();
    this.#markedIndex = options.snapshotIndex;
    // A state that another program has written has no digest yet.
    const digest = digestRow(options.state);
    if (digest !== null) options.recordDigest?.(digest.value);
  }

  /** This member's state: the one pointer to it, which an install swaps. */
  get state(): StateMachine {
    return this.#state;
  }

  /** Aborted when another state takes the place of the present one. */
  get replaced(): AbortSignal {
    return this.#isReplaced.signal;
  }

  /** Null: it is durable already. Throws, or rejects, when the disk fails. */
  append(persist: Persist): Promise<void> | null {
    assert(persist.snapshot === null, 'a state is not appended but installed');
    assert(this.#install === null, 'nothing is appended during an install');
    return this.#inLog(() => this.#options.wal.append(persist));
  }

  /** Puts a received state, and what Raft has to say with it, in the place of state and log. */
  install(persist: Persist, incoming: IncomingState): Promise<void> {
    assert(this.#install === null, 'one state is installed at a time');
    return new Promise((resolve) => {
      this.#install = { persist, incoming, resolve };
      this.advance();
    });
  }

  /**
   * Makes everything applied so far durable in the engine, and with `marks` writes a snapshot
   * record to the WAL. Rejects when the member fails.
   */
  flush(marks = false): Promise<void> {
    if (this.#isAbandoned) return Promise.reject(errors.stopped);
    return new Promise((resolve, reject) => {
      this.#asked.push({ marks, resolve, reject });
      this.advance();
    });
  }

  /**
   * Begins what is due. Called after each turn, and whenever something has come to its end. What
   * begins here takes or replaces the state as it is: it has to stand between two entries.
   */
  advance(): void {
    const { wal, failed } = this.#options;
    // The log also writes ahead of its appends, and may fail while nobody appends.
    if (wal.failure !== null) failed(wal.failure);
    if (this.#state.v2?.backlog.isEmpty === false) return this.#stageSoon(this.#state.v2.backlog);
    if (this.#stage !== 'idle' || this.#isAbandoned) return;
    if (this.#state.isApplying) return;
    if (this.#install !== null) this.#begin(this.#replace(this.#install));
    else if (this.#isFlushDue()) this.#begin(this.#checkpoint());
  }

  /** Nothing is begun any more. */
  abandon(): void {
    this.#isAbandoned = true;
    for (const { reject } of this.#asked.splice(0)) reject(errors.stopped);
  }

  /** Everything applied is durable, unless the member has failed, and nothing is under way. */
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
    if (this.#asked.length > 0) return true;
    const pastMs = this.#options.clock.monotonic() - this.#flushedMs;
    if (store.isCheckpointDue && pastMs >= limits.checkpointIntervalMs) return true;
    if (rows.stagedRows === 0 && appliedIndex === this.#flushedIndex) return false;
    return (
      this.#isMarkDue(appliedIndex) ||
      rows.stagedRows >= limits.stagedRowsFlush ||
      rows.stagedBytes >= limits.stagedBytesFlush ||
      pastMs >= limits.flushIntervalMs
    );
  }

  /** Whether a start would have too much of the log to read behind its last mark. */
  #isMarkDue(index: Index): boolean {
    const { raft, wal, snapshotEntries } = this.#options;
    const bytesMax = raft.isAlone ? limits.walUnmarkedBytesAloneMax : limits.walUnmarkedBytesMax;
    return index - this.#markedIndex > snapshotEntries || wal.unmarkedBytes > bytesMax;
  }

  async #checkpoint(): Promise<void> {
    const { clock, raft, wal, observer } = this.#options;
    this.#stage = 'flush';
    const { position, rows, store } = this.#state;
    assert(position.index <= raft.durableIndex, 'what is applied is durable in the log');
    const asked = this.#asked.length;
    this.#flushedMs = clock.monotonic();
    const digest = digestRow(this.#state);
    await rows.flush(positionRows(position), store.checkpointRows().concat(digest ?? []));
    if (digest !== null) this.#options.recordDigest?.(digest.value);
    this.#flushedIndex = position.index;
    observer.rowsFlushed((clock.monotonic() - this.#flushedMs) / 1000);
    const mustMark = this.#asked.slice(0, asked).some(({ marks }) => marks);
    const answer = (): void => {
      for (const { resolve } of this.#asked.splice(0, asked)) resolve();
    };
    if (!mustMark) answer();
    if (!mustMark && !this.#isMarkDue(position.index)) return;

    this.#stage = 'mark';
    await this.#inLog(() => wal.saveSnapshot(position));
    this.#markedIndex = position.index;
    if (mustMark) answer();

    this.#stage = 'release';
    await wal.release(position.index);
    observer.snapshotSaved(position.index);
  }

  async #replace({ persist, incoming, resolve }: Install): Promise<void> {
    const { wal, compaction } = this.#options;
    const { state, replacement } = incoming;
    const { position } = state;
    const former = this.#state;
    this.#stage = 'install';
    assert(this.#write === null, 'nothing is appended during an install');
    await compaction.stop();
    await replacement.commit(() => {
      state.succeed(former);
      state.v2?.backlog.allow();
      this.#state = state;
      this.#isReplaced.abort();
      this.#isReplaced = new AbortController();
    });
    // From here on the log can only be read from this mark.
    await wal.saveSnapshot(position, persist.hardState);
    await wal.append(persist);
    await wal.release(position.index);
    // It has been told to stop.
    await former.store.whenHashed();
    this.#flushedIndex = position.index;
    this.#markedIndex = position.index;
    this.#install = null;
    resolve();
  }

  /** One write of the log at a time, in the order of asking. */
  #inLog(write: () => Promise<void> | null): Promise<void> | null {
    const pending = this.#write === null ? write() : this.#write.then(() => write() ?? undefined);
    this.#write = pending;
    const done = (): void => {
      if (this.#write === pending) this.#write = null;
    };
    pending?.then(done, done);
    return pending;
  }
}
