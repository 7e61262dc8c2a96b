/**
 * The leader's duty to leases: to let them expire. It begins with the first applied entry of the
 * leader's own term, since only then is it known which leases there are, and ends with leadership.
 *
 * As long as leases are over, a few revokes are always under way: they share the log's writes with
 * the requests of clients and never crowd them out.
 */

import { limits } from '../base/limits.ts';
import type { Clock } from '../base/ports.ts';
import type { LeaseId, Term } from '../base/types.ts';
import type { Lessor } from '../lease/lessor.ts';

/**
 * How long a lease is left alone that is over, so that it does not seem to end early to a client
 * that counts from a late answer. etcd looks every 500 ms, which comes to the same on average.
 */
const GRACE_MS = 250;
/** How long after a failed revoke the lease waits for the next one. */
const RETRY_MS = 500;

export class LeaseKeeper {
  readonly #clock: Pick<Clock, 'monotonic'>;
  readonly #electionTimeoutMs: number;
  readonly #revoke: (id: LeaseId) => Promise<void>;
  /** While this member keeps the time. */
  #primary: { readonly lessor: Lessor; readonly term: Term } | null = null;
  #revokes = 0;

  /** `revoke` puts the end of a lease into the log. */
  constructor(
    clock: Pick<Clock, 'monotonic'>,
    electionTimeoutMs: number,
    revoke: (id: LeaseId) => Promise<void>,
  ) {
    this.#clock = clock;
    this.#electionTimeoutMs = electionTimeoutMs;
    this.#revoke = revoke;
  }

  /** An entry of its own term was applied by the leader. */
  lead(lessor: Lessor, term: Term): void {
    if (this.#primary?.term === term) return;
    this.#primary = { lessor, term };
    lessor.promote(this.#clock.monotonic(), this.#electionTimeoutMs);
  }

  follow(): void {
    this.#primary?.lessor.demote();
    this.#primary = null;
  }

  /** Revokes leases that are over, as many at once as may be. */
  revokeExpired(): void {
    if (this.#primary === null) return;
    const { lessor } = this.#primary;
    const overSinceMs = this.#clock.monotonic() - GRACE_MS;
    while (this.#revokes < limits.leaseRevokesInflightMax) {
      const id = lessor.nextExpired(overSinceMs);
      if (id === null) return;
      this.#revokes++;
      this.#revoke(id).then(
        () => {
          this.#revokes--;
          this.revokeExpired();
        },
        () => {
          // The next turn goes on: now the others might be refused for the same reason.
          this.#revokes--;
          lessor.revokeFailed(id, this.#clock.monotonic() + RETRY_MS);
        },
      );
    }
  }
}
