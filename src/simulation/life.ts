/**
 * A simulated process from start to exit: its clock, and the entry point of all its events. After
 * exit it receives nothing. While paused or blocked it receives events later, in the same order.
 * Its timers may fire late, and missed intervals are not made up.
 */

import type { Clock, Stop } from '../base/ports.ts';
import type { Timeline } from '../platform/timeline.ts';

/** The wall clock at the beginning of a run. */
export const EPOCH_MS = 1_700_000_000_000;

export class Life {
  readonly #timeline: Timeline;
  readonly #ran: () => void;
  readonly #lateMs: () => number;
  readonly #onEnd = new Set<() => void>();
  #isOver = false;
  #isPaused = false;
  #backlog: (() => void)[] = [];
  #heldUntilMs = 0;
  #refs = 0;
  readonly clock: Clock;
  /** Runs each event of this process. */
  enter: (event: () => void) => void = call;

  /**
   * `ran` is called in every event that has reached this process; `lateMs` says how late the next
   * call of a timer is.
   */
  constructor(timeline: Timeline, ran: () => void, lateMs: () => number = () => 0) {
    this.#timeline = timeline;
    this.#ran = ran;
    this.#lateMs = lateMs;
    this.clock = {
      now: () => EPOCH_MS + this.#timeline.nowMs,
      monotonic: () => this.#localMs(),
      every: (ms, fn) => this.#every(ms, fn),
      defer: (fn) => this.after(0, fn),
    };
  }

  get isOver(): boolean {
    return this.#isOver;
  }

  get isPaused(): boolean {
    return this.#isPaused;
  }

  /** Milliseconds from now until this process, if it is held up, goes on. */
  get lagMs(): number {
    return this.#localMs() - this.#timeline.nowMs;
  }

  /** Whether a timer or a call is pending that would keep a Node process from exiting. */
  get hasRefs(): boolean {
    return this.#refs > 0;
  }

  /** Counts such a timer or call until the result is called. */
  ref(): Stop {
    let count = 1;
    this.#refs++;
    return () => {
      this.#refs -= count;
      count = 0;
    };
  }

  /** Runs `fn` in this process as soon as it listens. */
  run(fn: () => void): void {
    if (this.#isOver) return;
    if (this.#isPaused) {
      this.#backlog.push(fn);
    } else if (this.#heldUntilMs > this.#timeline.nowMs) {
      this.#timeline.at(this.#heldUntilMs, () => this.run(fn));
    } else {
      this.enter(fn);
      this.#ran();
    }
  }

  after(ms: number, fn: () => void): void {
    this.#timeline.after(ms + this.lagMs, () => this.run(fn));
  }

  /** Never resolves when the process ends before. */
  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.after(ms, resolve));
  }

  /** A turn, or a call of the operating system, that does not end for so long. */
  hold(ms: number): void {
    this.#heldUntilMs = this.#localMs() + ms;
  }

  pause(): void {
    this.#isPaused = true;
  }

  resume(): void {
    if (!this.#isPaused) return;
    this.#isPaused = false;
    const backlog = this.#backlog;
    this.#backlog = [];
    for (const fn of backlog) this.after(0, fn);
  }

  /** `fn` is called when the process ends, however that comes. */
  onEnd(fn: () => void): () => void {
    if (this.#isOver) fn();
    else this.#onEnd.add(fn);
    return () => this.#onEnd.delete(fn);
  }

  end(): void {
    if (this.#isOver) return;
    this.#isOver = true;
    this.#backlog = [];
    for (const fn of this.#onEnd) fn();
    this.#onEnd.clear();
  }

  #localMs(): number {
    return Math.max(this.#timeline.nowMs, this.#heldUntilMs);
  }

  #every(ms: number, fn: () => void): () => void {
    let isStopped = false;
    const fire = (): void => {
      if (isStopped) return;
      fn();
      if (!isStopped) next();
    };
    // Input that was waiting for the process comes first, as with the real clock.
    const due = (): void => (this.#timeline.hasDue ? this.after(0, fire) : fire());
    const next = (): void => this.after(ms + this.#lateMs(), due);
    next();
    return () => {
      isStopped = true;
    };
  }
}

function call(fn: () => void): void {
  fn();
}
