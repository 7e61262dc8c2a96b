/**
 * Tracks leases, their keys and, on the primary (the leader), their expiry.
 *
 * The caller supplies the time, in monotonic milliseconds. Grants, revocations and checkpoints come
 * from applied entries and are the same on every member; renewal and expiry happen only on the
 * primary. The lessor never deletes a key, and `nextExpired` only returns the leases to revoke.
 *
 * Invariant: a key is attached to at most one lease, which exists. The key's `KeyValue` stores
 * the lease's ID, which the caller passes to `detach`.
 * Invariant: on the primary, every lease that is not being revoked has a heap entry no later than
 * its expiry. Renewals only extend a lease, so they skip the heap; an entry that is popped early is
 * pushed back.
 */

import { assert, must } from '../base/assert.ts';
import { buckets, rowKey } from '../base/buckets.ts';
import { bytesFromU64 } from '../base/bytes.ts';
import { type EtcdError, errors } from '../base/errors.ts';
import { Heap } from '../base/heap.ts';
import { limits } from '../base/limits.ts';
import type { Row, Rows } from '../base/ports.ts';
import { reached } from '../base/rare-states.ts';
import { type Steps, sorted } from '../base/steps.ts';
import { type Key, type LeaseId, NO_LEASE, type RowKey } from '../base/types.ts';
import { decodeLease, encodeLease } from '../codec/gen/leasepb.ts';
import { decode, encode } from '../codec/wire.ts';

interface LessorOptions {
  readonly rows: Rows;
  readonly minTtlSeconds: number;
  /** The initial count of lease renewals, taken over from the lessor that this one replaces. */
  readonly renewals?: number;
}

export interface LeaseView {
  readonly id: LeaseId;
  readonly ttlSeconds: number;
  /**
   * The remaining TTL in seconds at the last lease checkpoint. It is 0 if there was no checkpoint,
   * or if this member has renewed the lease since.
   */
  readonly remainingTtl: number;
  /**
   * The remaining TTL in the lease checkpoint that this member last proposed, or null once that
   * proposal is applied. A proposal with TTL 0 clears the checkpoint.
   */
  readonly proposedTtl: number | null;
  readonly keys: ReadonlySet<Key>;
}

interface TimeToLive {
  /** The time until the lease expires; negative if it has expired but is not yet revoked. */
  readonly remainingMs: number;
  readonly grantedTtl: number;
  readonly keys: readonly Key[];
}

/** `expired` means that the lease has expired but is not yet revoked. */
type Renewal =
  | { readonly case: 'renewed'; readonly ttlSeconds: number }
  | { readonly case: 'missing' }
  | { readonly case: 'expired' }
  | { readonly case: 'not-primary' };

interface Waiter {
  readonly resolve: (ttlSeconds: number) => void;
  readonly reject: (error: EtcdError) => void;
}

interface Lease extends LeaseView {
  /**
   * The requested TTL, before this member's minimum is applied. The lease's row stores this value,
   * so that the row is the same on every member.
   */
  readonly storedTtl: number;
  remainingTtl: number;
  proposedTtl: number | null;
  /** The monotonic time at which the lease expires; infinite unless this lessor is the primary. */
  expiryMs: number;
  readonly keys: Set<Key>;
  /** Renewals waiting for this expired lease to be revoked. Usually null. */
  waiters: Waiter[] | null;
}

