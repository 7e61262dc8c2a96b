/**
 * Limits how many calls of one kind run at once. Further calls queue until a slot is free or they
 * are cancelled. While calls are queued, a running call whose client has stopped reading is reset
 * to free its slot.
 */

import { errors } from '../../base/errors.ts';
import type { ResponseMemory, SlotQueue } from '../../base/flow/response-memory.ts';
import { limits } from '../../base/limits.ts';
import type { Caller } from '../calls/access.ts';

export class Slots implements SlotQueue {
  readonly #count: number;
  /**
   * Invariant: all slots are taken while any call waits, because a finished call passes its slot
   * directly to the first waiting call.
   */
  readonly #running = new Set<{ readonly caller: Caller }>();
  readonly #waiting = new Map<{ readonly caller: Caller }, () => void>();

  constructor(count: number, responses: ResponseMemory) {
    this.#count = count;
    responses.slotQueues.push(this);
  }

  get waiting(): number {
    return this.#waiting.size;
  }

  /** The number of running and waiting calls whose clients have not cancelled them. */
  get wanted(): number {
    return [...this.#running].filter(({ caller }) => !caller.cancelled).length + this.waiting;
  }

  async run<T>(caller: Caller, work: () => Promise<T>): Promise<T> {
    const call = { caller };
    if (this.#running.size < this.#count) this.#running.add(call);
    else await this.#wait(call);
    try {
      return await work();
    } finally {
      this.#running.delete(call);
      this.#waiting.values().next().value?.();
    }
  }

  /**
   * Resets running calls whose clients have stopped reading, at most one for each waiting call.
   * Calls that were reset earlier count towards that number, as they are about to free their slots.
   */
  resetStalled(): void {
    const accountsOf = (calls: Iterable<{ readonly caller: Caller }>) =>
      [...calls].map(({ caller }) => caller.account);
    const running = accountsOf(this.#running);
    const waiters = new Set(accountsOf(this.#waiting.keys()).map((one) => one?.connection));
    let needed = this.#waiting.size - running.filter((account) => account?.isClosed).length;
    for (const account of running) {
      if (needed > 0 && account?.resetIfStalled(waiters, limits.responseStallMs)) needed--;
    }
  }

  #wait(call: { readonly caller: Caller }): Promise<void> {
    if (call.caller.cancelled) throw errors.contextCanceled;
    if (this.#waiting.size >= limits.slotQueueMax) throw errors.tooManyRequests;
    if (call.caller.account !== undefined) call.caller.account.hasWaited = true;
    return new Promise((resolve, reject) => {
      this.#waiting.set(call, () => {
        this.#waiting.delete(call);
        this.#running.add(call);
        stopListening();
        resolve();
      });
      const stopListening = call.caller.onCancel(() => {
        this.#waiting.delete(call);
        reject(errors.contextCanceled);
      });
    });
  }
}
