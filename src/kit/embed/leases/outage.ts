/** Waits until the leases of a link that is cut off have expired by themselves. */

import { pause } from '../../../base/ports.ts';
import { ValueError } from '../../../base/value-error.ts';
import type { EtcdClient } from '../../../client/client.ts';
import { keepingAlive, memberClock } from '../../../platform/clock.ts';
import type { Group } from '../group/group.ts';
import type { Link } from '../link.ts';
import { asExpired, type ExpiredLease, type Lease } from './expiry.ts';

/** The longest TTL that is waited for in real time. */
const WAITED_TTL_SECONDS_MAX = 60;
/** etcd rounds the remaining time down, and looks for expired leases twice a second. */
const LATE_MS_MAX = 3000;
const POLL_MS = 100;

/**
 * Waits until each lease has been renewed or has expired, and returns those that have expired. In
 * manual time, `advance` lets the time pass.
 */
export async function awaitExpiry(
  group: Pick<Group, 'time' | 'warn'>,
  client: EtcdClient,
  leases: readonly Lease[],
  link: Link,
  advance?: (ms: number) => Promise<void>,
): Promise<ExpiredLease[]> {
  const long = leases.find(({ ttlSeconds }) => ttlSeconds > WAITED_TTL_SECONDS_MAX);
  if (long !== undefined && advance === undefined) {
    throw new ValueError(
      `expireLeases(): the outage of ${link.name} would last for a TTL of ${long.ttlSeconds} s, and ` +
        `the limit is ${WAITED_TTL_SECONDS_MAX} s: use a short TTL in this test`,
    );
  }
  // An expiry empties the keys of an embedded member's lease.
  const expired = new Map(leases.map((lease) => [lease.id, asExpired(lease)]));
  const open = new Set(expired.keys());
  const seen = new Map<bigint, { term: unknown; ttl: number; dueMs: number }>();
  for (;;) {
    let soonestMs = Number.POSITIVE_INFINITY;
    for (const id of open) {
      const nowMs = group.time.clock.monotonic();
      const { header, ttl, grantedTtl } = await client.rpc.leaseTimeToLive({ id });
      const before = seen.get(id);
      // An election extends every lease, which is no renewal.
      const isNew = before === undefined || before.term !== header?.raftTerm;
      const dueMs = isNew ? nowMs + ttl * 1000 + LATE_MS_MAX : before.dueMs;
      const isRenewed = !isNew && (ttl > before.ttl || (ttl >= 0 && nowMs > dueMs));
      seen.set(id, { term: header?.raftTerm, ttl, dueMs });
      if (isRenewed) expired.delete(id);
      // A TTL of 0 has never been granted, so it means that the lease has ended.
      if (isRenewed || grantedTtl === 0) open.delete(id);
      else soonestMs = Math.min(soonestMs, ttl * 1000);
    }
    if (open.size === 0) break;
    await (advance?.(Math.max(soonestMs, 500)) ?? keepingAlive(pause(memberClock, POLL_MS)));
    if (link.isCutOff) continue;
    const text =
      `expireLeases(): ${link.name} was healed before its leases had expired. A lease needs ` +
      'its whole TTL to expire. If the test has timed out, raise its timeout or shorten the TTL';
    group.warn('ETCD_NODE_UNFINISHED_EXPIRY', text);
    throw new ValueError(text);
  }
  if (expired.size > 0) return [...expired.values()];
  throw new ValueError(
    `expireLeases(): ${link.name} has no lease that would expire: all are renewed`,
  );
}
