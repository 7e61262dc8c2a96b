/** Timers and waits of one client. Every wait stops on its signal, its deadline and `close`. */

import type { Stop } from '../base/ports.ts';
import { closedError, deadlineError } from './errors.ts';
import type { ClientRuntime } from './runtime.ts';

/** The longest delay that Node's timers support. A longer timer fires after 1 ms. */
const TIMER_MS_MAX = 2 ** 31 - 1;

export const NEVER = Number.POSITIVE_INFINITY;

export interface Bounds {
  readonly signal?: AbortSignal | undefined;
  /** An absolute time, comparable with `Waits.now`. */
  readonly deadline?: number | undefined;
}

/** Starts an operation, and optionally returns a function that cancels it. */
type Begin<T> = (resolve: (value: T) => void, reject: (error: unknown) => void) => Stop | undefined;

export class Waits {
  readonly #clock: ClientRuntime['clock'];
  readonly #onClose = new Set<(reason: unknown) => void>();
  /** Calls share one abort listener per signal, because Node warns about more than ten. */
  readonly #bySignal = new Map<AbortSignal, { readonly fns: Set<Stop>; readonly fire: Stop }>();
  #isClosed = false;

  constructor(clock: ClientRuntime['clock']) {
    this.#clock = clock;
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  now(): number {
    return this.#clock.monotonic();
  }

  /** Starts a one-shot timer of any length. `close` does not cancel it, so the caller must. */
  after(ms: number, fn: () => void): Stop {
    if (ms === NEVER) return () => undefined;
    let stop = this.#clock.every(Math.min(Math.max(1, Math.ceil(ms)), TIMER_MS_MAX), () => {
      stop();
      if (ms > TIMER_MS_MAX) stop = this.after(ms - TIMER_MS_MAX, fn);
      else fn();
    });
    return () => stop();
  }

  /** Calls `fn` with the reason when the signal aborts or the client closes. */
  onEnd(signal: AbortSignal | undefined, fn: (reason: unknown) => void): Stop {
    const end = (reason: unknown): void => fn(reason);
    const forget = signal ? this.#onAbort(signal, () => end(reasonOf(signal))) : undefined;
    this.#onClose.add(end);
    return () => {
      this.#onClose.delete(end);
      forget?.();
    };
  }

  throwIfEnded(signal: AbortSignal | undefined): void {
    if (signal?.aborted === true) throw reasonOf(signal);
    if (this.#isClosed) throw closedError();
  }

  wait<T>({ signal, deadline = NEVER }: Bounds, begin: Begin<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      this.throwIfEnded(signal);
      let cancel: Stop | undefined;
      const fail = (error: unknown): void => {
        stopListening();
        stopTimer();
        reject(error);
      };
      const interrupt = (reason: unknown): void => {
        fail(reason);
        cancel?.();
      };
      const stopListening = this.onEnd(signal, interrupt);
      const stopTimer = this.after(deadline - this.now(), () => interrupt(deadlineError()));
      try {
        cancel = begin((value) => {
          stopListening();
          stopTimer();
          resolve(value);
        }, fail);
      } catch (error) {
        fail(error);
      }
    });
  }

  /** Waits for shared work, which continues if this caller gives up. */
  join<T>(bounds: Bounds, work: Promise<T>): Promise<T> {
    // Avoid an unhandled rejection if `wait` fails before it attaches a handler to `work`.
    work.catch(() => undefined);
    return this.wait(bounds, (resolve, reject) => void work.then(resolve, reject));
  }

  pause(ms: number, signal?: AbortSignal): Promise<void> {
    return this.wait({ signal }, (resolve) => this.after(ms, resolve));
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.interrupt(closedError());
  }

  /** Fails all pending waits with `reason`. Later waits are not affected. */
  interrupt(reason: unknown): void {
    for (const end of [...this.#onClose]) if (this.#onClose.has(end)) end(reason);
  }

  #onAbort(signal: AbortSignal, fn: Stop): Stop {
    let entry = this.#bySignal.get(signal);
    if (entry === undefined) {
      const fns = new Set<Stop>();
      const fire = (): void => {
        for (const each of fns) each();
      };
      signal.addEventListener('abort', fire);
      entry = { fns, fire };
      this.#bySignal.set(signal, entry);
    }
    const { fns, fire } = entry;
    fns.add(fn);
    return () => {
      if (!fns.delete(fn) || fns.size > 0) return;
      signal.removeEventListener('abort', fire);
      this.#bySignal.delete(signal);
    };
  }
}

/**
 * Returns the signal's abort reason, or an `AbortError` if it has none, as in some polyfills and
 * DOM emulations.
 */
export function reasonOf(signal: AbortSignal): unknown {
  return signal.reason ?? new DOMException('This operation was aborted', 'AbortError');
}
