/** Runs scheduled MVCC compactions one at a time, pausing between batches. */

import { errors } from '../../base/errors.ts';
import type { Clock } from '../../base/ports.ts';
import { isDamage, pause, workClock } from '../../base/ports.ts';
import type { Revision } from '../../base/types.ts';
import type { CompactionProgress, FinishedCompaction } from '../../mvcc/compaction.ts';
import type { KvStore } from '../../mvcc/store.ts';

export interface CompactionObserver {
  began(revision: Revision): void;
  /** Reports how long the compaction of the key index took. */
  indexTrimmed(milliseconds: number): void;
  /** Reports how long it took to compact one batch of revisions in the backend. */
  batchCompacted(milliseconds: number): void;
  /**
   * Reports the result of a compaction, and how long its work in the backend took. That time runs
   * from the end of the key index's compaction, and includes the pauses between batches.
   */
  finished(compaction: FinishedCompaction, milliseconds: number): void;
}

interface CompactionRunnerOptions {
  readonly clock: Clock;
  readonly pauseMs: number;
  readonly stopping: AbortSignal;
  readonly observer: CompactionObserver;
  readonly failed: (error: unknown) => void;
}

const DAMAGE_RETRY_MS = 10_000;

export class CompactionRunner {
  readonly #options: CompactionRunnerOptions;
  #running: Promise<void> | null = null;
  #stop = new AbortController();

  constructor(options: CompactionRunnerOptions) {
    this.#options = options;
    // Forward the member's shutdown to the running compaction.
    const { stopping } = options;
    stopping.addEventListener('abort', () => this.#stop.abort(stopping.reason), { once: true });
  }

  start(store: KvStore): void {
    const { clock, pauseMs, stopping, failed } = this.#options;
    if (this.#running !== null || stopping.aborted || !store.compactionPending) return;
    this.#stop = new AbortController();
    const { signal } = this.#stop;
    const stopwatch = new Stopwatch(this.#options);
    const between = async (): Promise<void> => {
      await pause(workClock(clock), pauseMs, signal);
      stopwatch.paused();
    };
    // If the compaction reads corrupt data, try it again later instead of failing the member. The
    // backend reports the corruption itself, and a delayed compaction costs only disk space.
    const postpone = (error: unknown): Promise<void> =>
      isDamage(error) ? pause(clock, DAMAGE_RETRY_MS, signal) : Promise.reject(error);
    const running = store.runCompaction(between, signal, stopwatch).catch(postpone);
    this.#running = running.then(
      () => {
        this.#running = null;
        // Start the next compaction, if one was scheduled while this one was finishing. It could
        // not start then, because only one compaction runs at a time.
        if (!signal.aborted) this.start(store);
      },
      (error: unknown) => {
        this.#running = null;
        failed(error);
      },
    );
  }

  /**
   * Interrupts the running compaction and waits until it has stopped. The compaction stays
   * scheduled in the store, so the next call of `start` resumes it.
   */
  async stop(): Promise<void> {
    // Pass an existing error as the reason. Otherwise `abort` would create a new error, whose stack
    // trace refers to the caller's closures. That would keep a state machine in memory after a
    // snapshot has replaced it.
    this.#stop.abort(errors.stopped);
    await this.#running;
  }
}

class Stopwatch implements CompactionProgress {
  readonly #clock: Clock;
  readonly #observer: CompactionObserver;
  #trimmedMs = 0;
  #stepMs = 0;

  constructor({ clock, observer }: CompactionRunnerOptions) {
    this.#clock = clock;
    this.#observer = observer;
  }

  began(revision: Revision): void {
    this.#stepMs = this.#clock.monotonic();
    this.#observer.began(revision);
  }

  indexTrimmed(): void {
    this.#observer.indexTrimmed(this.#step());
    this.#trimmedMs = this.#stepMs;
  }

  batchCompacted(): void {
    this.#observer.batchCompacted(this.#step());
  }

  paused(): void {
    this.#step();
  }

  finished(compaction: FinishedCompaction): void {
    this.#observer.finished(compaction, this.#clock.monotonic() - this.#trimmedMs);
  }

  #step(): number {
    const before = this.#stepMs;
    this.#stepMs = this.#clock.monotonic();
    return this.#stepMs - before;
  }
}
