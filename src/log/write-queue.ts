/**
 * Ordered writes to a descriptor whose reader may be slow. What a non-blocking descriptor does not
 * take at once is queued and retried. Unlike a stream's buffer, the queue can also be drained
 * synchronously, which an exiting process needs.
 *
 * Limit: the queue is unbounded. Callers check `bytes`, and then drop, refuse or delay writes.
 */

import { fstatSync, writeSync } from 'node:fs';
import timers from 'node:timers';
import { detached } from '../base/copy-pool.ts';
import { monotonicMs } from '../base/host.ts';

// The real `setTimeout`, captured at load because a test's fake timers would replace it.
const { setTimeout } = timers;

/** The bounds of the retry backoff, which doubles while the descriptor accepts no bytes. */
const RETRY_MS_MIN = 0.05;
const RETRY_MS_MAX = 50;
/** The reader counts as stalled once the oldest queued write has waited this long. */
const STALL_MS = 1000;
/** How long to wait for each slow reader when the process exits. */
export const EXIT_WAIT_MS = 1000;

/** A write's callback. It is called once, possibly before `write` returns, and must not throw. */
export type Done = (error: NodeJS.ErrnoException | null) => void;

interface Entry {
  rest: Uint8Array;
  readonly length: number;
  readonly done: Done;
  readonly queuedMs: number;
  next: Entry | null;
}

/** Queues with a retry pending. */
const behind = new Set<WriteQueue>();

/** Blocks briefly to flush all queues. It runs on exit; call it before exiting by a signal. */
export function drainQueues(): void {
  for (const queue of behind) queue.drain(0, EXIT_WAIT_MS);
}

export class WriteQueue {
  readonly #descriptor: number;
  readonly #waiters = new Set<() => void>();
  #first: Entry | null = null;
  #last: Entry | null = null;
  #bytes = 0;
  #retryMs = RETRY_MS_MIN;
  /**
   * The rest of a write that failed halfway. It is written first next time, to keep lines whole.
   */
  #torn: Uint8Array = new Uint8Array(0);

  constructor(descriptor: number) {
    this.#descriptor = descriptor;
  }

  /** The number of queued bytes not yet written to the descriptor. */
  get bytes(): number {
    return this.#bytes;
  }

  write(bytes: Uint8Array, done: Done): void {
    const rest = this.#first === null ? bytes : detached(bytes);
    const entry = { rest, length: bytes.length, done, queuedMs: monotonicMs(), next: null };
    if (this.#last === null) this.#first = entry;
    else this.#last.next = entry;
    this.#last = entry;
    this.#bytes += bytes.length;
    this.#flush();
    this.#retryLater();
  }

  /** Calls `done` once the writes that are now queued have finished. */
  afterQueued(done: () => void): void {
    this.write(new Uint8Array(0), done);
  }

  /**
   * Resolves once the writes that are now queued have finished, or the reader stalls. Returns null
   * if the queue is empty or already stalled.
   */
  written(): Promise<void> | null {
    if (this.#first === null || this.#isStalled()) return null;
    return new Promise((resolve) => {
      this.#waiters.add(resolve);
      this.afterQueued(() => {
        this.#waiters.delete(resolve);
        resolve();
      });
    });
  }

  /** Blocks the thread until at most `bytesLeft` are queued, or for `msMax`. */
  drain(bytesLeft = 0, msMax = Number.POSITIVE_INFINITY): void {
    const endMs = monotonicMs() + msMax;
    while (this.#bytes > bytesLeft && monotonicMs() < endMs) {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, this.#backOff());
      this.#flush();
    }
  }

  /** Fails all queued writes with `error`, so that the descriptor can be closed. */
  abort(error: Error): void {
    while (this.#first !== null) this.#finish(this.#first, error);
  }

  #flush(): void {
    for (let entry = this.#first; entry !== null; entry = this.#first) {
      const error = this.#writeRest(entry);
      if (error?.code === 'EAGAIN') return;
      if (error !== null && entry.rest.length < entry.length) this.#torn = entry.rest;
      this.#finish(entry, error);
    }
  }

  #writeRest(entry: Entry): NodeJS.ErrnoException | null {
    try {
      if (this.#torn.length > 0 && entry.length > 0) this.#writeTorn();
      while (entry.rest.length > 0) {
        const count = writeSync(this.#descriptor, entry.rest);
        entry.rest = entry.rest.subarray(count);
        this.#bytes -= count;
        this.#retryMs = RETRY_MS_MIN;
      }
      return null;
    } catch (error) {
      return error as NodeJS.ErrnoException;
    }
  }

  #writeTorn(): void {
    const stats = fstatSync(this.#descriptor);
    // If an operator has emptied the file, the start of the torn line is gone, so drop its rest.
    if (stats.isFile() && stats.size === 0) this.#torn = new Uint8Array(0);
    while (this.#torn.length > 0)
      this.#torn = this.#torn.subarray(writeSync(this.#descriptor, this.#torn));
  }

  #finish({ rest, next, done }: Entry, error: Error | null): void {
    this.#bytes -= rest.length;
    this.#first = next;
    if (next === null) this.#last = null;
    done(error);
  }

  #retryLater(): void {
    if (this.#first === null || behind.has(this)) return;
    if (behind.size === 0) process.on('exit', drainQueues);
    behind.add(this);
    const retry = (): void => {
      behind.delete(this);
      if (behind.size === 0) process.off('exit', drainQueues);
      this.#flush();
      this.#retryLater();
      if (!this.#isStalled()) return;
      for (const resolve of this.#waiters) resolve();
      this.#waiters.clear();
    };
    setTimeout(retry, Math.ceil(this.#backOff())).unref();
  }

  #backOff(): number {
    this.#retryMs = Math.min(2 * this.#retryMs, RETRY_MS_MAX);
    return this.#retryMs;
  }

  #isStalled(): boolean {
    return this.#first !== null && monotonicMs() - this.#first.queuedMs > STALL_MS;
  }
}
