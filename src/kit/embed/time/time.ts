/** The time of embedded members and their clients: real time, or time that a test advances. */

import { Exclusive } from '../../../base/exclusive.ts';
import type { Clock, Stop } from '../../../base/ports.ts';
import { ValueError } from '../../../base/value-error.ts';
import { millisecondsOf } from '../../../config/durations.ts';
import { after, keepingAlive, memberClock, systemClock } from '../../../platform/clock.ts';
import { Timeline } from '../../../platform/timeline.ts';
import { Activity } from './activity.ts';
import { Throttle } from './throttle.ts';

export interface DelayClock extends Clock {
  /** Whether the test controls this clock. */
  readonly isManual: boolean;
}

type Ending = 'idle' | 'busy';

export interface Time {
  /**
   * The members' clock. A long advance fires its timers late and in batches, which members
   * tolerate.
   */
  readonly clock: Clock;
  /** The clock for disk and peer delays. Its timers also fire in real time between advances. */
  readonly delayClock: DelayClock;
  /** The clock for link delays: `clientClock`, but its timers do not keep the process alive. */
  readonly linkClock: Clock;
  /**
   * The clients' clock. It advances with `clock`, and also runs in real time between advances, so
   * that clients can retry.
   */
  readonly clientClock: Clock;
  /** Tracks the work of members and clients. Manual time advances only while they are idle. */
  readonly activity: Activity;
  /** Slows busy clients down while manual time advances. It is null in real time. */
  readonly throttle: Throttle | null;
  /** Keeps the process alive, and keeps manual time advancing, until `work` has settled. */
  during<T>(work: Promise<T>): Promise<T>;
  /**
   * Advances manual time, and resolves once the timers that became due have run. The result is
   * `busy` if it has stopped waiting for a client that still calls without a pause. With
   * `isPatient`, it waits much longer for such a client.
   */
  advance(duration: string | number, isPatient?: boolean): Promise<Ending>;
}

/**
 * Is called after each step of manual time. `waitedMs` is null in `advance`, and in `during` the
 * manual time that has passed since its work began.
 */
type OnStep = (waitedMs: number | null) => void;

export function openTime(time: 'real' | 'manual' = 'real', onStep: OnStep = () => undefined): Time {
  return time === 'manual' ? new ManualTime(onStep) : realTime;
}

const realTime: Time = {
  clock: memberClock,
  delayClock: { ...memberClock, isManual: false },
  linkClock: memberClock,
  clientClock: systemClock,
  activity: new Activity(),
  throttle: null,
  during: keepingAlive,
  async advance() {
    throw new ValueError("advance() requires manual time: start with { time: 'manual' }");
  },
};

/**
 * The smallest leap, or jump of manual time whose timers fire as one batch. It is half the default
 * election timeout, because Raft counts no more elapsed time than that at once.
 */
const LEAP_MS_MIN = 500;
/** The largest jump of manual time. It is below the idle timeout of peer connections. */
const LEAP_MS_MAX = 4000;
/** The number of leaps that `advance` divides its duration into, if the size limits allow. */
const LEAPS = 1000;
/** While `during` waits, manual time advances in steps of this size, a real millisecond apart. */
const AUTO_ADVANCE_MS = 50;
/** How often per period a `delayClock` timer checks real time. It fires at most a tenth late. */
const IDLE_CHECKS = 10;
/** A member's internal wait (`everyAtWork`) of up to this length ends at once during an advance. */
const WORK_WAIT_MS_MAX = 100;

/** How `advance` or `during` moves manual time. */
interface Pace {
  readonly leapMs: number;
  readonly isPatient: boolean;
  isDone(): boolean;
  onStep(): void;
}

interface ExactTimer {
  remainingMs(): number;
  /** Fires the timer if it is due. */
  poll(): void;
}

