/**
 * Converts between this server's backend and a bbolt file, the snapshot format of etcd and its
 * tools.
 *
 * The file is streamed in one pass over a view, and only one batch of rows and its output chunks
 * are held in memory. A bbolt file starts with its page count, so that is computed in advance from
 * the number and size of the rows. The result is an upper bound, so a few pages stay free.
 *
 * The backend uses etcd's keys and values, so rows are copied unchanged. The only ones that are
 * decoded are the applied index, term and Raft configuration, the members, the cluster version and
 * the v2 store.
 */

import {
  allBuckets,
  type Bucket,
  bucketRange,
  buckets,
  clusterVersionRow,
  decodeTotals,
  encodeTotals,
  type RowTotals,
  TOTALS_ROW,
  TOTALS_ROW_END,
} from '../../base/buckets.ts';
import { limits } from '../../base/limits.ts';
import { PackedRows } from '../../base/packed-rows.ts';
import type { Engine, EngineSnapshot, Replacement, SnapshotImage } from '../../base/ports.ts';
import type { BucketItems } from '../../bbolt/reader.ts';
import {
  type BboltTotals,
  BboltWriter,
  leafPagesMax,
  PAGE_BYTES,
  rootPagesMax,
} from '../../bbolt/writer.ts';
import type { SnapshotMetadata } from '../../raft/messages.ts';
import { Members, membershipStoreJson } from '../apply/members.ts';
import { type GetRow, storedPosition, storedText } from '../apply/position.ts';
import { hashView, withHash } from '../apply/state-hash.ts';
import { V2_ROWS, type V2Backend } from '../apply/v2-port.ts';
import { withLeavingVoters } from '../leaving-voters.ts';
import { hasV2Data, V2_BUCKET, writeV2Bucket } from './v2-bucket.ts';

/** etcd's chunk size for streaming a snapshot to a client. */
export const CLIENT_CHUNK_BYTES: number = 32 * 1024;
/** The chunk size for streaming a snapshot to a peer, which need not match etcd's. */
const PEER_CHUNK_BYTES = 256 * 1024;

export interface PeerSnapshot {
  /** The applied index, term and configuration of the snapshot. */
  readonly metadata: SnapshotMetadata;
  /**
   * The `data` field of the Raft snapshot. It is the JSON of the v2 store, from which etcd 3.4 and
   * 3.5 read the cluster's members.
   */
  readonly membership: Uint8Array;
  readonly image: SnapshotImage;
}

/**
 * Awaited after each batch of a snapshot transfer, so that the event loop and the reader of the
 * snapshot can run. It rejects if the transfer was cancelled, which ends the work.
 */
export type Pace = () => Promise<void>;

/**
 * Opens a backup: a bbolt file with the backend's contents as of this call, which is generated as
 * it is read. Every chunk of the file except the last has exactly `CLIENT_CHUNK_BYTES` bytes.
 */
export async function openImage(
  engine: Pick<Engine, 'snapshot'>,
  pace: Pace,
): Promise<SnapshotImage> {
  const view = engine.snapshot();
  return closingOnError(view, async () =>
    imageOf(view, CLIENT_CHUNK_BYTES, pace, await hasV2Data(view)),
  );
}

/**
 * Opens a Raft snapshot to send to a peer. Its metadata, its member list and its bbolt file are all
 * read from the same point-in-time view of the backend, so they agree with each other. With
 * `isHashed`, it also carries a hash by which the receiver can verify the transfer. Computing the
 * hash reads the whole backend a second time.
 */
export async function openPeerSnapshot(
  engine: Pick<Engine, 'snapshot'>,
  pace: Pace,
  v2?: V2Backend,
  isHashed = false,
): Promise<PeerSnapshot> {
  const view = engine.snapshot();
  return closingOnError(view, async () => {
    const metadata = await positionOf(view);
    const members = await Members.view(view);
    const cluster = {
      members: members.list(),
      removed: members.removed(),
      clusterVersion: await clusterVersionOf(view),
    };
    const store = (await v2?.save(view, cluster, pace)) ?? membershipStoreJson(cluster);
    const json = await withLeavingVoters(store, view);
    const membership = isHashed ? withHash(json, await hashView(view, pace)) : json;
    return { metadata, membership, image: await imageOf(view, PEER_CHUNK_BYTES, pace) };
  });
}

async function closingOnError<T>(view: EngineSnapshot, open: () => Promise<T>): Promise<T> {
  try {
    return await open();
  } catch (error) {
    await view.close();
    throw error;
  }
}

