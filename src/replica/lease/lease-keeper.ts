/**
 * Keeps the time by which leases expire, and revokes expired leases while this member is the
 * leader. It starts when the leader has applied an entry of its own term, because only then is the
 * set of leases up to date.
 *
 * The number of revocations in flight is bounded, so they share WAL writes with client requests
 * without starving them.
 */

import { limits } from '../../base/limits.ts';
import type { OrderPolicy } from '../../base/order-policy.ts';
import type { Clock } from '../../base/ports.ts';
import type { LeaseId, Term } from '../../base/types.ts';
import type { Lessor } from '../../lease/lessor.ts';

/**
 * The delay between a lease's expiry and its revocation. A client that counts the TTL from the
 * response would otherwise see an early expiry. etcd's 500 ms poll has the same average delay.
 */
const GRACE_MS = 250;
/** A failed revocation is retried after this delay plus `GRACE_MS`. */
const RETRY_MS = 500;
/**
 * With an `OrderPolicy`, leases expire together at this interval, and have no grace. With the wait
 * for the next heartbeat, they are at most as late as by etcd's poll.
 */
const POLL_MS = 400;

/** A process that has not run for this many heartbeat intervals has stalled, as in etcd. */
export const STALL_HEARTBEATS = 3;

/**
 * The time by which leases expire. It stands still while the leader cannot process renewals, so
 * that it does not expire a lease whose renewals are waiting. It is never faster than real time.
 */
export class LeaseClock {
  readonly #clock: Pick<Clock, 'monotonic'>;
  readonly #stepMsMax: number;
  readonly #isStopped: () => boolean;
  #readMs: number;
  #leaseMs: number;

  /** Of the time between two readings, at most `stepMsMax` counts, and none if `isStopped`. */
  constructor(clock: Pick<Clock, 'monotonic'>, stepMsMax: number, isStopped: () => boolean) {
    this.#clock = clock;
    this.#stepMsMax = stepMsMax;
    this.#isStopped = isStopped;
    this.#readMs = clock.monotonic();
    this.#leaseMs = this.#readMs;
  }

  monotonic(): number {
    const nowMs = this.#clock.monotonic();
    if (!this.#isStopped()) this.#leaseMs += Math.min(nowMs - this.#readMs, this.#stepMsMax);
    this.#readMs = nowMs;
    return this.#leaseMs;
  }
}

export class LeaseKeeper {
  readonly #clock: Pick<Clock, 'monotonic'>;
  readonly #electionTimeoutMs: number;
  readonly #revoke: (id: LeaseId) => Promise<void>;
  /** Set while this member, as the leader, tracks lease expiry (etcd's "primary" lessor). */
  #primary: { readonly lessor: Lessor; readonly term: Term } | null = null;
  #revokes = 0;
  readonly #orderPolicy: OrderPolicy | undefined;
  #polledMs = 0;

  /** `revoke` proposes the revocation of a lease. */
  constructor(
    clock: Pick<Clock, 'monotonic'>,
    electionTimeoutMs: number,
    revoke: (id: LeaseId) => Promise<void>,
    orderPolicy?: OrderPolicy,
  ) {
    this.#orderPolicy = orderPolicy;
    this.#clock = clock;
    this.#electionTimeoutMs = electionTimeoutMs;
    this.#revoke = revoke;
  }

  /** Promotes the lessor, once per term. Called when the leader applies an entry of its term. */
  promote(lessor: Lessor, term: Term): void {
    if (this.#primary?.term === term) return;
    this.#primary = { lessor, term };
    const nowMs = this.#clock.monotonic();
    this.#polledMs = nowMs - (this.#orderPolicy?.below('lease', POLL_MS) ?? 0);
    lessor.promote(nowMs, this.#electionTimeoutMs);
  }

  demote(): void {
    this.#primary?.lessor.demote();
    this.#primary = null;
  }

  revokeExpired(): void {
    if (this.#primary === null) return;
    const { lessor } = this.#primary;
    const nowMs = this.#clock.monotonic();
    if (this.#orderPolicy) return this.#pollAsEtcd(lessor, nowMs, this.#orderPolicy);
    while (this.#revokes < limits.leaseRevokesInflightMax) {
      const id = lessor.nextExpired(nowMs - GRACE_MS);
      if (id === null) return;
      this.#startRevoke(lessor, id);
    }
  }

  /** Makes up for each missed poll, so that a leap of manual time mixes no distant expiries. */
  #pollAsEtcd(lessor: Lessor, nowMs: number, orderPolicy: OrderPolicy): void {
    while (this.#revokes < limits.leaseRevokesInflightMax) {
      const ids: LeaseId[] = [];
      while (this.#revokes + ids.length < limits.leaseRevokesInflightMax) {
        const id = lessor.nextExpired(this.#polledMs);
        if (id === null) break;
        ids.push(id);
      }
      for (const id of orderPolicy.shuffled('lease', ids)) this.#startRevoke(lessor, id);
      if (ids.length > 0) continue;
      if (this.#polledMs + POLL_MS > nowMs) return;
      this.#polledMs += POLL_MS;
    }
  }

  #startRevoke(lessor: Lessor, id: LeaseId): void {
    this.#revokes++;
    this.#revoke(id).then(
      () => {
        this.#revokes--;
        this.revokeExpired();
      },
      () => {
        // Leave other leases to the next turn, because they might now fail for the same reason.
        this.#revokes--;
        lessor.revokeFailed(id, this.#clock.monotonic() + RETRY_MS);
      },
    );
  }
}
