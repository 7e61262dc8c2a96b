/**
 * Runs a task at an interval, driven by the caller's ticks. Runs never overlap: if the task falls
 * due during a run, it runs once afterwards.
 */

import { errors } from '../base/errors.ts';

/** Named background tasks. Each is called once per heartbeat interval, and may run for longer. */
export type BackgroundTasks = Readonly<Record<string, (nowMs: number) => void | Promise<void>>>;

interface PeriodicWork {
  /** The time from the start of one run to the start of the next. 0 disables the task. */
  readonly intervalMs: number;
  /** Must settle soon after the signal is aborted. Errors after the abort are ignored. */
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

  /** Starts a run if one is due, and returns its promise. Errors after `close` are ignored. */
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

  /** Aborts the current run, waits for it, and prevents further runs. */
  async close(): Promise<void> {
    this.#stop.abort(errors.stopped);
    await this.#inFlight?.catch(() => {});
  }
}
