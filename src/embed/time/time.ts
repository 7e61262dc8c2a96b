/** The time of embedded members and their clients: real time, or time that a test advances. */

import { Exclusive } from '../../base/exclusive.ts';
import type { Clock, Stop } from '../../base/ports.ts';
import { millisecondsOf } from '../../config/durations.ts';
import { ValueError } from '../../config/go-text.ts';
import { after, awake, memberClock, systemClock } from '../../platform/clock.ts';
import { Timeline } from '../../platform/timeline.ts';
import { Activity } from './activity.ts';

export interface Time {
  /** For members, which tolerate late timers: a long advance runs them in batches. */
  readonly clock: Clock;
  /** The same time, with timers that are never late. */
  readonly exactClock: Clock;
  /** Advances with `clock`, and in real time in between, so that retries and timeouts work. */
  readonly clientClock: Clock;
  /** Manual time waits for the work reported here. */
  readonly activity: Activity;
  /** Keeps the process alive until `work` has settled, and lets time pass if `work` needs it. */
  during<T>(work: Promise<T>): Promise<T>;
  /** Resolves when everything that became due has happened. */
  advance(duration: string | number): Promise<void>;
}

export function openTime(time: 'real' | 'manual' = 'real'): Time {
  return time === 'manual' ? new ManualTime() : realTime;
}

const realTime: Time = {
  clock: memberClock,
  exactClock: memberClock,
  clientClock: systemClock,
  activity: new Activity(),
  during: awake,
  async advance() {
    throw new ValueError("advance() requires manual time: start with { time: 'manual' }");
  },
};

/** As much as Raft accepts in one tick. */
const LEAP_MS_MIN = 500;
/** Below the time after which an idle peer connection counts as dead. */
const LEAP_MS_MAX = 4000;
/** Steps per advance, within the two limits above. */
const LEAPS = 1000;
/** While an operation waits, this much time passes per real millisecond. */
const HURRY_MS = 50;

interface ExactTimer {
  remainingMs(): number;
  /** Fires if it is due. */
  poll(): void;
}

class ManualTime implements Time {
  readonly clock: Clock;
  readonly exactClock: Clock;
  readonly clientClock: Clock;
  readonly activity = new Activity();
  readonly #timeline = new Timeline(() => this.activity.settled());
  readonly #exactTimers = new Set<ExactTimer>();
  readonly #driver = new Exclusive();
  /** Real time spent outside of `#pass`, up to `#idleSinceMs`, which is null inside it. */
  #idleMs = 0;
  #idleSinceMs: number | null = systemClock.monotonic();

  constructor() {
    const epochMs = memberClock.now();
    const monotonic = (): number => this.#timeline.nowMs;
    const clientMs = (): number => monotonic() + Math.floor(this.#idleMs + this.#currentIdleMs());
    this.clock = {
      now: () => Math.floor(epochMs + monotonic()),
      monotonic,
      every: (ms, fn) => this.#every(ms, fn),
      defer: (fn) =>
        memberClock.defer(() => {
          this.activity.note();
          fn();
        }),
    };
    this.exactClock = { ...this.clock, every: (ms, fn) => this.#exactly(ms, fn, monotonic, null) };
    this.clientClock = {
      ...this.clock,
      monotonic: clientMs,
      every: (ms, fn) => this.#exactly(ms, fn, clientMs, systemClock),
    };
  }

  during<T>(work: Promise<T>): Promise<T> {
    let isOver = false;
    const end = (): void => {
      isOver = true;
    };
    work.then(end, end);
    const hurry = async (): Promise<T> => {
      while (!isOver) {
        await this.#pass(HURRY_MS, 0, () => isOver);
        await new Promise<void>((resolve) => after(memberClock, 1, resolve));
      }
      return work;
    };
    return awake(Promise.race([work, hurry()]));
  }

  async advance(duration: string | number): Promise<void> {
    const ms = millisecondsOf(duration, 'advance');
    const leapMs = Math.min(Math.max(ms / LEAPS, LEAP_MS_MIN), LEAP_MS_MAX);
    await awake(this.#pass(ms, leapMs, () => false));
  }

  #pass(ms: number, leapMs: number, isOver: () => boolean): Promise<void> {
    return this.#driver.run(async () => {
      this.#idleMs += this.#currentIdleMs();
      this.#idleSinceMs = null;
      try {
        await this.activity.settled();
        const untilMs = this.#timeline.nowMs + ms;
        while (this.#timeline.nowMs < untilMs && !isOver()) {
          await this.#step(untilMs, leapMs, isOver);
        }
      } finally {
        this.#idleSinceMs = systemClock.monotonic();
        for (const timer of [...this.#exactTimers]) timer.poll();
      }
    });
  }

  /** One leap, or less if an exact timer is due sooner. */
  async #step(untilMs: number, leapMs: number, isOver: () => boolean): Promise<void> {
    let stepMs = Math.max(leapMs, HURRY_MS);
    for (const timer of this.#exactTimers) stepMs = Math.min(stepMs, timer.remainingMs());
    await this.#timeline.run(Math.min(untilMs, this.#timeline.nowMs + stepMs), isOver, leapMs);
    const due = [...this.#exactTimers].filter((timer) => timer.remainingMs() === 0);
    for (const timer of due) timer.poll();
    if (due.length > 0) await this.activity.settled();
  }

  #currentIdleMs(): number {
    return this.#idleSinceMs === null ? 0 : systemClock.monotonic() - this.#idleSinceMs;
  }

  #every(ms: number, fn: () => void): Stop {
    let live: (() => void) | null = fn;
    const fire = (): void => {
      if (live === null) return;
      this.#timeline.after(ms, fire);
      live();
    };
    this.#timeline.after(ms, fire);
    return () => {
      live = null;
    };
  }

  /** `real` wakes the timer if `nowMs` also advances by itself. */
  #exactly(ms: number, fn: () => void, nowMs: () => number, real: Clock | null): Stop {
    const periodMs = Math.max(1, ms);
    let dueMs = nowMs() + periodMs;
    let stopReal: Stop | undefined;
    const timer: ExactTimer = {
      remainingMs: () => Math.max(0, Math.ceil(dueMs - nowMs())),
      poll: () => {
        if (!this.#exactTimers.has(timer)) return;
        const isDue = timer.remainingMs() === 0;
        if (isDue) dueMs = nowMs() + periodMs;
        stopReal?.();
        stopReal = real?.every(timer.remainingMs(), timer.poll);
        if (isDue) fn();
      },
    };
    this.#exactTimers.add(timer);
    stopReal = real?.every(periodMs, timer.poll);
    return () => {
      stopReal?.();
      this.#exactTimers.delete(timer);
    };
  }
}
