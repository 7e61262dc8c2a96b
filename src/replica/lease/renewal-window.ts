/**
 * Stops a leader that may have been replaced from acknowledging lease renewals that its successor
 * would not honor. Renewals are not replicated, and a new leader restarts every lease with its TTL
 * plus one election timeout. With *fast failover*, followers whose connections the leader refuses
 * can elect a new leader at any moment, without waiting for their election timeout.
 *
 * The leader therefore puts a stamp into its heartbeats, and the followers echo it
 * (`raft/stamps.ts`). No successor can have been elected before the latest stamp that a quorum has
 * echoed. The *renewal window* ends one election timeout after that stamp. A renewal that arrives
 * later must wait until a quorum has echoed a newer stamp.
 *
 * With fast failover off (`--ext-disable-fast-failover`), the leader sends no stamps, and no
 * renewal is held back here.
 */

import { errors } from '../../base/errors.ts';
import type { Clock } from '../../base/ports.ts';
import type { Raft } from '../../raft/raft.ts';
import type { ReplicaOptions } from '../options.ts';
import { Waiters } from '../waiting.ts';

/**
 * How many election timeouts a leader holds back a lease renewal while it waits for a quorum to
 * respond to a recent heartbeat, which confirms that it still leads. After that, the renewal fails
 * with `notPrimaryLessor`.
 */
const WAIT_ELECTIONS = 3;

export class RenewalWindow {
  /**
   * Whether followers may replace a leader that refuses connections without waiting for their
   * election timeout (`--ext-disable-fast-failover` turns that off). Only then does this member, as
   * the leader, hold back lease renewals until a quorum has confirmed that it still leads.
   */
  readonly isEnforced: boolean;
  /**
   * True while this leader holds back lease renewals, because no quorum has responded to a new
   * heartbeat for an election timeout. The clock by which leases expire is stopped meanwhile.
   * Otherwise a lease could expire while its renewal is waiting.
   */
  isLapsed = false;
  readonly #clock: Clock;
  readonly #raft: Raft;
  readonly #electionTimeoutMs: number;
  readonly #waiters = new Waiters<{ readonly arrivedMs: number }>();
  /**
   * `stamp` is the send time of the latest heartbeat to which a quorum has responded. `leaseMs` is
   * when that response was first noticed, by the separate clock on which leases expire. If `stamp`
   * does not advance for an election timeout, the leader delays its responses to renewals until a
   * quorum responds again. The lease clock stops meanwhile, so that no lease expires for that delay.
   */
  #latest = { stamp: 0, leaseMs: 0 };

  constructor({ failsOverFast, clock }: ReplicaOptions, raft: Raft, electionTimeoutMs: number) {
    this.isEnforced = failsOverFast === true;
    this.#clock = clock;
    this.#raft = raft;
    this.#electionTimeoutMs = electionTimeoutMs;
  }

  /**
   * Whether a lease renewal that arrived at `arrivedMs` may be acknowledged. It may if every later
   * leader would keep the lease for its TTL from that time.
   *
   * Take the latest heartbeat to which a quorum has responded. No other leader was elected before
   * that heartbeat was sent, and a new leader extends every lease by an election timeout. So a
   * renewal is safe if it arrived less than an election timeout after that heartbeat. The result is
   * always true on a member that is not the leader, because its lessor refuses renewals anyway.
   */
  covers(arrivedMs: number = this.#clock.monotonic()): boolean {
    if (!this.isEnforced || this.#raft.state !== 'leader') return true;
    return arrivedMs - this.#raft.quorumStamp < this.#electionTimeoutMs;
  }

  /**
   * Resolves once the lease renewal that arrived at `arrivedMs` may be acknowledged. That is when a
   * quorum has responded to a heartbeat that was sent later than one election timeout before
   * `arrivedMs`. Rejects with `notPrimaryLessor` if that takes more than `WAIT_ELECTIONS` election
   * timeouts, or with `stopped` if the member stops.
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
   * Resumes the waiting lease renewals that may now be acknowledged, and rejects those that have
   * waited too long. If this member is no longer the leader, all of them resume, and must then be
   * refused by the lessor. So call this only at the end of a turn of the Raft loop, when the lessor
   * already knows of the change of leader.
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
