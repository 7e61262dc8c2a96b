/**
 * Keeps a leader's promise to renew leases only within an election timeout of when a quorum last
 * followed it (`raft/stamps.ts`). Without fast failover there is no such promise, and it allows all.
 */

import { errors } from '../../base/errors.ts';
import type { Clock } from '../../base/ports.ts';
import type { Raft } from '../../raft/raft.ts';
import type { ReplicaOptions } from '../options.ts';
import { Waiters } from '../waiting.ts';

/** How many election timeouts one attempt at a renewal waits for a quorum. */
const WAIT_ELECTIONS = 3;

export class RenewalWindow {
  /** True if the followers may replace this member before their election timeout. */
  readonly isEnforced: boolean;
  /** Set while the quorum has stopped returning stamps. Renewals then wait, so leases must too. */
  isLapsed = false;
  readonly #clock: Clock;
  readonly #raft: Raft;
  readonly #electionTimeoutMs: number;
  readonly #waiters = new Waiters<{ readonly arrivedMs: number }>();
  /** The quorum's latest stamp, and the lease time at which it was first seen. */
  #latest = { stamp: 0, leaseMs: 0 };

  constructor({ failsOverFast, clock }: ReplicaOptions, raft: Raft, electionTimeoutMs: number) {
    this.isEnforced = failsOverFast === true;
    this.#clock = clock;
    this.#raft = raft;
    this.#electionTimeoutMs = electionTimeoutMs;
  }

  /** Whether any successor would honor a renewal that has arrived then. A follower renews nothing. */
  covers(arrivedMs: number = this.#clock.monotonic()): boolean {
    if (!this.isEnforced || this.#raft.state !== 'leader') return true;
    return arrivedMs - this.#raft.quorumStamp < this.#electionTimeoutMs;
  }

  /** Resolves once `covers` holds. Rejects with `notPrimaryLessor` or `stopped`. */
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

  /** Called at the end of each turn, when a member that has stepped down is no longer the primary. */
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
