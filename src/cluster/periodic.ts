/**
 * Runs a task at an interval. There is no timer here: the owner calls `tick` with the current time.
 * Two runs of the task never overlap. If the task becomes due while it is still running, it runs
 * once more after the current run has finished.
 */

import { errors } from '../base/errors.ts';

/**
 * Background tasks, by name. The member calls each task once per heartbeat interval, even if the
 * promise from the previous call has not settled yet. A task that is turned off is `null`.
 */
export type BackgroundTasks = Readonly<Record<string, BackgroundTask | null>>;

type BackgroundTask = (nowMs: number) => void | Promise<void>;

interface PeriodicWork {
  /** The time from one start of the task to its next start. 0 disables the task. */
  readonly intervalMs: number;
  /**
   * The task itself. It must settle soon after the signal is aborted, because `close` waits for it.
   * An error that it throws after the abort is ignored.
   */
  readonly run: (signal: AbortSignal) => Promise<void>;
}

export class Periodic {
  readonly #work: PeriodicWork;
  readonly #stop = new AbortController();
  #startedMs: number | null = null;
  #inFlight: Promise<void> | null = null;

  constructor(work: PeriodicWork) {
    this.#work = work;
  }

  get backgroundTask(): BackgroundTask | null {
    return this.#work.intervalMs === 0 ? null : this.tick.bind(this);
  }

  /**
   * Starts the task if it is due, and returns a promise that settles when the task does. If the
   * task fails after `close` was called, the error is ignored.
   */
  tick(now: number): Promise<void> | undefined {
    const { intervalMs } = this.#work;
    this.#startedMs ??= now;
    if (intervalMs === 0) return;
    if (this.#inFlight !== null || now - this.#startedMs < intervalMs) return;
    this.#startedMs = now;
    return this.#run();
  }

  async #run(): Promise<void> {
    const { signal } = this.#stop;
    if (signal.aborted) return;
    const running = this.#work.run(signal);
    this.#inFlight = running;
    try {
      await running;
    } catch (error) {
      if (!signal.aborted) throw error;
    } finally {
      this.#inFlight = null;
    }
  }

  /** Aborts the task if it is running, waits for it to end, and prevents it from starting again. */
  async close(): Promise<void> {
    this.#stop.abort(errors.stopped);
    await this.#inFlight?.catch(() => {});
  }
}
