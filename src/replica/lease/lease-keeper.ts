/**
 * Lease expiry on the leader. `LeaseClock` is the clock against which TTLs are measured, and
 * `LeaseKeeper` proposes the revocation of each expired lease. A new leader starts to expire leases
 * only when it has applied an entry of its own term, because until then it may not have applied all
 * committed grants and revocations.
 *
 * When many leases expire at once, only a few revocations are in flight, so that a client's write
 * never queues behind much work. Slow commits, as on a long link or a slow disk, make room for more,
 * because the member is then waiting and not working.
 */

import { limits } from '../../base/limits.ts';
import type { OrderPolicy } from '../../base/order-policy.ts';
import type { Clock } from '../../base/ports.ts';
import type { LeaseId, Term } from '../../base/types.ts';
import type { Lessor } from '../../lease/lessor.ts';

/**
 * How long after its expiry a lease is revoked. The server starts the TTL before the client
 * receives the response, so without this delay, a client that counts the TTL from the response
 * would see the lease expire early. etcd looks for expired leases every 500 ms, which gives the
 * same delay on average.
 */
const GRACE_MS = 250;
/**
 * A failed revocation of an expired lease is retried after this delay, plus the short delay
 * (`GRACE_MS`) that precedes every revocation.
 */
const RETRY_MS = 500;
/**
 * With `--ext-behave-as 3.7`, the member imitates etcd's timing, and looks for expired leases only
 * at this interval. The leases that expired within one interval are then revoked together, without
 * any further grace period. The revocation may wait for the next heartbeat (100 ms by default), so
 * in total it is no later than with etcd's 500 ms interval.
 */
const POLL_MS = 400;
/** This many revocations may always be in flight. It is etcd's number for each of its batches. */
const REVOKES_MIN = 16;
/**
 * More may be in flight while their cost is below this much for each millisecond that the oldest
 * has waited. That revokes 2 000 leases a second, and etcd revokes at most 1 000.
 */
const COST_PER_MS = 2;
/** A revocation costs 1, and 1 more for each time that it deletes this many keys. */
const KEYS_PER_COST = 32;

/**
 * If the Raft loop has not run for this many heartbeat intervals, the member is considered to have
 * stalled, for example because its process was paused. etcd uses the same threshold.
 */
export const STALL_HEARTBEATS = 3;

/**
 * The clock against which lease TTLs are measured. It follows the monotonic clock, but stands still
 * while the leader cannot process renewals. Otherwise the leader could expire a lease whose client
 * has sent a renewal in time that is still waiting. It is never faster than real time, so it can
 * only make leases last longer.
 */
export class LeaseClock {
  readonly #clock: Pick<Clock, 'monotonic'>;
  readonly #stepMsMax: number;
  readonly #isStopped: () => boolean;
  #readMs: number;
  #leaseMs: number;

  /**
   * Each call of `monotonic` advances the lease clock by the time since the previous call, but by
   * at most `stepMsMax`, so that a long pause of the process does not count against leases. If
   * `isStopped` returns true, the call does not advance the lease clock at all.
   */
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
  /** The revocations in flight, oldest first, and their total cost. */
  readonly #revokes = new Set<{ readonly startedMs: number }>();
  #cost = 0;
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

  /**
   * Makes the lessor the primary, so that it tracks lease expiry. Called whenever the leader
   * applies an entry of its own term. Only the first call in a term has an effect.
   */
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
    while (this.#hasRoom(nowMs)) {
      const id = lessor.nextExpired(nowMs - GRACE_MS);
      if (id === null) return;
      this.#startRevoke(lessor, id, nowMs);
    }
  }

  #hasRoom(nowMs: number): boolean {
    const max = limits.leaseRevokesInflightMax;
    if (this.#revokes.size < Math.min(REVOKES_MIN, max)) return true;
    const [oldest] = this.#revokes;
    return this.#cost < Math.min(COST_PER_MS * (nowMs - (oldest?.startedMs ?? nowMs)), max);
  }

  /**
   * Revokes expired leases as etcd does, for tests: every `POLL_MS`, it collects the leases that
   * have expired and revokes them in random order.
   *
   * If more than one interval has passed, as when a test advances a manual clock by a long time,
   * each missed poll is run separately, in order. A single poll would shuffle together leases that
   * expired far apart, and could revoke them in an order that etcd never would.
   */
  #pollAsEtcd(lessor: Lessor, nowMs: number, orderPolicy: OrderPolicy): void {
    while (this.#hasRoom(nowMs)) {
      const ids: LeaseId[] = [];
      while (ids.length < Math.min(REVOKES_MIN, limits.leaseRevokesInflightMax)) {
        const id = lessor.nextExpired(this.#polledMs);
        if (id === null) break;
        ids.push(id);
      }
      for (const id of orderPolicy.shuffled('lease', ids)) this.#startRevoke(lessor, id, nowMs);
      if (ids.length > 0) continue;
      if (this.#polledMs + POLL_MS > nowMs) return;
      this.#polledMs += POLL_MS;
    }
  }

  #startRevoke(lessor: Lessor, id: LeaseId, startedMs: number): void {
    const revoke = { startedMs };
    const cost = 1 + Math.floor((lessor.get(id)?.keys.size ?? 0) / KEYS_PER_COST);
    this.#revokes.add(revoke);
    this.#cost += cost;
    const release = (): void => {
      this.#revokes.delete(revoke);
      this.#cost -= cost;
    };
    this.#revoke(id).then(
      () => {
        release();
        this.revokeExpired();
      },
      () => {
        // The revocation has failed. Do not start more revocations right away, because they might
        // fail for the same reason. The next turn of the Raft loop looks for expired leases again.
        release();
        lessor.revokeFailed(id, this.#clock.monotonic() + RETRY_MS);
      },
    );
  }
}
