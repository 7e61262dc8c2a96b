/**
 * Leases, the keys attached to them, and on the primary (the leader) their expiry.
 *
 * Time is monotonic milliseconds, told by the caller; nothing here measures it. Grants, revokes and
 * checkpoints come from applied entries and are the same on every member; renewal, promotion and
 * expiry exist on the primary only. The lessor never deletes a key, and `nextExpired` only names
 * the leases to revoke.
 *
 * Invariant: a key is attached to at most one lease, and only to an existing one. Which one it is,
 * the key's pair says, and so does the caller who detaches it.
 * Invariant: on the primary every lease that is not being revoked has an entry in the heap that is
 * not later than its expiry. Renewals only extend, so they need not touch the heap: an entry that
 * surfaces early goes back in.
 */

import { assert, must } from '../base/assert.ts';
import { buckets, rowKey } from '../base/buckets.ts';
import { bytesFromU64 } from '../base/bytes.ts';
import { type EtcdError, errors } from '../base/errors.ts';
import { Heap } from '../base/heap.ts';
import { limits } from '../base/limits.ts';
import type { Row, Rows } from '../base/ports.ts';
import { type Steps, sorted } from '../base/steps.ts';
import { type Key, type LeaseId, NO_LEASE, type RowKey } from '../base/types.ts';
import { decodeLease, encodeLease } from '../codec/gen/leasepb.ts';
import { decode, encode } from '../codec/wire.ts';

export interface LessorOptions {
  readonly rows: Rows;
  readonly minTtlSeconds: number;
  /** Granted before, by the lessor whose place this one will take. */
  readonly renewals?: number;
}

export interface LeaseView {
  readonly id: LeaseId;
  readonly ttlSeconds: number;
  /** What a checkpoint left of the TTL; 0 when there is none. */
  readonly remainingTtl: number;
  readonly keys: ReadonlySet<Key>;
}

export interface TimeToLive {
  /** Negative when the revoke is overdue. */
  readonly remainingMs: number;
  readonly grantedTtl: number;
  readonly keys: readonly Key[];
}

/**
 * `expired`: the lease is past its expiry but not revoked yet, so only `renewed` can tell the end.
 * `checkpointed`: other members hold a shorter TTL; a checkpoint of 0 makes them forget it.
 */
export type Renewal =
  | { readonly case: 'renewed'; readonly ttlSeconds: number; readonly checkpointed: boolean }
  | { readonly case: 'missing' }
  | { readonly case: 'expired' }
  | { readonly case: 'not-primary' };

interface Waiter {
  readonly resolve: (ttlSeconds: number) => void;
  readonly reject: (error: EtcdError) => void;
}

interface Lease extends LeaseView {
  /** As its entry says, so that the row does not depend on this member's minimum. */
  readonly storedTtl: number;
  remainingTtl: number;
  /** Infinite unless this lessor is primary. */
  expiryMs: number;
  readonly keys: Set<Key>;
  /** Renewals that wait for the revoke of the expired lease; mostly there are none. */
  waiters: Waiter[] | null;
}

const NO_WAITERS: readonly Waiter[] = [];
const FOREVER = Number.POSITIVE_INFINITY;
/** Heap entries of revoked leases that may pile up before the heap is built anew. */
const STALE_ENTRIES_MAX = 1024;

export class Lessor {
  readonly #options: LessorOptions;
  readonly #leases = new Map<LeaseId, Lease>();
  readonly #heap = new Heap<{ atMs: number; lease: Lease }>((a, b) => a.atMs < b.atMs);
  #nowMs = 0;
  #primary = false;
  #renewals: number;

  constructor(options: LessorOptions) {
    this.#options = options;
    this.#renewals = options.renewals ?? 0;
  }

  get size(): number {
    return this.#leases.size;
  }

  get minTtlSeconds(): number {
    return this.#options.minTtlSeconds;
  }

  /** Entries of the expiry heap: leases and what revoked ones left behind. */
  get heapSize(): number {
    return this.#heap.size;
  }

  /** Renewals granted here since the start. */
  get renewals(): number {
    return this.#renewals;
  }

  get isPrimary(): boolean {
    return this.#primary;
  }

