/** Limits how many calls of one kind run at once. The others wait in turn, until they cancel. */

import { errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import type { Caller } from '../calls/access.ts';

export class Slots {
  /** Invariant: 0 while any call waits, because a call that ends hands its slot over. */
  #free: number;
  readonly #waiting = new Set<() => void>();

  constructor(count: number) {
    this.#free = count;
  }

  async run<T>(caller: Caller, work: () => Promise<T>): Promise<T> {
    if (this.#free > 0) this.#free--;
    else await this.#wait(caller);
    try {
      return await work();
    } finally {
      const [next] = this.#waiting;
      if (next === undefined) this.#free++;
      else next();
    }
  }

  #wait(caller: Caller): Promise<void> {
    if (caller.cancelled) throw errors.contextCanceled;
    if (this.#waiting.size >= limits.snapshotsQueuedMax) throw errors.tooManyRequests;
    return new Promise((resolve, reject) => {
      const start = (): void => {
        this.#waiting.delete(start);
        stopListening();
        resolve();
      };
      this.#waiting.add(start);
      const stopListening = caller.onCancel(() => {
        this.#waiting.delete(start);
        reject(errors.contextCanceled);
      });
    });
  }
}
