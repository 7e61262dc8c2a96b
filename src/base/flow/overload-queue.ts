/**
 * A queue of costly work for clients that may give up and retry. It serves them in arrival order,
 * and drops work whose client has left. That alone does not end an overload: the oldest client is
 * then always about to leave, and its response comes too late. So while the queue is longer than
 * its oldest clients are willing to wait, the newest is served first. Time is counted in turns,
 * each of which serves one client.
 *
 * Invariant: no client is served later than in a plain FIFO queue that drops nothing. The newest
 * clients get only the turns that were saved by dropping others.
 *
 * Invariant: the oldest client gets at least one turn in `OLDEST_EVERY`.
 */

const OLDEST_EVERY = 8;
/** Each client that gives up because of an overload reverses the order for this many turns. */
const TURNS_PER_TIMEOUT = 3;
/** In a short queue, one such client reverses the order for at most this share of its length. */
const REVERSED_SHARE_MAX = 1 / 3;

export interface QueuedClient {
  hasLeft(): boolean;
  /** The queue calls this when it drops a client that has left. */
  onDropped?(): void;
}

interface Entry<T> {
  readonly client: T;
  readonly arrivalTurn: number;
  /** The turn in which a plain FIFO queue would serve the client. */
  readonly dueTurn: number;
}

export class OverloadQueue<T extends QueuedClient> {
  /** The entries are in the order of their arrival. The queue's owner limits their number. */
  #entries: Entry<T>[] = [];
  #turn = 0;
  #lastDueTurn = 0;
  #overloadTurnsLeft = 0;
  #turnsSinceOldest = 0;

  get length(): number {
    return this.#entries.length;
  }

  add(client: T): void {
    if (this.#entries.length === 0) {
      this.#lastDueTurn = this.#turn;
      this.#overloadTurnsLeft = 0;
    }
    this.#entries.push({ client, arrivalTurn: this.#turn, dueTurn: ++this.#lastDueTurn });
  }

  /** Removes and returns the client to serve next, if any still waits. */
  take(): T | undefined {
    this.dropAbandoned();
    const [oldest] = this.#entries;
    if (oldest === undefined) return undefined;
    this.#turn++;
    if (this.#overloadTurnsLeft > 0 && oldest.dueTurn > this.#turn) {
      this.#overloadTurnsLeft--;
      if (++this.#turnsSinceOldest < OLDEST_EVERY) return this.#entries.pop()?.client;
    }
    this.#turnsSinceOldest = 0;
    return this.#entries.shift()?.client;
  }

  takeAll(): T[] {
    return this.#entries.splice(0).map(({ client }) => client);
  }

  dropAbandoned(): void {
    const { length } = this.#entries;
    const turns = Math.min(TURNS_PER_TIMEOUT, Math.floor(length * REVERSED_SHARE_MAX));
    const waiting: Entry<T>[] = [];
    for (const entry of this.#entries) {
      if (!entry.client.hasLeft()) {
        waiting.push(entry);
        continue;
      }
      // A client that leaves before an older one is only impatient. One that has waited longer than
      // the whole queue takes was starved by the reversed order, and must not prolong it.
      if (waiting.length === 0 && this.#turn - entry.arrivalTurn <= length) {
        this.#overloadTurnsLeft = Math.min(length, this.#overloadTurnsLeft + turns);
      }
      entry.client.onDropped?.();
    }
    this.#entries = waiting;
  }
}
