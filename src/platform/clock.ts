/**
 * The real clock. The only place that reads time or sets timers for the member's core.
 *
 * After a pause, the event loop runs timers before it polls sockets. Timer callbacks treat silence
 * as failure, so this clock defers them until pending input has been read.
 */

import timers from 'node:timers';
import { FairQueue } from '../base/flow/fair-queue.ts';
import { afterPromises, monotonicMs, wallMs } from '../base/host.ts';
import { limits } from '../base/limits.ts';
import type { Clock, Stop } from '../base/ports.ts';
import type { Steps } from '../base/steps.ts';

// Captured at load, and not from the globals: fake timers and DOM environments replace those.
const { setInterval, clearInterval, setImmediate } = timers;

/** The longest delay of a Node timer, about 25 days. A longer one fires after one millisecond. */
const TIMER_MS_MAX = 2 ** 31 - 1;

/** Rounds up and clamps a user's duration to a delay that all of Node's timers accept. */
export function timerMs(ms: number): number {
  return Math.min(Math.max(0, Math.ceil(ms)), TIMER_MS_MAX);
}

/** Like `AbortSignal.timeout`, but rounds and clamps `ms` to a delay that Node accepts. */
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

/** A clock with unref'd timers, so that only a member's listeners keep Node alive. */
export const memberClock: Clock = { ...systemClock, every: (ms, fn) => every(ms, fn, false) };

/** Calls `fn` once after `ms`, unless it is stopped first. */
export function after(clock: Pick<Clock, 'every'>, ms: number, fn: () => void): Stop {
  const stop = clock.every(ms, () => {
    stop();
    fn();
  });
  return stop;
}

/** Keeps Node alive until `work` has settled. */
export async function keepingAlive<T>(work: Promise<T>): Promise<T> {
  const stop = systemClock.every(LONG_MS, () => undefined);
  try {
    return await work;
  } finally {
    stop();
  }
}

const LONG_MS = 1_000_000_000;

/** FIFO queue of long-running tasks that wait to resume. */
const yieldQueue: (() => void)[] = [];
let isResumeScheduled = false;
let sliceStartMs = Number.NEGATIVE_INFINITY;

/**
 * Await this between the steps of long reads, scans and hashes. It resolves immediately while their
 * shared time budget for this event loop iteration lasts. Otherwise it yields to sockets and
 * timers, and tasks resume in FIFO order.
 */
export function yieldToLoop(): Promise<void> {
  if (monotonicMs() - sliceStartMs < limits.longWorkMsPerTurn) return Promise.resolve();
  return new Promise((resolve) => {
    yieldQueue.push(resolve);
    scheduleResume();
  });
}

/** Runs `steps` to completion, awaiting `pause` before each step. */
export async function inTurns<T>(steps: Steps<T>, pause = yieldToLoop): Promise<T> {
  for (;;) {
    await pause();
    const step = steps.next();
    if (step.done === true) return step.value;
  }
}

function scheduleResume(): void {
  if (isResumeScheduled) return;
  isResumeScheduled = true;
  setImmediate(() => {
    isResumeScheduled = false;
    sliceStartMs = monotonicMs();
    resumeFirst();
  });
}

function resumeFirst(): void {
  yieldQueue.shift()?.();
  // Check the time budget for the next task only after this task's microtasks have run, because
  // they may use up the budget, for example by building a response.
  afterPromises(resumeNext);
}

function resumeNext(): void {
  if (yieldQueue.length === 0) return;
  if (monotonicMs() - sliceStartMs < limits.longWorkMsPerTurn) resumeFirst();
  else scheduleResume();
}

/** Shares the event loop's time for parsing input fairly among all client and peer connections. */
export const fairQueue = new FairQueue(systemClock);
