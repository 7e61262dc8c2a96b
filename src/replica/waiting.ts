/**
 * Everybody who waits for something to happen in the replica: requests on their way through the
 * log, linearizable reads, those who need an entry applied or another member to lead.
 *
 * Each waits until a deadline at the latest. Nobody has a timer: the replica says what time it is,
 * after it has looked at what has happened, so that an outcome that is there counts before the
 * deadline, however late that is looked at.
 */

import type { EtcdError } from '../base/errors.ts';
import type { LeaseId, MemberId } from '../base/types.ts';

interface Waiter<Answer> {
  readonly resolve: (answer: Answer) => void;
  readonly reject: (error: EtcdError) => void;
  readonly sinceMs: number;
  deadlineMs: number;
}

/** Promises by what they wait for. */
export class Waiters<What, Answer = void> {
  readonly #waiters = new Map<What, Waiter<Answer>>();
  /** No deadline is earlier, so that most looks at the time cost nothing. */
  #earliestMs = Number.POSITIVE_INFINITY;

  get size(): number {
    return this.#waiters.size;
  }

  all(): Iterable<What> {
    return this.#waiters.keys();
  }

  add(what: What, sinceMs: number, timeoutMs: number): Promise<Answer> {
    const deadlineMs = sinceMs + timeoutMs;
    this.#earliestMs = Math.min(this.#earliestMs, deadlineMs);
    return new Promise((resolve, reject) => {
      this.#waiters.set(what, { resolve, reject, sinceMs, deadlineMs });
    });
  }

  /** Since when `what` is waited for; `null`: nobody does. */
  sinceMs(what: What): number | null {
    return this.#waiters.get(what)?.sinceMs ?? null;
  }

  /** Makes the wait end by `deadlineMs` at the latest. */
  shorten(what: What, deadlineMs: number): void {
    const waiter = this.#waiters.get(what);
    if (waiter === undefined) return;
    waiter.deadlineMs = Math.min(waiter.deadlineMs, deadlineMs);
    this.#earliestMs = Math.min(this.#earliestMs, deadlineMs);
  }

  resolve(what: What, answer: Answer): void {
    const waiter = this.#waiters.get(what);
    this.#waiters.delete(what);
    waiter?.resolve(answer);
  }

  reject(what: What, error: EtcdError): void {
    const waiter = this.#waiters.get(what);
    this.#waiters.delete(what);
    waiter?.reject(error);
  }

  rejectAll(error: EtcdError): void {
    for (const what of this.#waiters.keys()) this.reject(what, error);
  }

  /** Ends the wait of those whose time is up, with the error that `verdict` names. */
  expire(nowMs: number, verdict: (what: What, sinceMs: number) => EtcdError): void {
    if (nowMs < this.#earliestMs) return;
    this.#earliestMs = Number.POSITIVE_INFINITY;
    for (const [what, { sinceMs, deadlineMs }] of this.#waiters) {
      if (deadlineMs <= nowMs) this.reject(what, verdict(what, sinceMs));
      else this.#earliestMs = Math.min(this.#earliestMs, deadlineMs);
    }
  }
}

const SUFFIX_BITS = 48n;
const SUFFIX_MASK = (1n << SUFFIX_BITS) - 1n;
const MILLIS_MASK = (1n << 40n) - 1n;

/**
 * Ids of requests, and of leases when the client leaves the choice to us, made as etcd makes them
 * (`pkg/idutil`): the low 16 bits of the member id, then 48 bits that start from the wall clock in
 * milliseconds shifted by 8, so that a restarted member does not repeat the ids of its last life.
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

  /** A positive 63-bit lease id. */
  nextLease(): LeaseId {
    return BigInt.asUintN(63, this.next()) as LeaseId;
  }
}