async function positionOf(view: EngineSnapshot): Promise<SnapshotMetadata> {
  return storedPosition(await rowsOf(view, buckets.meta));
}

async function clusterVersionOf(view: EngineSnapshot): Promise<string> {
  return storedText(await rowsOf(view, buckets.cluster), clusterVersionRow);
}

/**
 * Reads a small bucket into memory, and returns a function that looks up a key in it. Only the
 * first `limits.scanPageRowsMax` records of the bucket are read.
 */
async function rowsOf(view: EngineSnapshot, bucket: Bucket): Promise<GetRow> {
  const rows = await view.scan({ ...bucketRange(bucket), limit: limits.scanPageRowsMax });
  const values = new Map(rows.map(({ key, value }) => [key, value]));
  return (key) => values.get(key) ?? null;
}

async function imageOf(
  view: EngineSnapshot,
  chunkBytes: number,
  pace: Pace,
  withV2 = false,
): Promise<SnapshotImage> {
  const totals = await totalsOf(view, pace, withV2);
  let isOpen = true;
  return {
    bytes: totals.pages * PAGE_BYTES,
    read: () => chunksOf(view, totals, chunkBytes, pace, withV2),
    async close() {
      if (!isOpen) return;
      isOpen = false;
      await view.close();
    },
  };
}

/**
 * The buckets that may be too large to scan just to count their bbolt pages. An upper bound for
 * their pages is computed instead, from the record count and total size that the backend stores.
 * That formula holds only for short keys, which these two buckets have. The pages of the other
 * buckets are counted by running the bbolt writer over them without output.
 */
const LARGE: readonly Bucket[] = [buckets.key, buckets.lease];

async function totalsOf(view: EngineSnapshot, pace: Pace, withV2: boolean): Promise<BboltTotals> {
  const counting = new BboltWriter(null);
  const small: Counted = { rows: 0, bytes: 0 };
  for (const bucket of allBuckets) {
    if (LARGE.includes(bucket)) continue;
    counting.bucket(bucket.name);
    for await (const rows of walkBucket(view, bucket)) {
      counting.putRows(rows);
      count(small, rows);
      await pace();
    }
  }
  if (withV2)
    for await (const _ of writeV2Bucket(counting, view, await positionOf(view))) await pace();
  // The backend stores only the count and size of all its records together. Subtracting those of
  // the small buckets and of the v2 store leaves those of the `LARGE` buckets.
  for await (const rows of view.walk(V2_ROWS)) count(small, rows);
  const all = await storedTotals(view);
  const large = { rows: (all?.rows ?? 0) - small.rows, bytes: (all?.bytes ?? 0) - small.bytes };
  if (all === null) Object.assign(large, await countLarge(view, pace));
  const sizes = { buckets: LARGE.length, items: large.rows, bytes: large.bytes - large.rows };
  const root = counting.finish().root + leafPagesMax(sizes);
  const names = allBuckets.map(({ name }) => name);
  return { root, pages: root + rootPagesMax(withV2 ? [...names, V2_BUCKET] : names) };
}

function walkBucket(view: EngineSnapshot, bucket: Bucket): AsyncGenerator<PackedRows> {
  return view.walk({ ...bucketRange(bucket), isTransient: true });
}

async function storedTotals(view: EngineSnapshot): Promise<RowTotals | null> {
  const [row] = await view.scan({ from: TOTALS_ROW, to: TOTALS_ROW_END, limit: 1 });
  return decodeTotals(row?.value ?? null);
}

/**
 * Counts the records and bytes of the `LARGE` buckets by scanning them. This is the fallback for a
 * backend that has not stored its record count and size.
 */
async function countLarge(view: EngineSnapshot, pace: Pace): Promise<Counted> {
  const totals: Counted = { rows: 0, bytes: 0 };
  for (const bucket of LARGE) {
    for await (const rows of walkBucket(view, bucket)) {
      count(totals, rows);
      await pace();
    }
  }
  return totals;
}

interface Counted {
  rows: number;
  bytes: number;
}

function count(totals: Counted, rows: PackedRows): void {
  totals.rows += rows.length;
  totals.bytes += rows.length * rows.prefix.length + rows.end - rows.start;
}

/**
 * Generates the bbolt file in chunks. Rows that are local to this member, such as the checksums of
 * its applied writes, belong to no bucket and are left out of the file.
 */
