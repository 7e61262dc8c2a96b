/**
 * A queue of costly work for clients that may give up and retry. Work whose client has left is
 * dropped. That alone does not end an overload: the oldest client is then always about to leave, and
 * its response comes too late. So while clients are leaving, the newest is served first.
 *
 * Invariant: the oldest client gets at least one turn in `OLDEST_EVERY`, so none waits for ever.
 */

const OLDEST_EVERY = 8;
/** An overload is over once this many clients have been served without any client giving up. */
const OVERLOAD_TURNS = 16;

export interface QueuedClient {
  hasLeft(): boolean;
  /** The queue calls this when it drops a client that has left. */
  onDropped?(): void;
}

export class OverloadQueue<T extends QueuedClient> {
  readonly #usualOrder: 'oldest first' | 'newest first';
  /** The clients are in the order of their arrival. The queue's owner limits their number. */
  #clients: T[] = [];
  #overloadTurnsLeft = 0;
  #turnsSinceOldest = 0;

  /** `usualOrder` is the order in which clients are served when there is no overload. */
  constructor(usualOrder: 'oldest first' | 'newest first') {
    this.#usualOrder = usualOrder;
  }

  get length(): number {
    return this.#clients.length;
  }

  add(client: T): void {
    this.#clients.push(client);
  }

  /** Removes and returns the client to serve next, if any still waits. */
  take(): T | undefined {
    this.dropAbandoned();
    if (this.#clients.length <= 1) {
      this.#overloadTurnsLeft = 0;
      return this.#takeOldest();
    }
    if (this.#overloadTurnsLeft > 0) this.#overloadTurnsLeft--;
    else if (this.#usualOrder === 'oldest first') return this.#takeOldest();
    return ++this.#turnsSinceOldest < OLDEST_EVERY ? this.#clients.pop() : this.#takeOldest();
  }

  takeAll(): T[] {
    return this.#clients.splice(0);
  }

  dropAbandoned(): void {
    this.#clients = this.#clients.filter((client) => {
      if (!client.hasLeft()) return true;
      this.#overloadTurnsLeft = OVERLOAD_TURNS;
      client.onDropped?.();
      return false;
    });
  }

  #takeOldest(): T | undefined {
    this.#turnsSinceOldest = 0;
    return this.#clients.shift();
  }
}
