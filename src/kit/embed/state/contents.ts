/** Seeds a store with keys, dumps its contents, and compares two of its revisions. */

import { isUtf8 } from 'node:buffer';
import { extname } from 'node:path';
import { must } from '../../../base/assert.ts';
import { bucketOf, buckets } from '../../../base/buckets.ts';
import { closing } from '../../../base/closing.ts';
import type { PackedRows } from '../../../base/packed-rows.ts';
import { bytesFromKey, type Key } from '../../../base/types.ts';
import { ValueError } from '../../../base/value-error.ts';
import { openBboltFile } from '../../../bbolt/reader.ts';
import type { EtcdClient } from '../../../client/client.ts';
import { changesOf } from '../../../client/watch/history.ts';
import { decodeLease } from '../../../codec/gen/leasepb.ts';
import { decodeKeyValue, type KeyValue } from '../../../codec/key-value.ts';
import { decode } from '../../../codec/wire.ts';
import {
  type Pair,
  type PairLease,
  pairsOfObject,
  readKeyFile,
  textOrBase64,
} from '../../../config/key-file.ts';
import { checkRecordKeys, isTombstoneAt } from '../../../mvcc/record.ts';
import { yieldToLoop } from '../../../platform/clock.ts';
import { systemDisk } from '../../../platform/disk.ts';
import { rowsIn } from '../../../replica/snapshot/snapshot-file.ts';

/** Text, bytes, or an entry with a binary key or a TTL, in the form that `etcdctl export` writes. */
export type SeedValue =
  | string
  | Uint8Array
  | { readonly base64: string }
  | {
      readonly key: { readonly base64: string };
      readonly value: string | { readonly base64: string };
    }
  | {
      readonly key?: { readonly base64: string };
      readonly value: string | { readonly base64: string };
      /** Seconds until the key expires. */
      readonly ttl: number;
      /** Any name. Keys with the same name share one lease. */
      readonly lease?: string;
    };

/** Values by key, or the path of a `.json`, `.yaml` or `.db` file. */
export type Seed = Readonly<Record<string, SeedValue>> | string;

/** A key's old and new value; null if it did not exist. Non-UTF-8 data appears as `base64:…`. */
export interface Difference {
  /** The value at the first revision. */
  readonly from: string | null;
  /** The value at the second revision. */
  readonly to: string | null;
}

/** Reads and validates the whole seed. Rejects with a `ValueError` or a file system error. */
export async function readSeed(seed: Seed): Promise<readonly Pair[]> {
  if (typeof seed !== 'string') return pairsOfObject(seed, 'option seed');
  const type = extname(seed).toLowerCase();
  if (type === '.db') return pairsOfSnapshot(seed);
  if (['.json', '.yaml', '.yml'].includes(type)) return readKeyFile(seed);
  throw new ValueError(`seed ${seed} must end with .json, .yaml, .yml or .db`);
}

async function pairsOfSnapshot(path: string): Promise<readonly Pair[]> {
  await using file = closing(await systemDisk.open(path, 'read'));
  const present = new Map<Key, Pick<KeyValue, 'value' | 'lease'>>();
  const leases = new Map<bigint, PairLease>();
  try {
    const records = (rows: PackedRows): void => {
      checkRecordKeys(rows);
      for (let at = 0; at < rows.length; at++) {
        const { key, value, lease } = decodeKeyValue(rows.valueAt(at));
        if (isTombstoneAt(rows, at)) present.delete(key);
        // The value is copied, because the reader reuses its memory.
        else present.set(key, { value: Buffer.from(value), lease });
      }
    };
    const items = (await openBboltFile(file)).all();
    for await (const rows of rowsIn({ items, records, yieldToLoop })) {
      if (rows.length === 0 || bucketOf(rows.keyAt(0)) !== buckets.lease) continue;
      for (const { value } of rows) {
        const { id, ttl, remainingTtl } = decode(decodeLease, value);
        leases.set(id, { ttl: remainingTtl || ttl });
      }
    }
  } catch (cause) {
    throw new ValueError(`seed ${path} is not an etcd snapshot`, { cause });
  }
  return Array.from(present, ([key, { value, lease }]) =>
    lease === 0n
      ? [bytesFromKey(key), value]
      : [bytesFromKey(key), value, leases.get(lease) ?? { ttl: 1 }],
  );
}

export async function dumpOf(client: EtcdClient): Promise<Record<string, SeedValue>> {
  const found: [Uint8Array, SeedValue][] = [];
  for await (const { keyBytes, bytes } of client.range({ prefix: '' })) {
    const key = textOrBase64(keyBytes);
    const value = textOrBase64(bytes);
    found.push([keyBytes, typeof key === 'string' ? value : { key, value }]);
  }
  return byName(found);
}

export async function differences(
  client: EtcdClient,
  from: number,
  to?: number,
): Promise<Record<string, Difference>> {
  if (typeof from !== 'number' || from < 0) {
    throw new ValueError(`diff needs the revision to compare with, not ${String(from)}`);
  }
  const found: [Uint8Array, Difference][] = [];
  // `from` is at least 1, because a range request treats revision 0 as the current revision.
  for await (const [old, now] of changesOf(client, '', Math.max(from, 1), to)) {
    const { keyBytes } = must(now ?? old, 'a change has a side');
    found.push([keyBytes, { from: old && shown(old.bytes), to: now && shown(now.bytes) }]);
  }
  return byName(found);
}

/** Builds an object by key. A binary key is named `base64:…`, plus `_` until the name is unique. */
function byName<T>(entries: readonly (readonly [Uint8Array, T])[]): Record<string, T> {
  const named = new Map<string, T>();
  for (const [key, value] of entries) if (isUtf8(key)) named.set(shown(key), value);
  for (const [key, value] of entries.filter(([each]) => !isUtf8(each))) {
    let name = shown(key);
    while (named.has(name)) name += '_';
    named.set(name, value);
  }
  return Object.fromEntries(named);
}

function shown(bytes: Uint8Array): string {
  const data = textOrBase64(bytes);
  return typeof data === 'string' ? data : `base64:${data.base64}`;
}