  /** Takes in rows of the lease bucket at start, before keys are attached. */
  load(rows: readonly Row[]): void {
    for (const { value } of rows) {
      const { id, ttl, remainingTtl } = decode(decodeLease, value);
      const ttlSeconds = Math.max(ttl, this.#options.minTtlSeconds);
      this.#leases.set(id, newLease(id, ttl, ttlSeconds, remainingTtl));
    }
  }

  /** What is applied from here on happens at `nowMs`. */
  tick(nowMs: number): void {
    assert(nowMs >= this.#nowMs, 'time never goes back');
    this.#nowMs = nowMs;
  }

  /** etcd: a TTL below the minimum, also 0 or negative, is raised without a word. */
  grant(id: LeaseId, ttl: number): { readonly ttlSeconds: number } | EtcdError {
    if (id === NO_LEASE) return errors.leaseNotFound;
    if (ttl > limits.leaseTtlSecondsMax) return errors.leaseTtlTooLarge;
    if (this.#leases.has(id)) return errors.leaseExist;
    const lease = newLease(id, ttl, Math.max(ttl, this.#options.minTtlSeconds), 0);
    this.#leases.set(id, lease);
    if (this.#primary) {
      lease.expiryMs = this.#nowMs + lease.ttlSeconds * 1000;
      this.#heap.push({ atMs: lease.expiryMs, lease });
    }
    this.#store(lease);
    return { ttlSeconds: lease.ttlSeconds };
  }

  /** Forgets the lease. The caller deletes the keys that go with it, before. */
  revoke(id: LeaseId): EtcdError | null {
    const lease = this.#leases.get(id);
    if (lease === undefined) return errors.leaseNotFound;
    this.#leases.delete(id);
    this.#options.rows.delete(leaseRow(id));
    for (const waiter of takeWaiters(lease)) waiter.resolve(0);
    if (this.#heap.size > 2 * this.#leases.size + STALE_ENTRIES_MAX) this.#rebuildHeap();
    return null;
  }

  /** Notes what was left of the TTL on the primary; it counts when another one takes over. */
  checkpoint(id: LeaseId, remainingTtl: number): void {
    const lease = this.#leases.get(id);
    if (lease === undefined) return;
    lease.remainingTtl = remainingTtl;
    this.#store(lease);
  }

  has(id: LeaseId): boolean {
    return this.#leases.has(id);
  }

  get(id: LeaseId): LeaseView | null {
    return this.#leases.get(id) ?? null;
  }

  leases(): readonly LeaseId[] {
    return [...this.#leases.keys()];
  }

  /** The same; on the primary the next to expire comes first. */
  *leasesByExpiry(): Steps<readonly LeaseId[]> {
    if (!this.#primary) return this.leases();
    const leases = yield* sorted([...this.#leases.values()], (a, b) => a.expiryMs - b.expiryMs);
    return leases.map(({ id }) => id);
  }

  /** The caller detaches the key from its former lease. False when the lease does not exist. */
  attach(id: LeaseId, key: Key): boolean {
    const lease = this.#leases.get(id);
    lease?.keys.add(key);
    return lease !== undefined;
  }

  detach(id: LeaseId, key: Key): void {
    this.#leases.get(id)?.keys.delete(key);
  }

  renew(id: LeaseId, nowMs: number): Renewal {
    if (!this.#primary) return { case: 'not-primary' };
    const lease = this.#leases.get(id);
    if (lease === undefined) return { case: 'missing' };
    if (nowMs >= lease.expiryMs) return { case: 'expired' };
    this.#renewals++;
    const checkpointed = lease.remainingTtl > 0;
    lease.remainingTtl = 0;
    // A lease that a promotion has spread out may already live longer than that.
    lease.expiryMs = Math.max(lease.expiryMs, nowMs + lease.ttlSeconds * 1000);
    return { case: 'renewed', ttlSeconds: lease.ttlSeconds, checkpointed };
  }

  /**
   * Renews and tells the granted TTL, or 0 for a missing lease. An expired one waits for its revoke
   * (then 0); demotion ends that wait as `notPrimaryLessor`, and so does asking a follower.
   */
  renewed(id: LeaseId, nowMs: number): Promise<number> {
    const renewal = this.renew(id, nowMs);
    switch (renewal.case) {
      case 'renewed':
        return Promise.resolve(renewal.ttlSeconds);
      case 'missing':
        return Promise.resolve(0);
      case 'not-primary':
        return Promise.reject(errors.notPrimaryLessor);
      case 'expired':
        return new Promise((resolve, reject) => {
          const lease = must(this.#leases.get(id), 'an expired lease is there');
          lease.waiters ??= [];
          lease.waiters.push({ resolve, reject });
        });
    }
  }

  /** Null when missing. Only the primary knows the time; elsewhere the TTL looks untouched. */
  timeToLive(id: LeaseId, nowMs: number): TimeToLive | null {
    const lease = this.#leases.get(id);
    if (lease === undefined) return null;
    const { keys } = lease;
    return {
      remainingMs: this.#primary ? lease.expiryMs - nowMs : lease.ttlSeconds * 1000,
      grantedTtl: lease.ttlSeconds,
      // Copied only for who asks: a lease may hold very many.
      get keys() {
        return [...keys];
      },
    };
  }

  /**
   * This member keeps the time from now on. Nobody knows how long ago the leases were renewed, so
   * each starts again with its full (or checkpointed) TTL and `extendMs` on top.
   */
  promote(nowMs: number, extendMs: number): void {
    this.#primary = true;
    this.#heap.clear();
    const startMs = nowMs + extendMs;
    // etcd: leases that would all expire at once after a promotion are moved apart.
    const apartMs =
      this.#leases.size < limits.leasesSpreadMin ? 0 : 1000 / limits.leaseSpreadPerSecond;
    let earliestMs = 0;
    for (const [seconds, leases] of this.#bySecondsLeft()) {
      for (const lease of leases) {
        lease.expiryMs = Math.max(startMs + seconds * 1000, earliestMs);
        earliestMs = lease.expiryMs + apartMs;
        this.#heap.push({ atMs: lease.expiryMs, lease });
      }
    }
  }

  /** In order. Whole seconds are few, and sorted much faster than the leases. */
  #bySecondsLeft(): readonly (readonly [seconds: number, readonly Lease[]])[] {
    const groups = new Map<number, Lease[]>();
    for (const lease of this.#leases.values()) {
      const seconds = lease.remainingTtl > 0 ? lease.remainingTtl : lease.ttlSeconds;
      const group = groups.get(seconds);
      if (group === undefined) groups.set(seconds, [lease]);
      else group.push(lease);
    }
    return [...groups].sort(([a], [b]) => a - b);
  }

  demote(): void {
    this.#primary = false;
    this.#heap.clear();
    for (const lease of this.#leases.values()) {
      lease.expiryMs = FOREVER;
      for (const waiter of takeWaiters(lease)) waiter.reject(errors.notPrimaryLessor);
    }
  }

  /**
   * A lease that was over at `atMs`, for the caller to revoke; `null`: there is none. It is named
   * once, and again only after `revokeFailed`.
   */
  nextExpired(atMs: number): LeaseId | null {
    while ((this.#heap.first?.atMs ?? FOREVER) <= atMs) {
      const { lease } = must(this.#heap.pop(), 'what has a deadline is there');
      // Revoked since, and perhaps granted again as another one.
      if (this.#leases.get(lease.id) !== lease) continue;
      if (lease.expiryMs <= atMs) return lease.id;
      this.#heap.push({ atMs: lease.expiryMs, lease });
    }
    return null;
  }

  /** The lease, if it is still there, is named again as soon as one is over at `retryMs`. */
  revokeFailed(id: LeaseId, retryMs: number): void {
    const lease = this.#leases.get(id);
    if (this.#primary && lease !== undefined) this.#heap.push({ atMs: retryMs, lease });
  }

  #rebuildHeap(): void {
    this.#heap.clear();
    if (!this.#primary) return;
    for (const lease of this.#leases.values()) this.#heap.push({ atMs: lease.expiryMs, lease });
  }

  #store(lease: Lease): void {
    const { id, storedTtl: ttl, remainingTtl } = lease;
    this.#options.rows.put(leaseRow(id), encode(encodeLease, { id, ttl, remainingTtl }));
  }
}

function newLease(id: LeaseId, storedTtl: number, ttlSeconds: number, remainingTtl: number): Lease {
  return {
    id,
    storedTtl,
    ttlSeconds,
    remainingTtl,
    expiryMs: FOREVER,
    keys: new Set(),
    waiters: null,
  };
}

function takeWaiters(lease: Lease): readonly Waiter[] {
  const waiters = lease.waiters ?? NO_WAITERS;
  lease.waiters = null;
  return waiters;
}

function leaseRow(id: LeaseId): RowKey {
  return rowKey(buckets.lease, Buffer.from(bytesFromU64(id)).toString('latin1'));
}
