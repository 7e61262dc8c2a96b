/** Implements `expireLeases`, which selects leases by their keys or their link, and revokes them. */

import { errors } from '../../../base/errors.ts';
import { EMPTY_KEY } from '../../../base/types.ts';
import { ValueError } from '../../../base/value-error.ts';
import { keyTextOf, type Text } from '../../../client/kv/pairs.ts';
import { checkFields } from '../../../config/check-fields.ts';
import type { LeaseView } from '../../../lease/lessor.ts';
import { inTurns } from '../../../platform/clock.ts';
import type { ReplicaStatus, ReplicaWrites } from '../../../replica/roles.ts';
import { keyMatcher, operationText } from '../calls/match.ts';
import type { Holder, LeaseHolders } from './holders.ts';

/** Options of `expireLeases`. */
export interface ExpireOptions {
  /** Select the lease that this key is attached to. Default: any lease of the link. */
  readonly key?: Text;
  /**
   * Select every lease that has a key with this prefix. The prefix of a lock or an election also
   * covers the keys of those who wait for it. Default: any lease of the link.
   */
  readonly prefix?: Text;
  /**
   * Send the holder a TTL of 0 at once, on its open keep-alive stream, or tell it directly if it is
   * one of the kit's clients. etcd waits for the next renewal, so the option hides the time in which
   * the holder and its successor both believe that they lead. Default: false.
   */
  readonly notifyHolder?: boolean;
}

/** A lease that `expireLeases` has expired. */
export interface ExpiredLease {
  /** The lease ID in decimal. */
  readonly id: string;
  /** The keys that were deleted with it. */
  readonly keys: readonly string[];
}

const REVOKES_AT_ONCE = 100;

export type Lease = Pick<LeaseView, 'id' | 'keys' | 'ttlSeconds'>;

/** Returns the leases that `options` selects, shortest TTL first. Throws if there is none. */
export async function selectLeases(
  holders: LeaseHolders,
  replica: ReplicaStatus,
  link: Holder,
  options: ExpireOptions,
): Promise<LeaseView[]> {
  checkSelection(link, options);
  const candidates = link === null ? await allLeases(replica) : leasesOf(link, holders, replica);
  return leasesWithKey(candidates, link, options);
}

export function checkSelection(link: Holder, options: ExpireOptions): void {
  checkFields('expireLeases()', options, { key: null, prefix: null, notifyHolder: 'a boolean' });
  keyMatcher(options, null);
  const isByKey = (options.key ?? options.prefix) !== undefined;
  if (link === null && !isByKey) {
    throw new ValueError('expireLeases() needs a key or a prefix, unless it is called on a link');
  }
  if (link?.isCutOff === false && !isByKey && options.notifyHolder !== true) {
    throw new ValueError(
      `expireLeases(): ${link.name} is not cut off, so its clients can renew their leases: ` +
        'call cut() or blackHole() first',
    );
  }
}

/** Returns the candidates that have a selected key, shortest TTL first. Throws if there is none. */
export function leasesWithKey<L extends Lease>(
  candidates: readonly L[],
  link: Holder,
  options: ExpireOptions,
): L[] {
  const hasKey = keyMatcher(options, null);
  const selected = candidates.filter(({ keys }) =>
    hasKey([...keys].map((key) => ({ key, rangeEnd: EMPTY_KEY }))),
  );
  if (selected.length > 0) return selected.sort((a, b) => a.ttlSeconds - b.ttlSeconds);
  const whose = link === null ? '' : ` that only ${link.name} holds`;
  throw new ValueError(
    `${operationText({}, 'expireLeases', options)}: no lease${whose} has such a key`,
  );
}

/** Describes a call of `expireLeases` for the call log. */
export function expiryCallText(link: Holder, options: ExpireOptions): string {
  const args = Object.keys(options).length === 0 ? [] : [options];
  return operationText(link === null ? {} : { link: link.name }, 'expireLeases', ...args);
}

export function asExpired({ id, keys }: Lease): ExpiredLease {
  return { id: String(id), keys: [...keys].sort().map(keyTextOf) };
}

async function allLeases(replica: ReplicaStatus): Promise<LeaseView[]> {
  const ids = await inTurns(replica.view().lessor.leasesByExpiry());
  return ids.flatMap((id) => replica.view().lessor.get(id) ?? []);
}

/** Returns the leases that would expire if `link` stayed cut off. Throws if there is none. */
function leasesOf(
  link: NonNullable<Holder>,
  holders: LeaseHolders,
  replica: ReplicaStatus,
): LeaseView[] {
  const doomed: LeaseView[] = [];
  let problem = 'holds no lease: none that exists was granted or renewed through it';
  for (const lease of holders.usedIn(replica)) {
    const use = holders.useOf(lease.id);
    if (use?.grantedTo !== link && !use?.renewedMs.has(link)) continue;
    const keeper = holders.keepersOf(lease).find((holder) => holder !== link);
    if (keeper === undefined) doomed.push(lease);
    else {
      const way = keeper === null ? 'without a link' : `through ${keeper.name}`;
      problem = `has no lease that would expire: ${lease.id} is also renewed ${way}`;
    }
  }
  if (doomed.length === 0) throw new ValueError(`expireLeases(): ${link.name} ${problem}`);
  return doomed;
}

/** Revokes `leases` as the leader does on expiry. `onRevoke` is called as each is proposed. */
export async function revokeLeases(
  replica: ReplicaWrites,
  leases: readonly LeaseView[],
  onRevoke: (lease: LeaseView, revoked: Promise<{ revision: number }>) => void,
): Promise<ExpiredLease[]> {
  const revoke = async (lease: LeaseView): Promise<ExpiredLease> => {
    const { id } = lease;
    // The revocation will empty `lease.keys`.
    const expired = asExpired(lease);
    try {
      const revoked = replica.propose('leaseRevoke', { id }, replica.view().auth.root);
      onRevoke(lease, revoked);
      await revoked;
    } catch (error) {
      // `leaseNotFound` means that the lease has expired by itself in the meantime.
      if (error !== errors.leaseNotFound) throw error;
    }
    return expired;
  };
  const all: ExpiredLease[] = [];
  for (let from = 0; from < leases.length; from += REVOKES_AT_ONCE) {
    all.push(...(await Promise.all(leases.slice(from, from + REVOKES_AT_ONCE).map(revoke))));
  }
  return all;
}
