/**
 * Virtual time, for the simulation and for embedded members whose time a test holds: one queue of
 * events, ordered by time and then by the order of asking. Between two events everything that they
 * have made runnable runs to its end.
 */

import { Heap } from '../base/heap.ts';

interface Due {
  readonly atMs: number;
  readonly order: number;
  readonly run: () => void;
}

/** Events in a row at one moment. */
const STILL_MAX = 100_000;

export class Timeline {
  readonly #settled: () => Promise<void>;
  readonly #heap = new Heap(isBefore);
  #order = 0;
  #nowMs = 0;
  #step = 0;
  #still = 0;

  /** `settled` resolves when nothing moves any more; by default, when no promise has work left. */
  constructor(settled: () => Promise<void> = nextTurn) {
    this.#settled = settled;
  }

  /** Milliseconds since the beginning. */
  get nowMs(): number {
    return this.#nowMs;
  }

  /** Counts events: a finer scale than time, on which two events never coincide. */
  get step(): number {
    return this.#step;
  }

  /** How many events have ever been scheduled. */
  get scheduled(): number {
    return this.#order;
  }

  /** Whether another event is waiting to run at the current time. */
  get hasDue(): boolean {
    const next = this.#heap.first;
    return next !== undefined && next.atMs <= this.#nowMs;
  }

  at(atMs: number, run: () => void): void {
    this.#heap.push({ atMs: Math.max(atMs, this.#nowMs), order: this.#order++, run });
  }

  after(ms: number, run: () => void): void {
    this.at(this.#nowMs + ms, run);
  }

  /**
   * Runs events until `isOver`, or until none is left before `untilMs`. With `leapMs`, what falls
   * due within so long runs together, at its end: as after a short sleep, and far cheaper.
   */
  async run(untilMs: number, isOver: () => boolean, leapMs = 0): Promise<void> {
    while (!isOver() && this.runNext(untilMs, leapMs)) await this.#settled();
  }

  /** Runs the next event. If there is none before `untilMs`, moves there and returns false. */
  runNext(untilMs: number, leapMs = 0): boolean {
    let next = this.#heap.first;
    if (next === undefined || next.atMs > untilMs) {
      this.#nowMs = Math.max(this.#nowMs, untilMs);
      return false;
    }
    this.#still = next.atMs > this.#nowMs ? 0 : this.#still + 1;
    if (this.#still > STILL_MAX) throw new Error('endless loop: simulated time is not advancing');
    this.#nowMs = Math.max(next.atMs, Math.min(this.#nowMs + leapMs, untilMs));
    do {
      this.#heap.pop();
      this.#step++;
      next.run();
      next = this.#heap.first;
    } while (leapMs > 0 && next !== undefined && next.atMs <= this.#nowMs);
    return true;
  }
}

function isBefore(a: Due, b: Due): boolean {
  return a.atMs < b.atMs || (a.atMs === b.atMs && a.order < b.order);
}

function nextTurn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}
