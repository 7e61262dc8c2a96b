/**
 * Limits how many client calls a follower forwards to the leader at once. Each takes a file
 * descriptor here and on the leader, whose limit on connections also applies to Raft's streams.
 *
 * There are as many slots as the descriptors allow, because a fixed number would cap the leases
 * that a far follower can renew. A call waits only if none is free for it. Renewals go first, and
 * other calls hold at most half of the slots, so that they cannot cost anyone a lease.
 */

import { errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';

interface Lane {
  inFlight: number;
  /** The functions that start the waiting calls, oldest first. */
  readonly waiting: Set<() => void>;
}

export class ForwardSlots {
  readonly #count: () => number;
  readonly #renewals: Lane = { inFlight: 0, waiting: new Set() };
  readonly #others: Lane = { inFlight: 0, waiting: new Set() };

  constructor(count: () => number) {
    this.#count = count;
  }

  /**
   * Runs `send` once it has a slot. Rejects with `tooManyRequests` if too many calls of its kind
   * wait, and with the signal's reason if that aborts first.
   */
  async run<T>(isRenewal: boolean, signal: AbortSignal, send: () => Promise<T>): Promise<T> {
    const lane = isRenewal ? this.#renewals : this.#others;
    signal.throwIfAborted();
    if (lane.waiting.size >= limits.forwardsQueuedMax) throw errors.tooManyRequests;
    const { promise, resolve, reject } = Promise.withResolvers<T>();
    const abort = (): void => {
      lane.waiting.delete(start);
      reject(signal.reason);
    };
    const release = (): void => {
      lane.inFlight--;
      this.#startWaiting();
    };
    const start = (): void => {
      lane.waiting.delete(start);
      lane.inFlight++;
      signal.removeEventListener('abort', abort);
      Promise.try(send).finally(release).then(resolve, reject);
    };
    signal.addEventListener('abort', abort, { once: true });
    lane.waiting.add(start);
    this.#startWaiting();
    return promise;
  }

  #startWaiting(): void {
    const renewals = this.#renewals;
    const others = this.#others;
    const count = this.#count();
    while (renewals.inFlight + others.inFlight < count) {
      const [renewal] = renewals.waiting;
      const [other] = others.inFlight < count / 2 ? others.waiting : [];
      // Other calls always get one slot, so that a steady flow of renewals cannot starve them.
      const start = others.inFlight === 0 ? (other ?? renewal) : (renewal ?? other);
      if (start === undefined) return;
      start();
    }
  }
}