async function* chunksOf(
  view: EngineSnapshot,
  totals: BboltTotals,
  chunkBytes: number,
  pace: Pace,
  withV2: boolean,
): AsyncGenerator<Uint8Array> {
  const chunker = new Chunker(chunkBytes);
  const writer = new BboltWriter({ totals, write: (bytes) => chunker.add(bytes) });
  for (const bucket of allBuckets) {
    writer.bucket(bucket.name);
    for await (const rows of walkBucket(view, bucket)) {
      writer.putRows(rows);
      yield* chunker.takeFull();
      await pace();
    }
  }
  if (withV2) {
    for await (const _ of writeV2Bucket(writer, view, await positionOf(view))) {
      yield* chunker.takeFull();
      await pace();
    }
  }
  writer.finish();
  yield* chunker.takeAll();
}

class Chunker {
  readonly #chunkBytes: number;
  #full: Uint8Array[] = [];
  #chunk: Buffer;
  #filled = 0;

  constructor(chunkBytes: number) {
    this.#chunkBytes = chunkBytes;
    this.#chunk = Buffer.allocUnsafe(chunkBytes);
  }

  add(bytes: Uint8Array): void {
    for (let at = 0; at < bytes.length;) {
      const part = bytes.subarray(at, at + this.#chunkBytes - this.#filled);
      this.#chunk.set(part, this.#filled);
      this.#filled += part.length;
      at += part.length;
      if (this.#filled < this.#chunkBytes) return;
      this.#full.push(this.#chunk);
      this.#chunk = Buffer.allocUnsafe(this.#chunkBytes);
      this.#filled = 0;
    }
  }

  takeFull(): readonly Uint8Array[] {
    const full = this.#full;
    this.#full = [];
    return full;
  }

  takeAll(): readonly Uint8Array[] {
    const rest = this.#filled === 0 ? [] : [this.#chunk.subarray(0, this.#filled)];
    return [...this.takeFull(), ...rest];
  }
}

export interface RowLoad {
  /** The key-value pairs of all buckets in the bbolt file, in batches, sorted by bucket and key. */
  readonly items: AsyncIterable<BucketItems>;
  readonly without?: readonly Bucket[];
  /**
   * Called for each batch of the `key` bucket, in revision order, which is valid only during the
   * call. This lets the caller build the MVCC key index without reading the data again.
   */
  readonly records?: (rows: PackedRows) => void;
  /**
   * Awaited after each batch is loaded, so that the event loop can run. It gets the batch's size.
   */
  readonly yieldToLoop: (bytes: number) => Promise<void>;
}

/** Buckets that a snapshot must have. Every etcd version creates them at startup. */
const REQUIRED = [buckets.key, buckets.lease, buckets.members, buckets.meta];

/**
 * Loads a snapshot file, from a peer or a backup, into a `Replacement`, which replaces the current
 * rows only when the caller commits it. Rejects, leaving nothing behind, if the file is corrupt or
 * lacks a required bucket.
 */
export async function replaceRows(
  engine: Pick<Engine, 'beginReplacement'>,
  load: RowLoad,
): Promise<Replacement> {
  const counted: Counted = { rows: 0, bytes: 0 };
  const replacement = await engine.beginReplacement(countedRows(rowsIn(load), counted));
  const { rows, bytes } = counted;
  try {
    const value = encodeTotals({ bytes, peakBytes: bytes, rows });
    await replacement.write([{ key: TOTALS_ROW, value }]);
    return replacement;
  } catch (error) {
    await replacement.discard();
    throw error;
  }
}

async function* countedRows(
  all: AsyncIterable<PackedRows>,
  counted: Counted,
): AsyncGenerator<PackedRows> {
  for await (const rows of all) {
    count(counted, rows);
    yield rows;
  }
}

/**
 * Yields the contents of a snapshot file as batches of rows, in key order. Throws at the end if one
 * of the `REQUIRED` buckets was missing.
 */
export async function* rowsIn(load: RowLoad): AsyncGenerator<PackedRows> {
  const { items: all, without = [], yieldToLoop } = load;
  const found = new Set<string>();
  for await (const { name, items } of all) {
    found.add(name);
    const bucket = allBuckets.find((known) => known.name === name);
    // Skip unknown buckets, such as those left by older etcd versions.
    if (bucket !== undefined && !without.includes(bucket)) {
      const rows = new PackedRows(bucket.letter, items.bytes, items.bounds);
      if (bucket === buckets.key) load.records?.(rows);
      yield rows;
    }
    await yieldToLoop(items.end - items.start);
  }
  for (const { name } of REQUIRED) {
    if (!found.has(name)) throw new Error(`it has no bucket ${name}`);
  }
}
