/**
 * Writes and reads the v2 store in a backup. The store goes into an extra bucket of the bbolt file,
 * which Go's etcd and earlier etcd-node releases ignore. The bucket is omitted if there is no v2
 * data.
 *
 * In the backend, the v2 store is a set of rows. A row's key can be longer than bbolt allows, so
 * the keys of the bucket are sequence numbers instead. The value of item 0 is the text
 * `FORMAT TERM INDEX`, called the *stamp*: the version of this format, and the backend's applied
 * term and index. The value of each other item is one row: the length of its key (4 bytes), the key
 * and the value.
 */

import type { EngineSnapshot, Rows } from '../../base/ports.ts';
import type { RowKey } from '../../base/types.ts';
import type { BucketItems } from '../../bbolt/reader.ts';
import type { BboltWriter } from '../../bbolt/writer.ts';
import type { SnapshotMetadata } from '../../raft/messages.ts';
import { V2_ROWS } from '../apply/v2-port.ts';

/**
 * The name of the extra bucket. Buckets are written in the order of their names and this one is
 * written last, so its name must sort after those of all of etcd's buckets.
 */
export const V2_BUCKET = 'v2store';
const FORMAT = 1;
const LENGTH_BYTES = 4;
/** The range of backend keys that holds the v2 store's nodes: its keys, users and roles. */
const NODES = { from: 'vn' as RowKey, to: 'vo' as RowKey };

export async function hasV2Data(view: EngineSnapshot): Promise<boolean> {
  return (await view.scan({ ...NODES, limit: 1 })).length > 0;
}

/**
 * Writes the v2 bucket of a backup. `position` has the backend's applied index and term. The
 * generator yields after each batch of records, so that the caller can pass on the output and let
 * the event loop run.
 */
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

/**
 * Reads the v2 bucket of a backup during a restore. It holds the whole bucket in memory, which is
 * acceptable because a running member holds the whole v2 store in memory too.
 */
export class V2BucketReader {
  readonly #items: Buffer[] = [];

  get isFound(): boolean {
    return this.#items.length > 0;
  }

  /** Collects the items of the v2 bucket, and passes on those of all buckets. */
  async *collect(all: AsyncIterable<BucketItems>): AsyncGenerator<BucketItems> {
    for await (const part of all) {
      if (part.name === V2_BUCKET)
        for (const { value } of part.items) this.#items.push(Buffer.from(value));
      yield part;
    }
  }

  /**
   * Puts the v2 store from the backup into the backend `rows`, and returns true. `position` has the
   * applied index and term of the backup. If the v2 bucket was written at another index or term, it
   * is out of date, so nothing is put and the result is false. That happens because Go's etcd keeps
   * the unknown bucket after a restore, never updates it, and copies it into its own snapshots.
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
