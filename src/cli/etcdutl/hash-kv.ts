/** `hashkv`: computes a member's HashKV from a snapshot file or a data directory. */

import { buckets } from '../../base/buckets.ts';
import { EtcdError } from '../../base/errors.ts';
import type { Rows } from '../../base/ports.ts';
import type { HashResult } from '../../mvcc/hash.ts';
import { KvStore } from '../../mvcc/store.ts';
import { RowTable } from '../../storage/rows.ts';
import { openFileRows } from './file-rows.ts';
import { type ReadOnly, readDatabase } from './read-only.ts';
import { openSnapshot, withFile } from './snapshot-file.ts';

interface Hashing {
  readonly revision: number;
  readonly advance: (bytes: number) => void;
  readonly yieldToLoop: () => Promise<void>;
}

export function hashOfFile(path: string, hashing: Hashing): Promise<HashResult> {
  return withFile(path, async (file) => {
    const reader = await openSnapshot(file);
    return hashOf(openFileRows(reader, [buckets.meta], hashing.advance), hashing);
  });
}

export function hashOfDatabase(source: ReadOnly, hashing: Hashing): Promise<HashResult> {
  return readDatabase(source, async (engine) => hashOf(await RowTable.open(engine), hashing));
}

async function hashOf(rows: Rows, { revision, yieldToLoop }: Hashing): Promise<HashResult> {
  const store = await KvStore.open(rows, { yieldToLoop });
  const result = await store.hashKv(revision);
  // As in etcd's etcdutl, the error is printed without the "etcdserver: " prefix.
  if (result instanceof EtcdError) throw new Error(result.message.replace('etcdserver: ', ''));
  return result;
}