class ManualTime implements Time {
  readonly clock: Clock;
  readonly delayClock: DelayClock;
  readonly linkClock: Clock;
  readonly clientClock: Clock;
  readonly activity = new Activity();
  readonly throttle = new Throttle(() => this.#isAdvancing(), this.activity);
  readonly #timeline = new Timeline(() => this.#settled());
  readonly #exactTimers = new Set<ExactTimer>();
  readonly #workTimers = new Set<() => void>();
  /**
   * Whether manual time is being advanced. An advance that `during` began counts only until the
   * promise passed to `during` settles, even if `#advanceBy` has not returned yet.
   */
  #isAdvancing = (): boolean => false;
  readonly #driver = new Exclusive();
  readonly #onStep: OnStep;
  /**
   * `#idleMs` sums the real time of past idle periods, in which `#advanceBy` was not running.
   * `#idleSinceMs` is the start of the current idle period, or null during an advance.
   */
  #idleMs = 0;
  #idleSinceMs: number | null = systemClock.monotonic();

  constructor(onStep: OnStep) {
    this.#onStep = onStep;
    const epochMs = memberClock.now();
    const monotonic = (): number => this.#timeline.nowMs;
    const clientMs = (): number => monotonic() + Math.floor(this.#idleMs + this.#currentIdleMs());
    this.clock = {
      now: () => Math.floor(epochMs + monotonic()),
      monotonic,
      every: (ms, fn) => this.#every(ms, fn),
      everyAtWork: (ms, fn) => this.#everyAtWork(ms, fn),
      defer: (fn) =>
        memberClock.defer(() => {
          this.activity.note();
          fn();
        }),
    };
    this.delayClock = {
      ...this.clock,
      isManual: true,
      every: (ms, fn) => this.#everyOrIdle(ms, fn),
    };
    this.clientClock = {
      ...this.clock,
      monotonic: clientMs,
      every: (ms, fn) => this.#startExactTimer(ms, fn, clientMs, systemClock),
    };
    this.linkClock = {
      ...this.clientClock,
      every: (ms, fn) => this.#startExactTimer(ms, fn, clientMs, memberClock),
    };
  }

  during<T>(work: Promise<T>): Promise<T> {
    let isDone = false;
    const end = (): void => {
      isDone = true;
    };
    work.then(end, end);
    const sinceMs = this.#timeline.nowMs;
    const pace: Pace = {
      leapMs: 0,
      isPatient: false,
      isDone: () => isDone,
      onStep: () => this.#onStep(this.#timeline.nowMs - sinceMs),
    };
    const autoAdvance = async (): Promise<T> => {
      while (!isDone) {
        await this.#advanceBy(AUTO_ADVANCE_MS, pace);
        await new Promise<void>((resolve) => after(memberClock, 1, resolve));
      }
      return work;
    };
    return keepingAlive(Promise.race([work, autoAdvance()]));
  }

  async advance(duration: string | number, isPatient = false): Promise<Ending> {
    const ms = millisecondsOf(duration, 'advance');
    const leapMs = Math.min(Math.max(ms / LEAPS, LEAP_MS_MIN), LEAP_MS_MAX);
    const pace = { leapMs, isPatient, isDone: () => false, onStep: () => this.#onStep(null) };
    return keepingAlive(this.#advanceBy(ms, pace));
  }

  #advanceBy(ms: number, { leapMs, isPatient, isDone, onStep }: Pace): Promise<Ending> {
    return this.#driver.run(async () => {
      this.#idleMs += this.#currentIdleMs();
      this.#idleSinceMs = null;
      this.#isAdvancing = () => this.#idleSinceMs === null && !isDone();
      this.throttle.begin(isPatient);
      if (!isDone()) for (const fire of this.#workTimers) this.clock.defer(fire);
      try {
        await this.#settled();
        const untilMs = this.#timeline.nowMs + ms;
        while (this.#timeline.nowMs < untilMs && !isDone()) {
          await this.#step(untilMs, leapMs, isDone);
          onStep();
        }
        return this.throttle.isHolding || this.activity.hasGivenUp ? 'busy' : 'idle';
      } finally {
        this.#idleSinceMs = systemClock.monotonic();
        this.throttle.release();
        for (const timer of [...this.#exactTimers]) timer.poll();
      }
    });
  }

  /** Advances manual time by one step, which ends early if a client's or link's timer is due. */
  async #step(untilMs: number, leapMs: number, isDone: () => boolean): Promise<void> {
    let stepMs = Math.max(leapMs, AUTO_ADVANCE_MS);
    for (const timer of this.#exactTimers) stepMs = Math.min(stepMs, timer.remainingMs());
    await this.#timeline.run(Math.min(untilMs, this.#timeline.nowMs + stepMs), isDone, leapMs);
    // Throttled calls are served before the clients' timers fire, so that none of them times out.
    if (this.throttle.nextStep()) await this.#settled();
    const due = [...this.#exactTimers].filter((timer) => timer.remainingMs() === 0);
    for (const timer of due) timer.poll();
    if (due.length > 0) await this.#settled();
  }

  #settled(): Promise<void> {
    return this.activity.settled(this.#isAdvancing, (path) => this.throttle.holds(path));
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

  /**
   * Starts a timer that a member waits on in the middle of an operation. A short timer fires in
   * real time, or immediately during an advance, because a jump of manual time would stretch the
   * wait to seconds.
   */
  #everyAtWork(ms: number, fn: () => void): Stop {
    if (ms > WORK_WAIT_MS_MAX) return this.#everyOrIdle(ms, fn);
    const fire = (): void => {
      if (this.#workTimers.has(fire)) fn();
    };
    this.#workTimers.add(fire);
    if (this.#isAdvancing()) this.clock.defer(fire);
    const stopReal = memberClock.every(ms, fire);
    return () => {
      stopReal();
      this.#workTimers.delete(fire);
    };
  }

  #everyOrIdle(ms: number, fn: () => void): Stop {
    const idleMs = (): number => this.#idleMs + this.#currentIdleMs();
    let sinceMs = idleMs();
    const fire = (): void => {
      sinceMs = idleMs();
      fn();
    };
    const stopManual = this.#every(ms, fire);
    const stopReal = memberClock.every(Math.ceil(ms / IDLE_CHECKS), () => {
      if (idleMs() - sinceMs >= ms) fire();
    });
    return () => {
      stopManual();
      stopReal();
    };
  }

  /**
   * Starts a repeating timer that manual time never jumps past, so it fires exactly when due.
   * Between advances `nowMs` follows real time, so a timer on the `real` clock can fire it too.
   */
  #startExactTimer(ms: number, fn: () => void, nowMs: () => number, real: Clock): Stop {
    const periodMs = Math.max(1, ms);
    let dueMs = nowMs() + periodMs;
    let stopReal: Stop | undefined;
    const pollIfIdle = (): void => {
      if (this.#idleSinceMs !== null) timer.poll();
    };
    const timer: ExactTimer = {
      remainingMs: () => Math.max(0, Math.ceil(dueMs - nowMs())),
      poll: () => {
        if (!this.#exactTimers.has(timer)) return;
        const isDue = timer.remainingMs() === 0;
        if (isDue) dueMs = nowMs() + periodMs;
        stopReal?.();
        stopReal = real.every(timer.remainingMs(), pollIfIdle);
        if (isDue) fn();
      },
    };
    this.#exactTimers.add(timer);
    stopReal = real.every(periodMs, pollIfIdle);
    return () => {
      stopReal?.();
      this.#exactTimers.delete(timer);
    };
  }
}
