/**
 * Virtual time, for the simulator and for embedded members with a test-controlled clock. Events are
 * ordered by time, then by when they were scheduled. All work that one event makes runnable
 * finishes before the next event.
 */

import { Heap } from '../base/heap.ts';

interface ScheduledEvent {
  readonly atMs: number;
  readonly order: number;
  readonly run: () => void;
}

/** Limit: consecutive events at the same time, beyond which an endless loop is assumed. */
const SAME_TIME_EVENTS_MAX = 100_000;

export class Timeline {
  readonly #settled: () => Promise<void>;
  readonly #heap = new Heap(isBefore);
  #order = 0;
  #nowMs = 0;
  #step = 0;
  #sameTimeEvents = 0;

  /** `settled` resolves once an event's work is done; by default, after pending microtasks. */
  constructor(settled: () => Promise<void> = nextTurn) {
    this.#settled = settled;
  }

  /** The current virtual time in milliseconds. It starts at 0. */
  get nowMs(): number {
    return this.#nowMs;
  }

  /** The number of events run so far. It orders events that have the same time. */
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
   * Runs events until `isOver` returns true or no event is due by `untilMs`. With `leapMs`, time
   * advances by at least that much per step, and all events due by then run together, as if the
   * process had paused. That is far cheaper than waiting for each event's work to settle.
   */
  async run(untilMs: number, isOver: () => boolean, leapMs = 0): Promise<void> {
    while (!isOver() && this.runNext(untilMs, leapMs)) await this.#settled();
  }

  /** Runs the next event. If none is due by `untilMs`, advances to that time and returns false. */
  runNext(untilMs: number, leapMs = 0): boolean {
    let next = this.#heap.first;
    if (next === undefined || next.atMs > untilMs) {
      this.#nowMs = Math.max(this.#nowMs, untilMs);
      return false;
    }
    this.#sameTimeEvents = next.atMs > this.#nowMs ? 0 : this.#sameTimeEvents + 1;
    if (this.#sameTimeEvents > SAME_TIME_EVENTS_MAX)
      throw new Error('endless loop: simulated time is not advancing');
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

function isBefore(a: ScheduledEvent, b: ScheduledEvent): boolean {
  return a.atMs < b.atMs || (a.atMs === b.atMs && a.order < b.order);
}

function nextTurn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}
