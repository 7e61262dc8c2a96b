/**
 * Where every kind of row lives. A row key is one bucket letter followed by the key inside the
 * bucket, both latin1.
 *
 * Invariant: letters ascend in the order of etcd's bucket names, so a scan over all rows meets the
 * buckets, and the keys in each, in the order in which a bbolt file holds them. Letters are part of
 * the data on disk and never change their meaning.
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

/** In the order of their names, which is also the order of their letters. */
export const allBuckets: readonly Bucket[] = Object.values(buckets);

/** `key` is a latin1 string. */
export function rowKey(bucket: Bucket, key: string): RowKey {
  return (bucket.letter + key) as RowKey;
}

/** The key inside the bucket. */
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

// How many rows there are and how many bytes they have, keys and values, and once had: a row of the
// table's own, written in the same batch as the rows it counts, so every view has the right one.

export interface RowTotals {
  readonly bytes: number;
  /** The most there were since their space was last given back. */
  readonly peakBytes: number;
  readonly rows: number;
}

/** Sorts below every bucket letter, so that no scan over buckets meets it. */
export const TOTALS_ROW = '!liveBytes' as RowKey;
/** Limit of a scan for it. */
export const TOTALS_ROW_END = '!liveBytes\x00' as RowKey;
const LENGTH = 24;

export function encodeTotals({ bytes, peakBytes, rows }: RowTotals): Uint8Array {
  const value = Buffer.alloc(LENGTH);
  writeU64BE(value, 0, bytes);
  writeU64BE(value, 8, peakBytes);
  writeU64BE(value, 16, rows);
  return value;
}

/** `null`: they have to be counted. Earlier versions did not count rows. */
export function decodeTotals(value: Uint8Array | null): RowTotals | null {
  if (value?.length !== LENGTH) return null;
  const text = Buffer.from(value).toString('latin1');
  return {
    bytes: readU64BE(text, 0),
    peakBytes: readU64BE(text, 8),
    rows: readU64BE(text, 16),
  };
}
