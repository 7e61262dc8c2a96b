/** A clock that moves only when a test says so. Deferred work runs in `settle`. */

import type { Clock, Stop } from '../../src/base/ports.ts';

interface Timer {
  readonly everyMs: number;
  readonly fn: () => void;
  dueMs: number;
}

export class HandClock implements Clock {
  #nowMs = 1_700_000_000_000;
  readonly #startMs = this.#nowMs;
  readonly #timers = new Set<Timer>();
  #deferred: (() => void)[] = [];
  /** How far each read of the clock advances it, to simulate slow code. */
  msPerLook = 0;

  readonly now = (): number => this.#nowMs;

  readonly monotonic = (): number => {
    this.#nowMs += this.msPerLook;
    return this.#nowMs - this.#startMs;
  };

  readonly every = (ms: number, fn: () => void): Stop => {
    const timer: Timer = { everyMs: ms, fn, dueMs: this.#nowMs + ms };
    this.#timers.add(timer);
    return () => this.#timers.delete(timer);
  };

  readonly defer = (fn: () => void): void => {
    this.#deferred.push(fn);
  };

  get timerCount(): number {
    return this.#timers.size;
  }

  /** Runs deferred work, and what follows from it, until there is none. */
  async settle(): Promise<void> {
    for (;;) {
      await new Promise((resolve) => setImmediate(resolve));
      const deferred = this.#deferred;
      if (deferred.length === 0) return;
      this.#deferred = [];
      for (const fn of deferred) fn();
    }
  }

  /** Advances the clock one timer at a time, and runs deferred work after each. */
  async advance(ms: number): Promise<void> {
    const until = this.#nowMs + ms;
    for (;;) {
      let next: Timer | null = null;
      for (const timer of this.#timers) if (next === null || timer.dueMs < next.dueMs) next = timer;
      if (next === null || next.dueMs > until) break;
      this.#nowMs = Math.max(this.#nowMs, next.dueMs);
      next.dueMs += next.everyMs;
      next.fn();
      await this.settle();
    }
    this.#nowMs = Math.max(this.#nowMs, until);
    await this.settle();
  }

  /** Advances the clock without firing timers, like a blocked event loop or a suspended process. */
  stall(ms: number): void {
    this.#nowMs += ms;
    for (const timer of this.#timers) timer.dueMs = Math.max(timer.dueMs, this.#nowMs);
  }

  /** Drops all timers and deferred work, as a process exit would. */
  clear(): void {
    this.#timers.clear();
    this.#deferred = [];
  }
}
