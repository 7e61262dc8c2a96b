/**
 * Stops a leader that may have been replaced from acknowledging lease renewals that its successor
 * would not honor. Renewals are not replicated, and a new leader restarts every lease with its TTL
 * plus one election timeout. With fast failover, the followers can elect that leader at any moment,
 * without waiting for their election timeout.
 *
 * The leader therefore puts a *stamp*, a reading of its monotonic clock, into its heartbeats, and
 * the followers echo it (`raft/stamps.ts`). No successor can have been elected before the latest
 * stamp that a quorum has echoed. The *renewal window* ends one election timeout after that stamp.
 * A renewal that arrives later must wait until a quorum has echoed a newer stamp.
 *
 * Without fast failover, the leader sends no stamps, and no renewal is held back here.
 */

import { errors } from '../../base/errors.ts';
import type { Clock } from '../../base/ports.ts';
import type { Raft } from '../../raft/raft.ts';
import type { ReplicaOptions } from '../options.ts';
import { Waiters } from '../waiting.ts';

/**
 * How many election timeouts a lease renewal waits for a quorum to respond to a recent heartbeat.
 * After that, the attempt fails with `notPrimaryLessor`.
 */
const WAIT_ELECTIONS = 3;

export class RenewalWindow {
  /**
   * Whether fast failover is on, so that the followers may replace this member as leader before
   * their election timeout. Only then are lease renewals ever held back.
   */
  readonly isEnforced: boolean;
  /**
   * True while this leader has gone for an election timeout without a quorum responding to a newer
   * heartbeat (each heartbeat carries a timestamp, which the followers send back). Lease renewals
   * are then held back, so `LeaseClock` stops as well. Otherwise a lease could expire while its
   * renewal is waiting.
   */
  isLapsed = false;
  readonly #clock: Clock;
  readonly #raft: Raft;
  readonly #electionTimeoutMs: number;
  readonly #waiters = new Waiters<{ readonly arrivedMs: number }>();
  /**
   * The send time of the latest heartbeat to which a quorum has responded, and the reading of
   * `LeaseClock` when `tick` first saw that time. `tick` sets `isLapsed` if the send time stays the
   * same for too long.
   */
  #latest = { stamp: 0, leaseMs: 0 };

  constructor({ failsOverFast, clock }: ReplicaOptions, raft: Raft, electionTimeoutMs: number) {
    this.isEnforced = failsOverFast === true;
    this.#clock = clock;
    this.#raft = raft;
    this.#electionTimeoutMs = electionTimeoutMs;
  }

  /**
   * Whether a lease renewal that arrived at `arrivedMs` may be acknowledged, because any later
   * leader would keep the lease for its TTL from that time. That holds if it arrived less than an
   * election timeout after this leader sent the latest heartbeat to which a quorum has responded,
   * since no other leader can have been elected before then. The result is always true on a member
   * that is not the leader, because its lessor refuses renewals anyway.
   */
  covers(arrivedMs: number = this.#clock.monotonic()): boolean {
    if (!this.isEnforced || this.#raft.state !== 'leader') return true;
    return arrivedMs - this.#raft.quorumStamp < this.#electionTimeoutMs;
  }

  /**
   * Resolves once the renewal that arrived at `arrivedMs` may be acknowledged, which is when a
   * quorum has responded to a heartbeat that is recent enough (see `covers`). Rejects with
   * `notPrimaryLessor` if that takes more than `WAIT_ELECTIONS` election timeouts, or with
   * `stopped` if the member stops.
   */
  whenCovers(arrivedMs: number = this.#clock.monotonic()): Promise<void> {
    const timeoutMs = WAIT_ELECTIONS * this.#electionTimeoutMs;
    return this.#waiters.add({ arrivedMs }, this.#clock.monotonic(), timeoutMs);
  }

  tick(nowMs: number, leaseMs: number): void {
    if (!this.isEnforced) return;
    const stamp = this.#raft.state === 'leader' ? Math.min(this.#raft.quorumStamp, nowMs) : nowMs;
    if (stamp !== this.#latest.stamp) this.#latest = { stamp, leaseMs };
    this.isLapsed = leaseMs - this.#latest.leaseMs >= this.#electionTimeoutMs;
  }

  /**
   * Resumes the waiting renewals that may now be acknowledged, and rejects those that have waited
   * too long. If this member has stepped down, all of them resume. This is therefore called at the
   * end of each pass of the Raft loop, by when the lessor has been demoted and will refuse them.
   */
  release(nowMs: number): void {
    if (this.#waiters.size === 0) return;
    for (const wait of this.#waiters.all())
      if (this.covers(wait.arrivedMs)) this.#waiters.resolve(wait);
    this.#waiters.expire(nowMs, () => errors.notPrimaryLessor);
  }

  stop(): void {
    this.#waiters.rejectAll(errors.stopped);
  }
}
