/**
 * The real clock. The only place that reads time or sets timers for the member's core.
 *
 * After a long turn or a sleep the event loop runs timers first and reads its sockets then. Whoever
 * is called by this clock judges others by their silence, so it is called after that reading.
 */

import timers from 'node:timers';
import { afterPromises, monotonicMs, wallMs } from '../base/host.ts';
import { limits } from '../base/limits.ts';
import type { Clock, Stop } from '../base/ports.ts';
import { Receiving } from '../base/receiving.ts';
import type { Steps } from '../base/steps.ts';

// Captured at load, and not from the globals: fake timers and DOM environments replace those.
const { setInterval, clearInterval, setImmediate } = timers;

/** About 25 days. Node fires a longer timer after one millisecond. */
const TIMER_MS_MAX = 2 ** 31 - 1;

/** The nearest delay that all of Node's timers accept, for a duration that a user gave. */
export function timerMs(ms: number): number {
  return Math.min(Math.max(0, Math.ceil(ms)), TIMER_MS_MAX);
}

/** `AbortSignal.timeout` for any duration. */
export function timeoutSignal(ms: number): AbortSignal {
  return AbortSignal.timeout(timerMs(ms));
}

function every(ms: number, fn: () => void, keepsAlive: boolean): Stop {
  let isStopped = false;
  const parts = ms > TIMER_MS_MAX ? Math.ceil(ms / TIMER_MS_MAX) : 1;
  let fired = 0;
  const timer = setInterval(
    () => {
      if (++fired % parts !== 0) return;
      setImmediate(() => {
        if (!isStopped) fn();
      });
    },
    Number.isFinite(parts) ? ms / parts : TIMER_MS_MAX,
  );
  if (!keepsAlive) timer.unref();
  return () => {
    isStopped = true;
    clearInterval(timer);
  };
}

export const systemClock: Clock = {
  now: wallMs,
  monotonic: monotonicMs,
  every: (ms, fn) => every(ms, fn, true),
  defer: (fn) => {
    setImmediate(fn);
  },
};

/** For members, which live as long as somebody can reach them: their listeners keep Node alive. */
export const memberClock: Clock = { ...systemClock, every: (ms, fn) => every(ms, fn, false) };

/** Calls `fn` once after `ms`, unless it is stopped first. */
export function after(clock: Pick<Clock, 'every'>, ms: number, fn: () => void): Stop {
  const stop = clock.every(ms, () => {
    stop();
    fn();
  });
  return stop;
}

/** Keeps Node alive until `work` has settled, where nothing else may. */
export async function awake<T>(work: Promise<T>): Promise<T> {
  const stop = systemClock.every(LONG_MS, () => undefined);
  try {
    return await work;
  } finally {
    stop();
  }
}

const LONG_MS = 1_000_000_000;

/** Long work that waits for its next turn, in the order of asking. */
const breathless: (() => void)[] = [];
let isBreathDue = false;
let breathsBeganMs = Number.NEGATIVE_INFINITY;

/**
 * Awaited between the steps of long reads, scans, hashes: goes on at once while all such work has
 * used less than its share of this turn of the event loop. Otherwise sockets and timers come first,
 * and then whoever has waited longest.
 */
export function breathe(): Promise<void> {
  if (monotonicMs() - breathsBeganMs < limits.longWorkMsPerTurn) return Promise.resolve();
  return new Promise((resolve) => {
    breathless.push(resolve);
    breatheNextTurn();
  });
}

/** Takes all steps, and lets others go on between them. */
export async function inTurns<T>(steps: Steps<T>, pause = breathe): Promise<T> {
  for (;;) {
    await pause();
    const step = steps.next();
    if (step.done === true) return step.value;
  }
}

function breatheNextTurn(): void {
  if (isBreathDue) return;
  isBreathDue = true;
  setImmediate(() => {
    isBreathDue = false;
    breathsBeganMs = monotonicMs();
    letBreathe();
  });
}

function letBreathe(): void {
  breathless.shift()?.();
  // After the step that is taken now, and all that settles with it: the answer may be made there.
  afterPromises(letNextBreathe);
}

function letNextBreathe(): void {
  if (breathless.length === 0) return;
  if (monotonicMs() - breathsBeganMs < limits.longWorkMsPerTurn) letBreathe();
  else breatheNextTurn();
}

/** Shared by all connections, of clients and of members. */
export const receiving = new Receiving(systemClock);