const NO_WAITERS: readonly Waiter[] = [];
const FOREVER = Number.POSITIVE_INFINITY;
/** The expiry heap is rebuilt once its size exceeds twice the lease count plus this margin. */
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

  /** Size of the expiry heap, including stale entries of revoked leases. */
  get heapSize(): number {
    return this.#heap.size;
  }

  /** The number of successful renewals by this lessor and by those that it replaced. */
  get renewals(): number {
    return this.#renewals;
  }

  get isPrimary(): boolean {
    return this.#primary;
  }

  /** Loads rows of the lease bucket at startup, before keys are attached. */
  load(rows: readonly Row[]): void {
    for (const { value } of rows) {
      const { id, ttl, remainingTtl } = decode(decodeLease, value);
      const ttlSeconds = Math.max(ttl, this.#options.minTtlSeconds);
      this.#leases.set(id, newLease(id, ttl, ttlSeconds, remainingTtl));
    }
  }

  /** Sets the time from which subsequent grants count their TTL. */
  tick(nowMs: number): void {
    assert(nowMs >= this.#nowMs, 'time never goes back');
    this.#nowMs = nowMs;
  }

  /** etcd: a TTL below the minimum, even 0 or negative, is silently raised to it. */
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

  /** Removes the lease. The caller must delete its keys first. */
  revoke(id: LeaseId): EtcdError | null {
    const lease = this.#leases.get(id);
    if (lease === undefined) return errors.leaseNotFound;
    this.#leases.delete(id);
    this.#options.rows.delete(leaseRow(id));
    for (const waiter of takeWaiters(lease)) waiter.resolve(0);
    if (this.#heap.size > 2 * this.#leases.size + STALE_ENTRIES_MAX) this.#rebuildHeap();
    return null;
  }

  /** Stores the remaining TTL that the primary reported. The next primary starts from it. */
  checkpoint(id: LeaseId, remainingTtl: number): void {
    const lease = this.#leases.get(id);
    if (lease === undefined) return;
    lease.remainingTtl = remainingTtl;
    if (lease.proposedTtl === remainingTtl) lease.proposedTtl = null;
    this.#store(lease);
  }

  /**
   * Records that this member is proposing a checkpoint of the lease's remaining TTL. Call it before
   * proposing, because a proposal that fails for its caller may still be committed.
   */
  checkpointProposed(id: LeaseId, remainingTtl: number): void {
    const lease = this.#leases.get(id);
    if (lease !== undefined) lease.proposedTtl = remainingTtl;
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

  /** Returns all lease IDs. On the primary, they are sorted by expiry, soonest first. */
  *leasesByExpiry(): Steps<readonly LeaseId[]> {
    if (!this.#primary) return this.leases();
    const leases = yield* sorted([...this.#leases.values()], (a, b) => a.expiryMs - b.expiryMs);
    return leases.map(({ id }) => id);
  }

  /**
   * Attaches a key to a lease, or returns false if the lease is missing. The caller must detach the
   * key from its previous lease.
   */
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
    if (lease.proposedTtl) reached('a renewal overtakes a checkpoint');
    // Clear the checkpoint locally. Other members keep theirs until they apply a checkpoint of 0.
    lease.remainingTtl = 0;
    extend(lease, nowMs);
    return { case: 'renewed', ttlSeconds: lease.ttlSeconds };
  }

  /**
   * Restarts the TTL of an unexpired lease as soon as a renewal arrives, so that the lease does not
   * expire while the renewal waits, for example for a quorum to confirm the leader.
   */
  extend(id: LeaseId, nowMs: number): void {
    const lease = this.#leases.get(id);
    if (lease !== undefined && nowMs < lease.expiryMs) extend(lease, nowMs);
  }

  /**
   * Renews a lease and resolves with its TTL, or 0 if it is missing. For an expired lease it waits
   * for the revocation and resolves with 0. Rejects with `notPrimaryLessor` if this lessor is not
   * the primary or is demoted during that wait.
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

  /**
   * Returns a lease's TTLs and keys, or null if it is missing. Only the primary tracks expiry, so
   * any other lessor reports the full TTL as remaining.
   */
  timeToLive(id: LeaseId, nowMs: number): TimeToLive | null {
    const lease = this.#leases.get(id);
    if (lease === undefined) return null;
    const { keys } = lease;
    return {
      remainingMs: this.#primary ? lease.expiryMs - nowMs : lease.ttlSeconds * 1000,
      grantedTtl: lease.ttlSeconds,
      // Copied lazily, because a lease may have very many keys.
      get keys() {
        return [...keys];
      },
    };
  }

  /**
   * Makes this lessor the primary. It does not know when leases were last renewed, so each restarts
   * with its full (or checkpointed) TTL plus `extendMs`.
   */
  promote(nowMs: number, extendMs: number): void {
    this.#primary = true;
    this.#heap.clear();
    const startMs = nowMs + extendMs;
    // etcd: spreads out expiries, so that many leases do not expire at once after a promotion.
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

  /** Groups leases by remaining TTL, ascending, which is much faster than sorting the leases. */
  #bySecondsLeft(): readonly (readonly [seconds: number, readonly Lease[]])[] {
    const groups = new Map<number, Lease[]>();
    for (const lease of this.#leases.values()) {
      const seconds = lease.remainingTtl > 0 ? lease.remainingTtl : lease.ttlSeconds;
      if (lease.remainingTtl > 0) reached('a new leader starts a lease from its checkpoint');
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
   * Returns a lease that had expired at `atMs`, for the caller to revoke, or `null`. The same lease
   * is returned again only after `revokeFailed`, a promotion or a rebuild of the heap.
   */
  nextExpired(atMs: number): LeaseId | null {
    while ((this.#heap.first?.atMs ?? FOREVER) <= atMs) {
      const { lease } = must(this.#heap.pop(), 'what has a deadline is there');
      // A stale entry: the lease was revoked, and its ID may have been granted again.
      if (this.#leases.get(lease.id) !== lease) continue;
      if (lease.expiryMs <= atMs) return lease.id;
      this.#heap.push({ atMs: lease.expiryMs, lease });
    }
    return null;
  }

  /** Makes `nextExpired` return the lease again from `retryMs` on, if it still exists. */
  revokeFailed(id: LeaseId, retryMs: number): void {
    const lease = this.#leases.get(id);
    if (lease === undefined) return;
    reached(
      this.#primary ? 'a revocation is retried' : 'a revocation fails after its leader is deposed',
    );
    if (this.#primary) this.#heap.push({ atMs: retryMs, lease });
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
    proposedTtl: null,
    expiryMs: FOREVER,
    keys: new Set(),
    waiters: null,
  };
}

function extend(lease: Lease, nowMs: number): void {
  // Safety: never shorten a lease. `promote` may have set a later expiry, to cover renewals that
  // the previous leader acknowledged.
  lease.expiryMs = Math.max(lease.expiryMs, nowMs + lease.ttlSeconds * 1000);
}

function takeWaiters(lease: Lease): readonly Waiter[] {
  const waiters = lease.waiters ?? NO_WAITERS;
  lease.waiters = null;
  return waiters;
}

function leaseRow(id: LeaseId): RowKey {
  return rowKey(buckets.lease, Buffer.from(bytesFromU64(id)).toString('latin1'));
}
