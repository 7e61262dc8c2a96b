/**
 * Computes a hash of all of etcd's buckets in a backend: keys, leases, users, members and alarms,
 * but not v2 data. The Maintenance `Hash` RPC returns it, and a member that repairs its backend
 * uses it to verify a peer's snapshot.
 */

import { allBuckets, bucketRange, buckets, metaRows } from '../../base/buckets.ts';
import { crc32c } from '../../base/crc32c.ts';
import type { Engine, EngineSnapshot } from '../../base/ports.ts';
import type { RowKey } from '../../base/types.ts';

/**
 * The keys of the `meta` bucket that are left out of the hash. etcd 3.7 omits them too, because
 * they can change without any write by a client.
 */
const EXCLUDED_ROWS: ReadonlySet<RowKey> = new Set([
  metaRows.consistentIndex,
  metaRows.term,
  metaRows.storageVersion,
]);

export function hashDatabase(engine: Engine, yieldToLoop: () => Promise<void>): Promise<number> {
  const view = engine.snapshot();
  return hashView(view, yieldToLoop).finally(() => view.close());
}

/** Computes a CRC-32C of each bucket's name, keys and values in order, except `EXCLUDED_ROWS`. */
export async function hashView(
  view: EngineSnapshot,
  yieldToLoop: () => Promise<void>,
): Promise<number> {
  let crc = 0;
  for (const bucket of allBuckets) {
    crc = crc32c(Buffer.from(bucket.name, 'latin1'), crc);
    for await (const rows of view.walk({ ...bucketRange(bucket), isTransient: true })) {
      if (bucket !== buckets.meta) crc = crc32c(rows.bytes, crc, rows.start, rows.end);
      else {
        for (let at = 0; at < rows.length; at++) {
          if (EXCLUDED_ROWS.has(rows.keyAt(at))) continue;
          const { bytes, start, end } = rows.part(at, at + 1);
          crc = crc32c(bytes, crc, start, end);
        }
      }
      await yieldToLoop();
    }
  }
  return crc;
}

/**
 * Inserts the backend's hash as the first field, `BackendHash`, of the JSON object in a Raft
 * snapshot's `data`, so that the receiver can verify the data that it has loaded. A receiver that
 * does not know the field, such as Go's etcd, ignores it.
 */
export function withHash(data: Uint8Array, hash: number): Uint8Array {
  return Buffer.concat([Buffer.from(`{"BackendHash":${hash},`), data.subarray(1)]);
}

export function hashIn(data: Uint8Array): number | null {
  const match = /^\{"BackendHash":(\d+),/.exec(Buffer.from(data.subarray(0, 32)).toString());
  return match === null ? null : Number(match[1]);
}
