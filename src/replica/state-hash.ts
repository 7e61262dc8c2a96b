/** The hash of a whole backend: keys, leases, users, members and alarms. */

import { allBuckets, bucketRange, buckets, metaRows } from '../base/buckets.ts';
import { crc32c } from '../base/bytes.ts';
import type { Engine, EngineSnapshot } from '../base/ports.ts';
import type { RowKey } from '../base/types.ts';

/** Depends on when the member last wrote; etcd 3.7 leaves it out too. */
const LEFT_OUT: ReadonlySet<RowKey> = new Set([
  metaRows.consistentIndex,
  metaRows.term,
  metaRows.storageVersion,
]);

export function hashDatabase(engine: Engine, breathe: () => Promise<void>): Promise<number> {
  const view = engine.snapshot();
  return hashView(view, breathe).finally(() => view.close());
}

/** CRC-32C over every bucket's name, keys and values in order. */
export async function hashView(
  view: EngineSnapshot,
  breathe: () => Promise<void>,
): Promise<number> {
  let crc = 0;
  for (const bucket of allBuckets) {
    crc = crc32c(Buffer.from(bucket.name, 'latin1'), crc);
    for await (const rows of view.walk({ ...bucketRange(bucket), isTransient: true })) {
      if (bucket !== buckets.meta) crc = crc32c(rows.bytes, crc, rows.start, rows.end);
      else {
        for (let at = 0; at < rows.length; at++) {
          if (LEFT_OUT.has(rows.keyAt(at))) continue;
          const { bytes, start, end } = rows.part(at, at + 1);
          crc = crc32c(bytes, crc, start, end);
        }
      }
      await breathe();
    }
  }
  return crc;
}

/** Adds the hash to the JSON object that is a snapshot's `data`. Other readers skip the field. */
export function withHash(data: Uint8Array, hash: number): Uint8Array {
  return Buffer.concat([Buffer.from(`{"BackendHash":${hash},`), data.subarray(1)]);
}

/** `null` if the sender added none. */
export function hashIn(data: Uint8Array): number | null {
  const match = /^\{"BackendHash":(\d+),/.exec(Buffer.from(data.subarray(0, 32)).toString());
  return match === null ? null : Number(match[1]);
}
