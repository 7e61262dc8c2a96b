/**
 * A simulated process from start to exit. It owns the process's clock and dispatches its events.
 * Events are dropped after exit, and are delayed in order while the process is paused or blocked.
 * Timers may fire late, and missed intervals are skipped.
 */

import type { Clock, Stop } from '../../base/ports.ts';
import type { Timeline } from '../../platform/timeline.ts';

/** The wall clock at the beginning of a run. */
export const EPOCH_MS = 1_700_000_000_000;

export class SimProcess {
  readonly #timeline: Timeline;
  readonly #afterEvent: () => void;
  readonly #lateMs: () => number;
  readonly #onExit = new Set<() => void>();
  #hasExited = false;
  #isPaused = false;
  #backlog: (() => void)[] = [];
  #blockedUntilMs = 0;
  #refs = 0;
  readonly clock: Clock;
  /** Wraps each event of this process. Workers override it to set their async context. */
  enter: (event: () => void) => void = call;
  /** Called for each event that has to wait because the process is paused or blocked. */
  onHeld: () => void = () => {};
  /** Called when the process's own code sleeps or blocks. */
  onWait: () => void = () => {};

  /** `afterEvent` is called after each event. `lateMs` returns how late the next timer fires. */
  constructor(timeline: Timeline, afterEvent: () => void, lateMs: () => number = () => 0) {
    this.#timeline = timeline;
    this.#afterEvent = afterEvent;
    this.#lateMs = lateMs;
    this.clock = {
      now: () => EPOCH_MS + this.#timeline.nowMs,
      monotonic: () => this.#localMs(),
      every: (ms, fn) => this.#every(ms, fn),
      defer: (fn) => this.after(0, fn),
    };
  }

  get hasExited(): boolean {
    return this.#hasExited;
  }

  get isPaused(): boolean {
    return this.#isPaused;
  }

  /** Whether any events are queued because the process was paused when they arrived. */
  get hasBacklog(): boolean {
    return this.#backlog.length > 0;
  }

  /** How much longer this process stays blocked, or 0 if it is not blocked. */
  get lagMs(): number {
    return this.#localMs() - this.#timeline.nowMs;
  }

  /** Whether a timer or a call is pending that would keep a Node process from exiting. */
  get hasRefs(): boolean {
    return this.#refs > 0;
  }

  /** Counts a pending timer or call for `hasRefs`, until the returned function is called. */
  ref(): Stop {
    let count = 1;
    this.#refs++;
    return () => {
      this.#refs -= count;
      count = 0;
    };
  }

  /** Runs `fn` in this process as soon as it is neither paused nor blocked. */
  run(fn: () => void): void {
    if (this.#hasExited) return;
    if (this.#isPaused) {
      this.#backlog.push(fn);
      this.onHeld();
    } else if (this.#blockedUntilMs > this.#timeline.nowMs) {
      this.#timeline.at(this.#blockedUntilMs, () => this.run(fn));
      this.onHeld();
    } else {
      this.enter(fn);
      this.#afterEvent();
    }
  }

  after(ms: number, fn: () => void): void {
    this.#timeline.after(ms + this.lagMs, () => this.run(fn));
  }

  /** Resolves after `ms` of simulated time, or never if the process exits first. */
  sleep(ms: number): Promise<void> {
    this.onWait();
    return new Promise((resolve) => this.after(ms, resolve));
  }

  /** Blocks the process's event loop for `ms`, like a long computation or system call. */
  block(ms: number): void {
    this.onWait();
    this.blockUntil(this.#localMs() + ms);
  }

  blockUntil(atMs: number): void {
    this.#blockedUntilMs = Math.max(this.#blockedUntilMs, atMs);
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

  /** Calls `fn` when the process exits for any reason, or immediately if it already has. */
  onExit(fn: () => void): () => void {
    if (this.#hasExited) fn();
    else this.#onExit.add(fn);
    return () => this.#onExit.delete(fn);
  }

  exit(): void {
    if (this.#hasExited) return;
    this.#hasExited = true;
    this.#backlog = [];
    for (const fn of this.#onExit) fn();
    this.#onExit.clear();
  }

  #localMs(): number {
    return Math.max(this.#timeline.nowMs, this.#blockedUntilMs);
  }

  #every(ms: number, fn: () => void): () => void {
    let isStopped = false;
    const fire = (): void => {
      if (isStopped) return;
      fn();
      if (!isStopped) next();
    };
    // Pending input is handled before the timer fires, as with the real clock.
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
