/**
 * Limits how many client calls of one kind are forwarded to the leader at once. Each takes a
 * connection to the leader's peer port, whose limit on connections also applies to Raft's streams.
 */

import { errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';

export class ForwardQueue {
  #free: number;
  /** Invariant: no slot is free while a call waits, because a finished call passes its slot on. */
  readonly #waiting = new Set<() => void>();

  constructor(slots: number) {
    this.#free = slots;
  }

  /**
   * Runs `send` when it is the call's turn. Rejects with `tooManyRequests` if the queue is full, and
   * with the signal's reason if it aborts first.
   */
  async run<T>(signal: AbortSignal, send: () => Promise<T>): Promise<T> {
    signal.throwIfAborted();
    if (this.#free > 0) this.#free--;
    else await this.#wait(signal);
    try {
      signal.throwIfAborted();
      return await send();
    } finally {
      const [next] = this.#waiting;
      if (next === undefined) this.#free++;
      else next();
    }
  }

  #wait(signal: AbortSignal): Promise<void> {
    if (this.#waiting.size >= limits.forwardsQueuedMax) throw errors.tooManyRequests;
    return new Promise((resolve, reject) => {
      const abort = (): void => {
        this.#waiting.delete(proceed);
        reject(signal.reason);
      };
      const proceed = (): void => {
        this.#waiting.delete(proceed);
        signal.removeEventListener('abort', abort);
        resolve();
      };
      signal.addEventListener('abort', abort, { once: true });
      this.#waiting.add(proceed);
    });
  }
}
