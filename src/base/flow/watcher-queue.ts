/**
 * Queues a stream's watchers while they wait for the memory to send their next events. The stream
 * has one place in the queue of each size class. When its turn comes, one watcher gets the reserved
 * memory.
 *
 * Invariant: a watcher that was resumed for a turn reaches `leave`, which ends the turn.
 */

import type { CallAccount } from './response-memory.ts';
import { classBytesMax } from './size-class.ts';

interface Place<Watcher> {
  readonly bytesMax: number;
  /** The account that queues for memory on behalf of these watchers, and then holds that memory. */
  readonly account: CallAccount;
  readonly waiting: Set<Watcher>;
  turn: { readonly watcher: Watcher; readonly end: () => void } | null;
}

export class WatcherQueue<Watcher> {
  readonly #account: CallAccount;
  readonly #resume: (watcher: Watcher) => void;
  #places: Place<Watcher>[] = [];

  /** `resume` must make a waiting watcher retry sending its events, and must not throw. */
  constructor(account: CallAccount, resume: (watcher: Watcher) => void) {
    this.#account = account;
    this.#resume = resume;
  }

  wait(watcher: Watcher, bytes: number): void {
    const bytesMax = classBytesMax(bytes);
    const known = this.#places.find((place) => place.bytesMax === bytesMax);
    if (known !== undefined) return void known.waiting.add(watcher);
    const account = this.#account.sibling();
    const place = { bytesMax, account, waiting: new Set([watcher]), turn: null };
    this.#places.push(place);
    void this.#serve(place);
  }

  /**
   * Dequeues a watcher that is about to send events or is cancelled. Returns the response size for
   * which memory has been reserved for this watcher, or 0 if none has.
   */
  leave(watcher: Watcher): number {
    let turnBytes = 0;
    for (const { account, waiting, turn, bytesMax } of this.#places) {
      if (waiting.delete(watcher) && waiting.size === 0 && turn === null) account.release();
      if (turn?.watcher !== watcher) continue;
      turn.end();
      turnBytes = bytesMax;
    }
    return turnBytes;
  }

  async #serve(place: Place<Watcher>): Promise<void> {
    const { account, waiting, bytesMax } = place;
    while (waiting.size > 0 && !account.isClosed) {
      await account.wait(bytesMax);
      const [watcher] = waiting;
      if (watcher === undefined || !account.hasTurn) continue;
      waiting.delete(watcher);
      // Keep the reservation until the watcher calls `leave`. By the time this loop continues and
      // frees the reservation, the watcher's response has been charged in its place.
      await new Promise<void>((end) => {
        place.turn = { watcher, end };
        this.#resume(watcher);
      });
      place.turn = null;
      account.release();
      if (account.connection.memory.isTight) continue;
      for (const other of [...waiting]) if (waiting.delete(other)) this.#resume(other);
    }
    account.release();
    this.#places = this.#places.filter((other) => other !== place);
  }
}
