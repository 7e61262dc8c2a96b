/** Node's timers, with callbacks and with promises, on a worker's simulated time. */

import { AsyncResource } from 'node:async_hooks';
import { inspect } from 'node:util';
import type { Stop } from '../../base/ports.ts';
import type { SimProcess } from './process.ts';

/** The longest timer delay. As in Node, a timer with a longer one fires after 1 ms. */
const TIMER_MS_MAX = 2 ** 31 - 1;
/** The delay of `setImmediate`. It is not zero, so that a polling loop lets time pass. */
const IMMEDIATE_MS = 0.1;
/** Simulated timer IDs start far above real ones, because `clearTimeout` receives both kinds. */
const FIRST_ID = 2 ** 40;

type TimerKind = 'timeout' | 'interval' | 'immediate';

export interface TimerOptions {
  readonly signal?: AbortSignal | undefined;
  readonly ref?: boolean | undefined;
}

export class Timers {
  readonly proc: SimProcess;
  /** Pending timers that have been converted to a numeric ID. */
  readonly byId: Map<number, Timer> = new Map();
  nextId: number = FIRST_ID;

  constructor(proc: SimProcess) {
    this.proc = proc;
  }

  start(kind: TimerKind, callback: unknown, delay?: unknown, args: readonly unknown[] = []): Timer {
    if (typeof callback !== 'function') {
      const text = `The "callback" argument must be a function, not ${inspect(callback)}`;
      throw Object.assign(new TypeError(text), { code: 'ERR_INVALID_ARG_TYPE' });
    }
    const given = Number(delay);
    const ms = given >= 1 && given <= TIMER_MS_MAX ? Math.trunc(given) : 1;
    // Preserve the async context, so that the worker's own AsyncLocalStorage works in callbacks.
    const scope = new AsyncResource('SimulatedTimer');
    const run = (): void => void scope.runInAsyncScope(() => Reflect.apply(callback, timer, args));
    const timer = new Timer(this, kind === 'immediate' ? IMMEDIATE_MS : ms, kind, run);
    return timer.refresh();
  }

  /** `setTimeout` and `setImmediate` of `node:timers/promises`. */
  wait<T>(kind: TimerKind, delay: unknown, value: T, options: TimerOptions = {}): Promise<T> {
    return new Promise((resolve, reject) => {
      const { signal, ref = true } = options;
      if (signal?.aborted) throw abortError(signal);
      const abort = (): void => {
        timer.close();
        reject(abortError(signal));
      };
      const fire = (): void => {
        signal?.removeEventListener('abort', abort);
        resolve(value);
      };
      const timer = this.start(kind, fire, delay);
      if (!ref) timer.unref();
      signal?.addEventListener('abort', abort, { once: true });
    });
  }

  /** `setInterval` of `node:timers/promises`. Ticks that the consumer was too busy for are kept. */
  async *ticks<T>(delay: unknown, value: T, options: TimerOptions = {}): AsyncGenerator<T> {
    const { signal, ref = true } = options;
    let due = 0;
    let wake = (): void => {};
    const abort = (): void => {
      timer.close();
      wake();
    };
    const tick = (): void => {
      due++;
      wake();
    };
    const timer = this.start('interval', tick, delay);
    if (!ref) timer.unref();
    signal?.addEventListener('abort', abort);
    try {
      while (!signal?.aborted) {
        if (due === 0) {
          await new Promise<void>((resolve) => {
            wake = resolve;
          });
        }
        for (; due > 0; due--) yield value;
      }
      throw abortError(signal);
    } finally {
      timer.close();
      signal?.removeEventListener('abort', abort);
    }
  }

  /** Simulates `AbortSignal.timeout`. */
  timeoutSignal(ms: number): AbortSignal {
    if (!Number.isInteger(ms) || ms < 0 || ms >= 2 ** 32) {
      throw new RangeError(`AbortSignal.timeout needs whole milliseconds, not ${inspect(ms)}`);
    }
    const controller = new AbortController();
    const text = 'The operation was aborted due to timeout';
    const abort = (): void => controller.abort(new DOMException(text, 'TimeoutError'));
    this.start('timeout', abort, ms).unref();
    return controller.signal;
  }
}

/** A simulated timer with the methods of Node's `Timeout` and `Immediate`. */
export class Timer {
  readonly #timers: Timers;
  readonly #ms: number;
  readonly #kind: TimerKind;
  readonly #run: () => void;
  /**
   * The callback that will fire this timer, or null if the timer is not pending. Callbacks that
   * were scheduled before the last `refresh` or `close` differ from it, and do nothing.
   */
  #pending: (() => void) | null = null;
  #release: Stop | undefined;
  #hasRef = true;
  #isClosed = false;
  #id = 0;

  constructor(timers: Timers, ms: number, kind: TimerKind, run: () => void) {
    this.#timers = timers;
    this.#ms = ms;
    this.#kind = kind;
    this.#run = run;
  }

  refresh(): this {
    if (this.#isClosed) return this;
    const fire = (): void => {
      if (this.#pending !== fire) return;
      if (this.#kind === 'interval') this.refresh();
      else this.#update(null);
      this.#run();
    };
    this.#timers.proc.after(this.#ms, fire);
    return this.#update(fire);
  }

  close(): this {
    this.#isClosed = true;
    return this.#update(null);
  }

  ref(): this {
    this.#hasRef = true;
    return this.#update(this.#pending);
  }

  unref(): this {
    this.#hasRef = false;
    return this.#update(this.#pending);
  }

  hasRef(): boolean {
    return this.#hasRef;
  }

  [Symbol.toPrimitive](): number {
    this.#id ||= this.#timers.nextId++;
    return this.#update(this.#pending).#id;
  }

  [Symbol.dispose](): void {
    this.close();
  }

  #update(pending: (() => void) | null): this {
    const { proc, byId } = this.#timers;
    this.#pending = pending;
    this.#release?.();
    this.#release = pending !== null && this.#hasRef ? proc.ref() : undefined;
    if (pending === null) byId.delete(this.#id);
    else if (this.#id !== 0) byId.set(this.#id, this);
    return this;
  }
}

function abortError(signal: AbortSignal | undefined): Error {
  const error = new Error('The operation was aborted', { cause: signal?.reason });
  return Object.assign(error, { name: 'AbortError', code: 'ABORT_ERR' });
}
