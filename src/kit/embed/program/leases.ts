/**
 * Implements `expireLeases` for another program. The kit cannot see who holds a lease there, so a
 * link waits for every lease that nobody renews.
 */

import { errors } from '../../../base/errors.ts';
import { ValueError } from '../../../base/value-error.ts';
import type { EtcdClient } from '../../../client/client.ts';
import { ClientError } from '../../../client/errors.ts';
import type { Group } from '../group/group.ts';
import {
  asExpired,
  checkSelection,
  type ExpiredLease,
  type ExpireOptions,
  expiryCallText,
  type Lease,
  leasesWithKey,
} from '../leases/expiry.ts';
import { awaitExpiry } from '../leases/outage.ts';
import type { Link } from '../link.ts';

export async function expireLeases(
  group: Group,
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
  group.calls.log.noteFault('state', expiryCallText(link, options));
  if (link !== null) return awaitExpiry(group, client, leases, link);
  for (const { id } of leases) await client.rpc.leaseRevoke({ id }).catch(unlessExpired);
  return leases.map(asExpired);
}

async function allLeases(client: EtcdClient): Promise<Lease[]> {
  const found: Lease[] = [];
  for (const { id } of (await client.rpc.leaseLeases()).leases) {
    const { grantedTtl, keys } = await client.rpc.leaseTimeToLive({ id, keys: true });
    // A TTL of 0 has never been granted, so it means that the lease has ended meanwhile.
    if (grantedTtl > 0) found.push({ id, keys: new Set(keys), ttlSeconds: grantedTtl });
  }
  return found;
}

function unlessExpired(error: unknown): void {
  if (!(error instanceof ClientError && error.is(errors.leaseNotFound))) throw error;
}
