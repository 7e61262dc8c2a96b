/**
 * Warns when a lease outlives its TTL only because manual time stands still. A test that sleeps in
 * real time to check that a program renews its lease would pass even if the program never did.
 */

import type { Stop } from '../../../base/ports.ts';
import type { LeaseId } from '../../../base/types.ts';
import type { LeaseView } from '../../../lease/lessor.ts';
import { memberClock } from '../../../platform/clock.ts';

/** The interval between checks. etcd takes about this long to revoke an expired lease. */
export const CHECK_MS = 250;

export class IdleLeases {
  readonly #leases: () => Iterable<LeaseView>;
  readonly #ids: () => readonly LeaseId[];
  readonly #warn: (text: string) => void;
  #idleMs = new Map<LeaseId, number>();
  #advances = 0;
  #stop: Stop | undefined;
  #hasWarned = false;
  /**
   * The number of running tests that share the store. `#beforeTests` holds the leases that existed
   * before these tests began.
   */
  #tests = 0;
  #beforeTests = new Set<LeaseId>();
  /** The leases that finished tests have left behind, and that nobody has renewed since. */
  #abandoned = new Set<LeaseId>();

  /** `leases` lists the leader's leases. `ids` lists lease IDs, and works without a leader too. */
  constructor(
    leases: () => Iterable<LeaseView>,
    ids: () => readonly LeaseId[],
    warn: (text: string) => void,
  ) {
    this.#leases = leases;
    this.#ids = ids;
    this.#warn = warn;
  }

  /** Starts the periodic check. It stops after one warning, until the next `start` or `endTest`. */
  start(): void {
    this.stop();
    this.#hasWarned = false;
    this.#stop = memberClock.every(CHECK_MS, () => this.#check());
  }

  stop(): void {
    this.#stop?.();
    this.#idleMs.clear();
  }

  renewed(id: LeaseId): void {
    this.#idleMs.delete(id);
    this.#abandoned.delete(id);
  }

  beginTest(): void {
    if (this.#tests++ === 0) this.#beforeTests = new Set(this.#ids());
  }

  /**
   * Stops watching the leases that were granted during the test, so that no later test is blamed
   * for them. Older leases, such as a shared fixture's, stay watched. Overlapping tests count as
   * one.
   */
  endTest(): void {
    this.#tests = Math.max(0, this.#tests - 1);
    if (this.#tests > 0) return;
    this.#abandoned = new Set(
      this.#ids().filter((id) => this.#abandoned.has(id) || !this.#beforeTests.has(id)),
    );
    if (this.#hasWarned) this.start();
  }

  /** Suspends the check until `advance` settles, and resets the idle time of every lease. */
  during<T>(advance: Promise<T>): Promise<T> {
    this.#advances++;
    this.#idleMs.clear();
    return advance.finally(() => this.#advances--);
  }

  /**
   * Warns of a lease that has not been renewed for its TTL. Each check adds `CHECK_MS` to the idle
   * time instead of reading a clock, so that a pause in a debugger does not count.
   */
  #check(): void {
    if (this.#advances > 0) return;
    const earlier = this.#idleMs;
    this.#idleMs = new Map();
    for (const { id, ttlSeconds } of this.#leases()) {
      if (this.#abandoned.has(id)) continue;
      const ms = (earlier.get(id) ?? -CHECK_MS) + CHECK_MS;
      this.#idleMs.set(id, ms);
      if (ms < ttlSeconds * 1000) continue;
      this.stop();
      this.#hasWarned = true;
      return this.#warn(
        `lease ${id} was not renewed for its TTL of ${ttlSeconds} s, so it would have expired on ` +
          'etcd. Time is manual, and sleeping expires no lease: call advance(), or use real time',
      );
    }
  }
}
