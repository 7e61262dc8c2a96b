/** Finds the losses other than v3 keys: leases, users, roles, members, alarms and v2 data. */

import { type Bucket, buckets, keyInBucket } from '../../../base/buckets.ts';
import type { StagedRows } from '../../../base/ports.ts';
import { hexId, type LeaseId, type RowKey } from '../../../base/types.ts';
import type { Damage } from './backend-remains.ts';
import { overlap } from './damaged-table.ts';
import type { Kind, Losses } from './losses.ts';

const KINDS: readonly (readonly [Bucket, Kind])[] = [
  [buckets.alarm, 'alarm'],
  [buckets.auth, 'auth'],
  [buckets.authRoles, 'role'],
  [buckets.authUsers, 'user'],
  [buckets.lease, 'lease'],
  [buckets.members, 'member'],
];
const DAMAGED = 'its record is damaged, and its name may be too';
/** The rows of v2 keys begin with this, followed by `/1/` for keys and by `/2/` for auth data. */
const V2_NODE = 'vn';
const NO_V2 = 'salvage does not save v2 data';

/**
 * Adds the damaged rows other than v3 keys to `losses`. Deletes possibly outdated users and roles
 * from `rows`, unless `keepUncertain` is set.
 */
export async function findLostRows(
  damage: Damage,
  rows: StagedRows,
  losses: Losses,
  keepUncertain: boolean,
): Promise<void> {
  for (const [{ letter }, kind] of KINDS) {
    for (const { key } of damage.rows) {
      if (key[0] === letter) losses.add(kind, nameOf(kind, key), DAMAGED);
    }
    const gaps = damage.gaps.flatMap((gap) => overlap(gap, spanOf(letter)) ?? []);
    for (const { first, last } of gaps) {
      losses.add(kind, null, 'records are damaged');
      for await (const page of rows.walk({ from: first as RowKey, to: `${last}\0` as RowKey })) {
        for (const { key } of page) {
          if (kind === 'lease') losses.doubtfulLeases.add(leaseOf(key));
          if (kind !== 'user' && kind !== 'role') continue;
          losses.add(kind, nameOf(kind, key), 'it may have been changed or deleted', 'uncertain');
          if (!keepUncertain) rows.delete(key);
        }
      }
    }
  }
  for (const { key } of damage.rows) noteV2(key, losses);
  if (damage.gaps.some((gap) => overlap(gap, spanOf(V2_NODE)) !== null)) {
    losses.add('v2 key', null, 'if the member had any, their records are damaged');
  }
}

export function noteV2(key: string, losses: Losses): void {
  if (key.startsWith(`${V2_NODE}/1/`)) losses.add('v2 key', key.slice(V2_NODE.length + 2), NO_V2);
  if (key.startsWith(`${V2_NODE}/2/users/`)) losses.add('auth', 'v2 users', NO_V2);
}

function spanOf(prefix: string) {
  return { first: prefix, last: `${prefix}\xff\xff\xff\xff\xff\xff\xff\xff` };
}

function nameOf(kind: Kind, key: RowKey): string | null {
  if (kind === 'alarm') return null;
  return kind === 'lease' ? hexId(leaseOf(key)) : keyInBucket(key);
}

function leaseOf(key: RowKey): LeaseId {
  return Buffer.from(keyInBucket(key).padEnd(8, '\0'), 'latin1').readBigInt64BE() as LeaseId;
}
