/**
 * The layout of backend rows. A row key is a bucket letter followed by the key within the bucket,
 * both latin1.
 *
 * Invariant: the letters sort like etcd's bucket names, so a full scan visits buckets and keys in
 * the order of a bbolt file. The letters are part of the on-disk format and must never change.
 */

import { readU64BE, writeU64BE } from './bytes.ts';
import type { RowKey } from './types.ts';

interface Bucket {
  /** etcd's name of the bucket, as it appears in snapshots. */
  readonly name: string;
  readonly letter: string;
}

export type { Bucket };

export const buckets = {
  alarm: { name: 'alarm', letter: 'a' },
  auth: { name: 'auth', letter: 'b' },
  authRoles: { name: 'authRoles', letter: 'c' },
  authUsers: { name: 'authUsers', letter: 'd' },
  cluster: { name: 'cluster', letter: 'e' },
  key: { name: 'key', letter: 'k' },
  lease: { name: 'lease', letter: 'l' },
  members: { name: 'members', letter: 'm' },
  membersRemoved: { name: 'members_removed', letter: 'n' },
  meta: { name: 'meta', letter: 'o' },
} as const satisfies Record<string, Bucket>;

/** All of etcd's buckets, sorted by name and thus by letter. The v2 store's is not among them. */
export const allBuckets: readonly Bucket[] = Object.values(buckets);

/** Prepends the bucket's letter to `key`, which must be a latin1 string. */
export function rowKey(bucket: Bucket, key: string): RowKey {
  return (bucket.letter + key) as RowKey;
}

export function keyInBucket(key: RowKey): string {
  return key.slice(1);
}

export function bucketOf(key: RowKey): Bucket | null {
  return allBuckets.find((bucket) => bucket.letter === key[0]) ?? null;
}

/** Bounds of a scan over a whole bucket. */
export function bucketRange(bucket: Bucket): { readonly from: RowKey; readonly to: RowKey } {
  const next = String.fromCharCode(bucket.letter.charCodeAt(0) + 1);
  return { from: bucket.letter as RowKey, to: next as RowKey };
}

/** Rows of bucket `meta`, by etcd's names. */
export const metaRows = {
  confState: rowKey(buckets.meta, 'confState'),
  consistentIndex: rowKey(buckets.meta, 'consistent_index'),
  finishedCompactRev: rowKey(buckets.meta, 'finishedCompactRev'),
  scheduledCompactRev: rowKey(buckets.meta, 'scheduledCompactRev'),
  storageVersion: rowKey(buckets.meta, 'storageVersion'),
  term: rowKey(buckets.meta, 'term'),
} as const;
export const clusterVersionRow = rowKey(buckets.cluster, 'clusterVersion');

// The number of rows and the total size of their keys and values. The totals are stored in an
// internal row, in the same batch as the rows they count, so they are consistent in every view.

export interface RowTotals {
  readonly bytes: number;
  /** The highest value of `bytes` since disk space was last reclaimed. */
  readonly peakBytes: number;
  readonly rows: number;
}

/** The key of the `RowTotals` row. It sorts before every bucket, so bucket scans skip it. */
export const TOTALS_ROW = '!liveBytes' as RowKey;
/** The exclusive upper bound of a scan for `TOTALS_ROW`. */
export const TOTALS_ROW_END = '!liveBytes\x00' as RowKey;
const LENGTH = 24;

export function encodeTotals({ bytes, peakBytes, rows }: RowTotals): Uint8Array {
  const value = Buffer.alloc(LENGTH);
  writeU64BE(value, 0, bytes);
  writeU64BE(value, 8, peakBytes);
  writeU64BE(value, 16, rows);
  return value;
}

/**
 * Decodes the stored row count and sizes. Returns `null` if `value` is missing or in an older
 * format, in which case the caller must count the rows itself.
 */
export function decodeTotals(value: Uint8Array | null): RowTotals | null {
  if (value?.length !== LENGTH) return null;
  const text = Buffer.from(value).toString('latin1');
  return {
    bytes: readU64BE(text, 0),
    peakBytes: readU64BE(text, 8),
    rows: readU64BE(text, 16),
  };
}
