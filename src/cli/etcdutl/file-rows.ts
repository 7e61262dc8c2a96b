/**
 * A read-only `Rows` over a bbolt file, so that a store can be opened on it and hashed. Every walk
 * starts at the beginning of its bucket, so this suits only a few sequential passes.
 */

import { assert } from '../../base/assert.ts';
import { bisect } from '../../base/bisect.ts';
import { type Bucket, bucketOf, rowKey } from '../../base/buckets.ts';
import { PackedRows } from '../../base/packed-rows.ts';
import type { Rows, WalkRange } from '../../base/ports.ts';
import type { RowKey } from '../../base/types.ts';
import type { BboltReader } from '../../bbolt/reader.ts';

/**
 * Opens a bbolt file as `Rows`. The buckets in `small` are loaded into memory, and `get` works only
 * for them. Other buckets must be walked, one at a time.
 */
export function openFileRows(
  reader: BboltReader,
  small: readonly Bucket[],
  advance: (bytes: number) => void,
): Rows {
  const found = new Map(reader.buckets().map((bucket) => [bucket.name, bucket]));
  const itemsOf = ({ name }: Bucket): Iterable<PackedRows> => {
    const source = found.get(name);
    return source === undefined ? [] : reader.items(source);
  };
  const byKey = new Map<RowKey, Uint8Array>();
  for (const bucket of small) {
    for (const items of itemsOf(bucket)) {
      for (const { key, value } of items) byKey.set(rowKey(bucket, key), Buffer.from(value));
    }
  }

  async function* walk(range: WalkRange): AsyncGenerator<PackedRows> {
    const bucket = bucketOf(range.from);
    if (bucket === null) return;
    for (const { bytes, bounds, start, end } of itemsOf(bucket)) {
      advance(end - start);
      const all = new PackedRows(bucket.letter, bytes, bounds);
      const from = bisect(0, all.length, (at) => all.keyAt(at) >= range.from);
      const to = bisect(from, all.length, (at) => all.keyAt(at) >= range.to);
      const rows = all.part(from, to);
      if (from < to) yield range.isTransient === true ? rows : PackedRows.of(range, [...rows]);
      if (to < all.length) return;
    }
  }

  return { get: (key) => byKey.get(key) ?? null, walk, scan: refuse, put: refuse, delete: refuse };
}

function refuse(): never {
  assert(false, 'a file is only walked');
}
