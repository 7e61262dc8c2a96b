/**
 * Implements `expireLeases` for another program. The kit cannot see who holds a lease there, so it
 * waits for the leases of a link to expire by themselves.
 */

import { errors } from '../../../base/errors.ts';
import { pause } from '../../../base/ports.ts';
import type { Key, LeaseId } from '../../../base/types.ts';
import { ValueError } from '../../../base/value-error.ts';
import type { EtcdClient } from '../../../client/client.ts';
import { ClientError } from '../../../client/errors.ts';
import { memberClock } from '../../../platform/clock.ts';
import type { Group } from '../group/group.ts';
import {
  asExpired,
  checkSelection,
  type ExpiredLease,
  type ExpireOptions,
  expiryCallText,
  leasesWithKey,
} from '../leases/expiry.ts';
import type { Link } from '../link.ts';

interface Lease {
  readonly id: LeaseId;
  readonly keys: ReadonlySet<Key>;
  readonly ttlSeconds: number;
  readonly secondsLeft: number;
}

/** The longest TTL for which `link.expireLeases()` waits. */
const WAITED_TTL_SECONDS_MAX = 60;
/** etcd rounds the remaining time down, and looks for expired leases twice a second. */
const LATE_SECONDS_MAX = 3;
const POLL_MS = 100;

export async function expireLeases(
  group: Pick<Group, 'calls' | 'refusal' | 'warn'>,
  client: EtcdClient,
  options: ExpireOptions,
  link: Link | null,
): Promise<ExpiredLease[]> {
  checkSelection(link, options);
  if (options.notifyHolder === true) throw group.refusal('the option notifyHolder');
  if (link?.isCutOff === false) throw group.refusal('expireLeases() of a link that is not cut off');
  if (link?.wasUsed === false) {
    throw new ValueError(`expireLeases(): ${link.name} holds no lease: no client has used it`);
  }
  const all = await allLeases(client);
  if (link !== null && all.length === 0) {
    throw new ValueError(`expireLeases(): ${link.name} holds no lease`);
  }
  const leases = leasesWithKey(all, link, options);
  if (link !== null && leases.some(({ ttlSeconds }) => ttlSeconds > WAITED_TTL_SECONDS_MAX)) {
    throw group.refusal(`a link's expireLeases() beside a TTL over ${WAITED_TTL_SECONDS_MAX} s`);
  }
  group.calls.log.noteFault('state', expiryCallText(link, options));
  if (link !== null) {
    const expired = await awaitExpiry(client, leases, link);
    if (expired !== null) return expired.map(asExpired);
    const text =
      `expireLeases(): ${link.name} was healed before its leases had expired. With another ` +
      'program that takes their TTL, so if the test has timed out, raise its timeout';
    group.warn('ETCD_NODE_UNFINISHED_EXPIRY', text);
    throw new ValueError(text);
  }
  for (const { id } of leases) await client.rpc.leaseRevoke({ id }).catch(unlessExpired);
  return leases.map(asExpired);
}

async function allLeases(client: EtcdClient): Promise<Lease[]> {
  const found: Lease[] = [];
  for (const { id } of (await client.rpc.leaseLeases()).leases) {
    const { ttl, grantedTtl, keys } = await client.rpc.leaseTimeToLive({ id, keys: true });
    // A TTL of 0 has never been granted, so it means that the lease has ended meanwhile.
    if (grantedTtl > 0) {
      found.push({ id, keys: new Set(keys), ttlSeconds: grantedTtl, secondsLeft: ttl });
    }
  }
  return found;
}

/**
 * Waits until each lease has been renewed or has expired, and returns those that have expired.
 * Returns null if the link is healed first.
 */
async function awaitExpiry(
  client: EtcdClient,
  leases: Lease[],
  link: Link,
): Promise<Lease[] | null> {
  const startMs = memberClock.monotonic();
  const open = new Map(leases.map((lease) => [lease, lease.secondsLeft]));
  const expired = new Set<Lease>();
  for (; open.size > 0; await pause(memberClock, POLL_MS)) {
    if (!link.isCutOff) return null;
    const seconds = (memberClock.monotonic() - startMs) / 1000;
    for (const [lease, before] of open) {
      const { ttl, grantedTtl } = await client.rpc.leaseTimeToLive({ id: lease.id });
      if (grantedTtl === 0) expired.add(lease);
      const isRenewed = ttl > before || seconds > lease.secondsLeft + LATE_SECONDS_MAX;
      if (grantedTtl === 0 || isRenewed) open.delete(lease);
      else open.set(lease, ttl);
    }
  }
  if (expired.size > 0) return leases.filter((lease) => expired.has(lease));
  throw new ValueError(
    `expireLeases(): ${link.name} has no lease that would expire: all are renewed`,
  );
}

function unlessExpired(error: unknown): void {
  if (!(error instanceof ClientError && error.is(errors.leaseNotFound))) throw error;
}
