/**
 * Request IDs, and promises with deadlines for the callers that wait on the replica: for a
 * proposal, a linearizable read, an applied index or a leadership transfer.
 *
 * A waiter has no timer of its own. Instead, the replica's loop calls `expire` at the end of each
 * pass, after it has delivered all results. So a caller whose result is available gets that result
 * and not a timeout, however late the loop runs.
 */

import type { EtcdError } from '../base/errors.ts';
import type { LeaseId, MemberId } from '../base/types.ts';

interface Waiter<Value> {
  readonly resolve: (value: Value) => void;
  readonly reject: (error: EtcdError) => void;
  readonly sinceMs: number;
  deadlineMs: number;
}

/** Pending promises, keyed by what they wait for. */
export class Waiters<WaitKey, Value = void> {
  readonly #waiters = new Map<WaitKey, Waiter<Value>>();
  /**
   * No waiter's deadline is earlier than this time. Until this time, `expire` can return without
   * looking at the waiters.
   */
  #earliestMs = Number.POSITIVE_INFINITY;

  get size(): number {
    return this.#waiters.size;
  }

  /** The time at which the oldest waiter was added, or infinity if there is none. */
  get oldestMs(): number {
    return this.#waiters.values().next().value?.sinceMs ?? Number.POSITIVE_INFINITY;
  }

  all(): Iterable<WaitKey> {
    return this.#waiters.keys();
  }

  add(key: WaitKey, sinceMs: number, timeoutMs: number): Promise<Value> {
    const deadlineMs = sinceMs + timeoutMs;
    this.#earliestMs = Math.min(this.#earliestMs, deadlineMs);
    return new Promise((resolve, reject) => {
      this.#waiters.set(key, { resolve, reject, sinceMs, deadlineMs });
    });
  }

  sinceMs(key: WaitKey): number | null {
    return this.#waiters.get(key)?.sinceMs ?? null;
  }

  /** Moves the deadline of the waiter for `key` to `deadlineMs`, unless it is earlier already. */
  shorten(key: WaitKey, deadlineMs: number): void {
    const waiter = this.#waiters.get(key);
    if (waiter === undefined) return;
    waiter.deadlineMs = Math.min(waiter.deadlineMs, deadlineMs);
    this.#earliestMs = Math.min(this.#earliestMs, deadlineMs);
  }

  resolve(key: WaitKey, value: Value): void {
    const waiter = this.#waiters.get(key);
    this.#waiters.delete(key);
    waiter?.resolve(value);
  }

  reject(key: WaitKey, error: EtcdError): void {
    const waiter = this.#waiters.get(key);
    this.#waiters.delete(key);
    waiter?.reject(error);
  }

  rejectAll(error: EtcdError): void {
    for (const key of this.#waiters.keys()) this.reject(key, error);
  }

  expire(nowMs: number, errorFor: (key: WaitKey, sinceMs: number) => EtcdError): void {
    if (nowMs < this.#earliestMs) return;
    this.#earliestMs = Number.POSITIVE_INFINITY;
    for (const [key, { sinceMs, deadlineMs }] of this.#waiters) {
      if (deadlineMs <= nowMs) this.reject(key, errorFor(key, sinceMs));
      else this.#earliestMs = Math.min(this.#earliestMs, deadlineMs);
    }
  }
}

const SUFFIX_BITS = 48n;
const SUFFIX_MASK = (1n << SUFFIX_BITS) - 1n;
const MILLIS_MASK = (1n << 40n) - 1n;

/**
 * Generates request IDs and server-chosen lease IDs as etcd's `pkg/idutil` does: the low 16 bits of
 * the member ID, then a 48-bit counter. The counter starts at the wall clock in milliseconds,
 * shifted left by 8, so that a restarted member does not reuse IDs.
 */
export class RequestIds {
  readonly #prefix: bigint;
  #suffix: bigint;

  constructor(memberId: MemberId, nowMs: number) {
    this.#prefix = (memberId & 0xffffn) << SUFFIX_BITS;
    this.#suffix = (BigInt(Math.floor(nowMs)) & MILLIS_MASK) << 8n;
  }

  next(): bigint {
    this.#suffix = (this.#suffix + 1n) & SUFFIX_MASK;
    return this.#prefix | this.#suffix;
  }

  /**
   * Returns the next ID as a lease ID. Its top bit is cleared, because lease IDs must be positive.
   */
  nextLease(): LeaseId {
    return BigInt.asUintN(63, this.next()) as LeaseId;
  }
}
