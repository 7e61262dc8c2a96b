/** Carries out the compactions that were scheduled, one at a time, with pauses for other work. */

import type { Clock } from '../base/ports.ts';
import { isDamage, pause } from '../base/ports.ts';
import type { Revision } from '../base/types.ts';
import type { CompactionProgress, FinishedCompaction } from '../mvcc/compaction.ts';
import type { KvStore } from '../mvcc/store.ts';

/** What compactions cost and did. */
export interface CompactionObserver {
  began(revision: Revision): void;
  /** Milliseconds for which the index was trimmed. */
  indexTrimmed(milliseconds: number): void;
  /** Milliseconds that one step over the rows took. */
  rowsSeen(milliseconds: number): void;
  /** Milliseconds since the index was trimmed, pauses included. */
  finished(compaction: FinishedCompaction, milliseconds: number): void;
}

export interface CompactionRunnerOptions {
  readonly clock: Clock;
  readonly pauseMs: number;
  readonly stopping: AbortSignal;
  readonly observer: CompactionObserver;
  readonly failed: (error: unknown) => void;
}

const DAMAGE_RETRY_MS = 10_000;

export class CompactionRunner {
  readonly #options: CompactionRunnerOptions;
  #underWay: Promise<void> | null = null;
  #stop = new AbortController();

  constructor(options: CompactionRunnerOptions) {
    this.#options = options;
    // On Node 20, `AbortSignal.any` would leave a reference in `stopping` for every compaction.
    const { stopping } = options;
    stopping.addEventListener('abort', () => this.#stop.abort(stopping.reason), { once: true });
  }

  /** Begins if there is something to do and nothing under way. */
  start(store: KvStore): void {
    const { clock, pauseMs, stopping, failed } = this.#options;
    if (this.#underWay !== null || stopping.aborted || !store.compactionPending) return;
    this.#stop = new AbortController();
    const { signal } = this.#stop;
    const stopwatch = new Stopwatch(this.#options);
    const between = async (): Promise<void> => {
      await pause(clock, pauseMs, signal);
      stopwatch.paused();
    };
    // The engine has reported the damage. Until it is repaired, only space is lost.
    const postpone = (error: unknown): Promise<void> =>
      isDamage(error) ? pause(clock, DAMAGE_RETRY_MS, signal) : Promise.reject(error);
    const running = store.runCompaction(between, signal, stopwatch).catch(postpone);
    this.#underWay = running.then(
      () => {
        this.#underWay = null;
        // One that was scheduled while the last one was ending.
        if (!signal.aborted) this.start(store);
      },
      (error: unknown) => {
        this.#underWay = null;
        failed(error);
      },
    );
  }

  /** What is left is done after the next `start`. */
  async stop(): Promise<void> {
    this.#stop.abort();
    await this.#underWay;
  }
}

/** Measures one run. */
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

  rowsSeen(): void {
    this.#observer.rowsSeen(this.#step());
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
