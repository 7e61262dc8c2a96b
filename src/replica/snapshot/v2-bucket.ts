/**
 * A backup holds the v2 store in an extra bucket, which Go's etcd and earlier etcd-node releases
 * ignore. The bucket is omitted if there is no v2 data.
 *
 * Items are numbered, because a v2 key can be longer than a bbolt key. Item 0 is the text
 * `FORMAT TERM INDEX`. Each other item is a row: the length of its key (4 bytes), key and value.
 */

import type { EngineSnapshot, Rows } from '../../base/ports.ts';
import type { RowKey } from '../../base/types.ts';
import type { BucketItems } from '../../bbolt/reader.ts';
import type { BboltWriter } from '../../bbolt/writer.ts';
import type { SnapshotMetadata } from '../../raft/messages.ts';
import { V2_ROWS } from '../apply/v2-port.ts';

/** Sorts after all of etcd's buckets. */
export const V2_BUCKET = 'v2store';
const FORMAT = 1;
const LENGTH_BYTES = 4;
/** The rows of keys, users and roles. */
const NODES = { from: 'vn' as RowKey, to: 'vo' as RowKey };

export async function hasV2Data(view: EngineSnapshot): Promise<boolean> {
  return (await view.scan({ ...NODES, limit: 1 })).length > 0;
}

/** Yields after each page of rows. */
export async function* writeV2Bucket(
  writer: BboltWriter,
  view: EngineSnapshot,
  position: SnapshotMetadata,
): AsyncGenerator<void> {
  let number = 0;
  const put = (value: Uint8Array): void => writer.put(u32(number++).toString('latin1'), value);
  writer.bucket(V2_BUCKET);
  put(Buffer.from(stampOf(position)));
  for await (const rows of view.walk(V2_ROWS)) {
    for (const { key, value } of rows)
      put(Buffer.concat([u32(key.length), Buffer.from(key, 'latin1'), value]));
    yield;
  }
}

/** Reads the v2 bucket of a backup. It holds the whole v2 store in memory, as a member does. */
export class V2BucketReader {
  readonly #items: Buffer[] = [];

  get isFound(): boolean {
    return this.#items.length > 0;
  }

  /** Collects the items of the v2 bucket, and yields those of all other buckets. */
  async *filter(all: AsyncIterable<BucketItems>): AsyncGenerator<BucketItems> {
    for await (const part of all) {
      if (part.name !== V2_BUCKET) yield part;
      else for (const { value } of part.items) this.#items.push(Buffer.from(value));
    }
  }

  /**
   * Stages the v2 rows, or returns false if the bucket was not written at `position`. Go's etcd
   * keeps the bucket after a restore, and copies the stale contents into its own snapshots.
   */
  stage(rows: Pick<Rows, 'put'>, position: SnapshotMetadata): boolean {
    const stamp = String(this.#items[0]);
    if (!stamp.startsWith(`${FORMAT} `)) {
      throw new Error('the v2 data has an unknown format; upgrade etcd-node, or pass --skip-v2');
    }
    if (stamp !== stampOf(position)) return false;
    for (const item of this.#items.slice(1)) {
      const end = LENGTH_BYTES + (item.length < LENGTH_BYTES ? 0 : item.readUInt32BE());
      const key = item.toString('latin1', LENGTH_BYTES, end) as RowKey;
      if (end >= item.length || !key.startsWith(V2_ROWS.from)) {
        throw new Error('the v2 data is damaged; pass --skip-v2 to restore the rest');
      }
      rows.put(key, item.subarray(end));
    }
    return true;
  }
}

function stampOf({ term, index }: SnapshotMetadata): string {
  return `${FORMAT} ${term} ${index}`;
}

function u32(value: number): Buffer {
  const bytes = Buffer.alloc(LENGTH_BYTES);
  bytes.writeUInt32BE(value);
  return bytes;
}
