/**
 * The budget and the queue of the responses of one size range.
 *
 * As with the priority levels of Kubernetes' API Priority and Fairness, each size class has a budget
 * and a queue of its own, so a response never waits behind a larger kind. Within a class,
 * connections take turns, and a connection gets no more once it holds as much as is still free.
 *
 * Invariant: no waiting call could be admitted, so a newcomer that is admitted overtakes nobody.
 */

import { assert } from '../assert.ts';
import { limits } from '../limits.ts';

/** A client connection, as far as a size class needs to know it. */
interface Holder {
  /** Closes the connection, because it holds `bytes` of responses that could not wait. */
  overflow(bytes: number): void;
}

interface Waiter<Connection extends Holder> {
  /** Ends the call's wait, and reserves room for its response. */
  grant(sizeClass: SizeClass<Connection>): void;
}

export class SizeClass<Connection extends Holder> {
  readonly responseBytesMax: number;
  readonly bytesMax: number;
  readonly isSmall: boolean;
  /** What is held or reserved. */
  bytes = 0;
  /** How many times each large piece is held. */
  readonly shared = new Map<Uint8Array, number>();
  /** What each connection holds or has reserved, including what it shares. */
  readonly used = new Map<Connection, number>();
  /** The connections in turn, each with its waiting calls in order. */
  readonly waiting = new Map<Connection, Set<Waiter<Connection>>>();
  /** The most that one call has held or reserved since the class last had room. */
  #largest = 0;

  constructor([responseBytesMax, bytesMax]: readonly [number, number]) {
    this.responseBytesMax = responseBytesMax;
    this.bytesMax = bytesMax;
    this.isSmall = responseBytesMax <= limits.smallResponseBytesMax;
  }

  /** `own` is what the asking call has reserved here. The call that crosses the limit is admitted. */
  admits(connection: Connection, own = 0): boolean {
    const bytes = this.bytes - own;
    if (2 * bytes < this.bytesMax) return true;
    const used = (this.used.get(connection) ?? 0) - own;
    // A small response waits only if its own connection is behind.
    return used < this.bytesMax - bytes || (this.isSmall && used < limits.socketBufferBytes);
  }

  /** Adds `bytes`, which may be negative. They add nothing to the total if they are shared. */
  charge(connection: Connection, bytes: number, isShared = false): void {
    const used = (this.used.get(connection) ?? 0) + bytes;
    assert(used >= 0, 'a connection frees no more memory than it holds');
    if (used === 0) this.used.delete(connection);
    else this.used.set(connection, used);
    if (!isShared) this.bytes += bytes;
    if (this.bytes < this.bytesMax) this.#largest = 0;
    if (bytes >= 0 || this.waiting.size === 0) return;
    // The iteration also reaches the connections that `#admitNext` moves to the end.
    for (const next of this.waiting.keys()) {
      if (this.bytes >= this.bytesMax) break;
      this.#admitNext(next);
    }
    this.#admitNext(connection);
  }

  #admitNext(connection: Connection): void {
    const calls = this.waiting.get(connection);
    if (calls === undefined || !this.admits(connection)) return;
    this.waiting.delete(connection);
    this.waiting.set(connection, calls);
    calls.values().next().value?.grant(this);
  }

  checkInvariant(): void {
    for (const connection of this.waiting.keys()) {
      assert(!this.admits(connection), 'no waiting call could be admitted');
    }
  }

  noteSize(callBytes: number): void {
    this.#largest = Math.max(this.#largest, callBytes);
  }

  /**
   * The last resort against responses that cannot wait, such as a flood of unread member lists.
   * Admission alone never gets here.
   */
  checkOverflow(): void {
    const allowed = this.#largest + this.used.size * 2 * limits.smallResponseBytesMax;
    if (this.bytes <= allowed + 2 * this.bytesMax) return;
    const [connection, bytes] = [...this.used].reduce((a, b) => (b[1] > a[1] ? b : a));
    connection.overflow(bytes);
  }
}

/** The size of the largest response in the class of a read of `bytes`. */
export function classBytesMax(bytes: number): number {
  const found = limits.responseClasses.find(([responseBytesMax]) => bytes <= responseBytesMax);
  return found?.[0] ?? Number.POSITIVE_INFINITY;
}
