/**
 * Warns when manual time expires the lease of a healthy client, whose renewals follow real time. A
 * standby that loses its lease together with the leader's may believe that it has taken over.
 *
 * Such a lease is not kept alive instead. clientv3 leaves its stream open after a cancelled context,
 * so that would hide a program that has stopped renewing by mistake.
 */

import type { LeaseView } from '../../../lease/lessor.ts';
import { systemClock } from '../../../platform/clock.ts';
import type { Renewer } from '../leases/holders.ts';
import type { Surroundings } from './embedded-host.ts';
import { hasQuorum } from './quorum.ts';

type Watched = Surroundings & {
  warn(code: string, text: string): void;
};

export class HealthyLeases {
  readonly #group: Watched;
  #hasWarned = false;

  constructor(group: Watched) {
    this.#group = group;
  }

  /** Allows one more warning. */
  rearm(): void {
    this.#hasWarned = false;
  }

  /** Checks a lease whose TTL has passed on the members' clock. */
  check(lease: LeaseView): void {
    const use = this.#group.leases.useOf(lease.id);
    if (use === undefined || this.#group.plan.kit.time !== 'manual') return;
    const sinceMs = systemClock.monotonic() - lease.ttlSeconds * 1000;
    for (const [renewer, { realMs }] of use.renewals) {
      if (realMs <= sinceMs || this.#isUnderFault(renewer)) continue;
      if (renewer.output !== null) return this.#warn(lease);
      // A client that opens a stream for each renewal shows only by its next one that it is alive.
      use.onLateRenewal = () => this.#warn(lease);
    }
  }

  #isUnderFault({ member, holder }: Renewer): boolean {
    const group = this.#group;
    const host = group.hosts.find(({ name }) => name === member);
    if (holder?.hasFault === true || host === undefined || !hasQuorum(group, host)) return true;
    const origin = { member, link: holder?.name ?? null, client: '', protocol: 'grpc' } as const;
    const renewal = { origin, method: 'leaseKeepAlive', spans: [], isBackground: false };
    return group.calls.rules.active.some(({ rule }) => rule.matches(renewal));
  }

  #warn({ id, ttlSeconds }: LeaseView): void {
    if (this.#hasWarned) return;
    this.#hasWarned = true;
    this.#group.warn(
      'ETCD_NODE_HEALTHY_LEASE_EXPIRED',
      `manual time expired lease ${id} (TTL ${ttlSeconds} s), although its client seemed to be ` +
        'renewing it and was under no fault. Clients renew in real time, so advance() expires ' +
        "leases that etcd would keep. To expire only one instance's lease, call " +
        'expireLeases({ key })',
    );
  }
}
