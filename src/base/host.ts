/**
 * Node's own scheduling and time, for code that may be embedded in a test. Test runners replace the
 * globals with fake timers or a DOM's versions; Jest does so in a sandbox, before this file loads.
 */

import { setMaxListeners } from 'node:events';
import { performance } from 'node:perf_hooks';
import { runInThisContext } from 'node:vm';
import { errorCode } from './errors.ts';

/** The global object of Node's main context, which is outside Jest's sandbox. */
const host: typeof globalThis = runInThisContext('globalThis');
/** The real `process`, which emits Node's events. Jest's sandbox has only a copy. */
export const hostProcess: NodeJS.Process = host.process;
const { nextTick } = hostProcess;
const resolved = Promise.resolve();

/** Milliseconds since the Unix epoch. */
export const wallMs: () => number = host.Date.now;

export const monotonicMs: () => number = performance.now.bind(performance);

/** Turns off Node's warning about more than ten listeners on `signal`. */
export function allowManyListeners(signal: AbortSignal): void {
  try {
    setMaxListeners(0, signal);
  } catch (error) {
    // Node rejects a DOM environment's `AbortSignal`, which never gives that warning anyway.
    if (errorCode(error) !== 'ERR_INVALID_ARG_TYPE') throw error;
  }
}

/** Like `queueMicrotask`, but fake timers cannot replace it. */
export function microtask(fn: () => void): void {
  void resolved.then(fn);
}

/** Calls `fn` once all pending promise callbacks have run, and before any I/O. */
export function afterPromises(fn: () => void): void {
  microtask(() => nextTick(fn));
}
