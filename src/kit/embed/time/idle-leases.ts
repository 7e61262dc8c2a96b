/**
 * Warns when a lease outlives its TTL only because manual time stands still. A test that sleeps
 * would otherwise pass with a program that renews nothing.
 */

import type { Stop } from '../../../base/ports.ts';
import type { LeaseId } from '../../../base/types.ts';
import type { LeaseView } from '../../../lease/lessor.ts';
import { memberClock } from '../../../platform/clock.ts';

/** etcd takes about this long to revoke an expired lease. */
export const CHECK_MS = 250;

export class IdleLeases {
  readonly #leases: () => Iterable<LeaseView>;
  readonly #warn: (text: string) => void;
  #idleMs = new Map<LeaseId, number>();
  #advances = 0;
  #stop: Stop | undefined;

  constructor(leases: () => Iterable<LeaseView>, warn: (text: string) => void) {
    this.#leases = leases;
    this.#warn = warn;
  }

  /** It warns at most once after each start. */
  start(): void {
    this.stop();
    this.#stop = memberClock.every(CHECK_MS, () => this.#check());
  }

  stop(): void {
    this.#stop?.();
    this.#idleMs.clear();
  }

  renewed(id: LeaseId): void {
    this.#idleMs.delete(id);
  }

  /** The count begins again when `advance` has ended. */
  async during(advance: Promise<void>): Promise<void> {
    this.#advances++;
    this.#idleMs.clear();
    await advance.finally(() => this.#advances--);
  }

  /** It counts its runs, so time spent blocked or in a debugger is ignored. */
  #check(): void {
    if (this.#advances > 0) return;
    const earlier = this.#idleMs;
    this.#idleMs = new Map();
    for (const { id, ttlSeconds } of this.#leases()) {
      const ms = (earlier.get(id) ?? -CHECK_MS) + CHECK_MS;
      this.#idleMs.set(id, ms);
      if (ms < ttlSeconds * 1000) continue;
      this.stop();
      return this.#warn(
        `lease ${id} was not renewed for its TTL of ${ttlSeconds} s, so it would have expired on ` +
          'etcd. Time is manual, and sleeping expires no lease: call advance(), or use real time',
      );
    }
  }
}
