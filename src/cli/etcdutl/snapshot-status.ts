/**
 * `snapshot status`: computes a checksum of a file's contents, its newest revision and its number
 * of live keys. It rejects a file that `snapshot restore` would refuse.
 */

import { buckets, keyInBucket, metaRows, rowKey } from '../../base/buckets.ts';
import { crc32c } from '../../base/crc32c.ts';
import { errorMessage } from '../../base/errors.ts';
import type { Row } from '../../base/ports.ts';
import type { Key } from '../../base/types.ts';
import { parseVersion } from '../../base/version.ts';
import {
  type BboltBucket,
  type BboltReader,
  type BucketItems,
  NO_ITEMS,
} from '../../bbolt/reader.ts';
import { keyOf } from '../../codec/key-value.ts';
import { parseRecordKey } from '../../mvcc/record.ts';
import { yieldToLoop } from '../../platform/clock.ts';
import { rowsIn } from '../../replica/snapshot/snapshot-file.ts';
import { checkHash, integrityText, openSnapshot, withFile } from './snapshot-file.ts';
import { findDatabase } from './stopped-member.ts';

interface SnapshotStatus {
  readonly hash: number;
  readonly revision: number;
  readonly totalKey: number;
  /** The records in all buckets, which etcd 3.4 and 3.5 report as the number of keys. */
  readonly totalRecords: number;
  readonly totalSize: number;
  /** The storage version; empty before 3.6. */
  readonly version: string;
}

/** Reads the file twice, for its hash and for its records. `advance` reports the bytes read. */
export async function snapshotStatus(
  path: string,
  skipHashCheck: boolean,
  advance: (bytes: number) => void,
): Promise<SnapshotStatus> {
  if (findDatabase(path) !== null) {
    throw new Error(`${path} is not a snapshot file; check a directory with "etcdutl verify"`);
  }
  return withFile(path, async (file) => {
    const reader = await openSnapshot(file);
    if (!skipHashCheck) await checkHash(file, advance);
    return statusOf(reader, advance);
  });
}

async function statusOf(
  reader: BboltReader,
  advance: (bytes: number) => void,
): Promise<SnapshotStatus> {
  const walk: Walk = { hash: 0, revision: 0, records: 0, live: new Set(), version: '' };
  const found = checked(() => reader.buckets());
  await requireBuckets(found);
  for (const bucket of found) {
    walk.hash = crc32c(Buffer.from(bucket.name, 'latin1'), walk.hash);
    await walkBucket(reader, bucket, walk, advance);
  }
  return {
    hash: walk.hash,
    revision: walk.revision,
    totalKey: walk.live.size,
    totalRecords: walk.records,
    totalSize: reader.meta.pages * reader.meta.pageBytes,
    version: parseVersion(walk.version) === null ? '' : walk.version,
  };
}

interface Walk {
  hash: number;
  revision: number;
  records: number;
  readonly live: Set<Key>;
  version: string;
}

/** Reports a failure of `read` as one of etcd's integrity check. */
function checked<T>(read: () => T): T {
  try {
    return read();
  } catch (error) {
    throw new Error(integrityText(error), { cause: error });
  }
}

/** Rejects if `found` lacks a required bucket, with the same error as `snapshot restore`. */
async function requireBuckets(found: readonly BboltBucket[]): Promise<void> {
  async function* items(): AsyncGenerator<BucketItems> {
    for (const { name } of found) yield { name, items: NO_ITEMS };
  }
  for await (const _ of rowsIn({ items: items(), yieldToLoop: async () => {} }));
}

async function walkBucket(
  reader: BboltReader,
  bucket: BboltBucket,
  walk: Walk,
  advance: (bytes: number) => void,
): Promise<void> {
  const leaves = reader.items(bucket);
  // Reads block, so a signal gets through only if this yields.
  for (; ; await yieldToLoop()) {
    const leaf = checked(() => leaves.next());
    if (leaf.done === true) return;
    for (const item of leaf.value) addItem(walk, bucket.name, item);
    advance(leaf.value.end - leaf.value.start);
  }
}

function addItem(walk: Walk, bucket: string, { key, value }: Row): void {
  walk.records++;
  walk.hash = crc32c(value, crc32c(Buffer.from(key, 'latin1'), walk.hash));
  if (bucket === buckets.meta.name && key === keyInBucket(metaRows.storageVersion)) {
    walk.version = Buffer.from(value).toString('utf8');
  }
  if (bucket === buckets.key.name) addRecord(walk, key, value);
}

function addRecord(walk: Walk, key: string, value: Uint8Array): void {
  const fail = (what: string, cause: unknown): never => {
    const quoted = JSON.stringify(Buffer.from(key, 'latin1').toString('hex'));
    const reason = errorMessage(cause);
    const text = `cannot ${what}, key: ${quoted} err: ${reason}`;
    throw new Error(`error during bucket key iteration, name: "key" err: ${text}`, { cause });
  };
  let isTombstone = false;
  try {
    const record = parseRecordKey(rowKey(buckets.key, key));
    walk.revision = record.main;
    isTombstone = record.tombstone;
  } catch (error) {
    fail('parse revision key', error);
  }
  try {
    if (isTombstone) walk.live.delete(keyOf(value));
    else walk.live.add(keyOf(value));
  } catch (error) {
    fail('unmarshal value', error);
  }
}
