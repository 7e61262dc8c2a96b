/**
 * The memory budget and the queue for responses in one size range.
 *
 * As with the priority levels of Kubernetes' API Priority and Fairness, each size class has its own
 * budget and queue, so a response never waits behind a larger class. Within a class, connections
 * are served round-robin, and a connection must wait once it holds as much memory as is still free.
 *
 * Invariant: no waiting call could be admitted, so admitting a new call is fair to those that wait.
 */

import { assert } from '../assert.ts';
import { limits } from '../limits.ts';

/** A client connection that holds response memory, and can be closed for holding too much. */
interface Holder {
  /** Closes the connection, whose `bytes` of unread responses have overflowed the budget. */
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
  /** The total bytes that calls hold or have reserved in this class. */
  bytes = 0;
  /** Reference counts of large response pieces, so that a shared piece counts once in `bytes`. */
  readonly shared = new Map<Uint8Array, number>();
  /** The bytes that each connection holds or has reserved, including shared pieces. */
  readonly used = new Map<Connection, number>();
  /** The waiting calls of each connection, oldest first. Connections are in round-robin order. */
  readonly waiting = new Map<Connection, Set<Waiter<Connection>>>();
  /** The most bytes that one call has held or reserved since the class was last under budget. */
  #largest = 0;

  constructor([responseBytesMax, bytesMax]: readonly [number, number]) {
    this.responseBytesMax = responseBytesMax;
    this.bytesMax = bytesMax;
    this.isSmall = responseBytesMax <= limits.smallResponseBytesMax;
  }

  /**
   * Returns whether a call on `connection` may take more memory, ignoring the `own` bytes that it
   * has already reserved. The call that crosses the limit is admitted.
   */
  admits(connection: Connection, own = 0): boolean {
    const bytes = this.bytes - own;
    if (2 * bytes < this.bytesMax) return true;
    const used = (this.used.get(connection) ?? 0) - own;
    // A small response waits only if its own connection has a backlog of unread responses.
    return used < this.bytesMax - bytes || (this.isSmall && used < limits.socketBufferBytes);
  }

  /**
   * Charges `bytes` to the connection and to the class's total. The total leaves out the
   * `sharedBytes` among them, which another call holds too. Negative numbers free memory, which may
   * admit waiting calls.
   */
  charge(connection: Connection, bytes: number, sharedBytes = 0): void {
    const used = (this.used.get(connection) ?? 0) + bytes;
    assert(used >= 0, 'a connection frees no more memory than it holds');
    if (used === 0) this.used.delete(connection);
    else this.used.set(connection, used);
    this.bytes += bytes - sharedBytes;
    if (this.bytes < this.bytesMax) this.#largest = 0;
    if (bytes >= 0 || this.waiting.size === 0) return;
    // `#admitNext` moves a served connection to the end of the map, so this loop visits it again.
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
   * Closes the connection that holds the most memory if the class is far over budget. Only
   * responses that bypass admission can cause that, such as a flood of unread member lists.
   */
  checkOverflow(): void {
    const allowed = this.#largest + this.used.size * 2 * limits.smallResponseBytesMax;
    if (this.bytes <= allowed + 2 * this.bytesMax) return;
    const [connection, bytes] = [...this.used].reduce((a, b) => (b[1] > a[1] ? b : a));
    connection.overflow(bytes);
  }
}

/** Finds the size class for a read response of `bytes`, and returns its largest response size. */
export function classBytesMax(bytes: number): number {
  const found = limits.responseClasses.find(([responseBytesMax]) => bytes <= responseBytesMax);
  return found?.[0] ?? Number.POSITIVE_INFINITY;
}
