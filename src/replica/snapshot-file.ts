/**
 * A whole state as a bbolt file, the form in which etcd, its tools and its members take it: made of
 * the engine's rows, and loaded into an engine that has none.
 *
 * To make one, a view of the engine is read once, from front to back. A bbolt file begins with its
 * number of pages, which follows, up to a few that stay free, from the number and size of the rows.
 * Writes go on meanwhile and are not in it. Memory holds one page of rows, and pieces made of it.
 *
 * It knows nothing of what rows mean beyond where a state stands and who the members are: rows lie
 * in the engine under etcd's keys, with etcd's values.
 */

import {
  allBuckets,
  type Bucket,
  bucketRange,
  buckets,
  decodeTotals,
  encodeTotals,
  type RowTotals,
  rowKey,
  TOTALS_ROW,
  TOTALS_ROW_END,
} from '../base/buckets.ts';
import { limits } from '../base/limits.ts';
import { PackedRows } from '../base/packed-rows.ts';
import type { Engine, EngineSnapshot, Replacement, Row, StateImage } from '../base/ports.ts';
import type { BucketItems } from '../bbolt/reader.ts';
import {
  type BboltTotals,
  BboltWriter,
  leafPagesMax,
  PAGE_BYTES,
  rootPagesMax,
} from '../bbolt/writer.ts';
import type { SnapshotMetadata } from '../raft/messages.ts';
import { Members, membershipStoreJson } from './members.ts';
import { type GetRow, storedPosition, storedText } from './position.ts';
import { hashView, withHash } from './state-hash.ts';
import { hasV2Data, V2_BUCKET, writeV2Bucket } from './v2-bucket.ts';
import { V2_ROWS, type V2Backend } from './v2-port.ts';

/** etcd: bytes of the image in one message to a client. */
export const IMAGE_PIECE_BYTES: number = 32 * 1024;
/** The same between members, where nobody minds its size. */
const STATE_PIECE_BYTES = 256 * 1024;

export interface OpenedState {
  /** Where the state stands. */
  readonly metadata: SnapshotMetadata;
  /** The `data` of the Raft snapshot: the members as 3.4 and 3.5 read them, and the v2 store. */
  readonly membership: Uint8Array;
  readonly image: StateImage;
}

/** Gives way to other work, and to who takes the bytes; rejects when nobody wants them any more. */
export type Pace = () => Promise<void>;

/** A backup of the engine at the moment of the call. Every piece read but the last one is full. */
export async function openImage(engine: Pick<Engine, 'snapshot'>, pace: Pace): Promise<StateImage> {
  const view = engine.snapshot();
  return closingOnError(view, async () =>
    imageOf(view, IMAGE_PIECE_BYTES, pace, await hasV2Data(view)),
  );
}

/**
 * The same as one member sends it to another. Everything comes from one view, which `isHashed`
 * reads twice.
 */
export async function openStateImage(
  engine: Pick<Engine, 'snapshot'>,
  pace: Pace,
  v2?: V2Backend,
  isHashed = false,
): Promise<OpenedState> {
  const view = engine.snapshot();
  return closingOnError(view, async () => {
    const metadata = await positionOf(view);
    const members = await Members.view(view);
    const cluster = {
      members: members.list(),
      removed: members.removed(),
      clusterVersion: await clusterVersionOf(view),
    };
    const json = (await v2?.save(view, cluster, pace)) ?? membershipStoreJson(cluster);
    const membership = isHashed ? withHash(json, await hashView(view, pace)) : json;
    return { metadata, membership, image: await imageOf(view, STATE_PIECE_BYTES, pace) };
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

const clusterVersionRow = rowKey(buckets.cluster, 'clusterVersion');

/** Of a bucket that has a handful. */
async function rowsOf(view: EngineSnapshot, bucket: Bucket): Promise<GetRow> {
  const rows = await view.scan({ ...bucketRange(bucket), limit: limits.scanPageRowsMax });
  const values = new Map(rows.map(({ key, value }) => [key, value]));
  return (key) => values.get(key) ?? null;
}

async function imageOf(
  view: EngineSnapshot,
  pieceBytes: number,
  pace: Pace,
  withV2 = false,
): Promise<StateImage> {
  const totals = await totalsOf(view, pace, withV2);
  let isOpen = true;
  return {
    bytes: totals.pages * PAGE_BYTES,
    read: () => piecesOf(view, totals, pieceBytes, pace, withV2),
    async close() {
      if (!isOpen) return;
      isOpen = false;
      await view.close();
    },
  };
}

/** Buckets that may be large have short keys; all others are looked through beforehand. */
const LARGE: readonly Bucket[] = [buckets.key, buckets.lease];

async function totalsOf(view: EngineSnapshot, pace: Pace, withV2: boolean): Promise<BboltTotals> {
  const counting = new BboltWriter(null);
  const small: Counted = { rows: 0, bytes: 0 };
  for (const bucket of allBuckets) {
    if (LARGE.includes(bucket)) continue;
    counting.bucket(bucket.name);
    for await (const rows of view.walk(bucketRange(bucket))) {
      counting.putRows(rows);
      count(small, rows);
      await pace();
    }
  }
  if (withV2)
    for await (const _ of writeV2Bucket(counting, view, await positionOf(view))) await pace();
  // The stored totals include these rows, whether or not the file does.
  for await (const rows of view.walk(V2_ROWS)) count(small, rows);
  const all = await storedTotals(view);
  const large = { rows: (all?.rows ?? 0) - small.rows, bytes: (all?.bytes ?? 0) - small.bytes };
  if (all === null) Object.assign(large, await countLarge(view, pace));
  const sizes = { buckets: LARGE.length, items: large.rows, bytes: large.bytes - large.rows };
  const root = counting.finish().root + leafPagesMax(sizes);
  const names = allBuckets.map(({ name }) => name);
  return { root, pages: root + rootPagesMax(withV2 ? [...names, V2_BUCKET] : names) };
}

async function storedTotals(view: EngineSnapshot): Promise<RowTotals | null> {
  const [row] = await view.scan({ from: TOTALS_ROW, to: TOTALS_ROW_END, limit: 1 });
  return decodeTotals(row?.value ?? null);
}

/** The engine was filled by something else than a table of rows, or by an earlier version. */
async function countLarge(view: EngineSnapshot, pace: Pace): Promise<Counted> {
  const totals: Counted = { rows: 0, bytes: 0 };
  for (const bucket of LARGE) {
    for await (const rows of view.walk(bucketRange(bucket))) {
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

/** Rows outside of buckets are the engine's own affair. */
async function* piecesOf(
  view: EngineSnapshot,
  totals: BboltTotals,
  pieceBytes: number,
  pace: Pace,
  withV2: boolean,
): AsyncGenerator<Uint8Array> {
  const pieces = new Pieces(pieceBytes);
  const writer = new BboltWriter({ totals, write: (bytes) => pieces.add(bytes) });
  for (const bucket of allBuckets) {
    writer.bucket(bucket.name);
    for await (const rows of view.walk(bucketRange(bucket))) {
      writer.putRows(rows);
      yield* pieces.takeFull();
      await pace();
    }
  }
  if (withV2) {
    for await (const _ of writeV2Bucket(writer, view, await positionOf(view))) {
      yield* pieces.takeFull();
      await pace();
    }
  }
  writer.finish();
  yield* pieces.takeAll();
}

/** Cuts what is written into pieces of one size. */
class Pieces {
  readonly #pieceBytes: number;
  #full: Uint8Array[] = [];
  #piece: Buffer;
  #filled = 0;

  constructor(pieceBytes: number) {
    this.#pieceBytes = pieceBytes;
    this.#piece = Buffer.allocUnsafe(pieceBytes);
  }

  add(bytes: Uint8Array): void {
    for (let at = 0; at < bytes.length; ) {
      const part = bytes.subarray(at, at + this.#pieceBytes - this.#filled);
      this.#piece.set(part, this.#filled);
      this.#filled += part.length;
      at += part.length;
      if (this.#filled < this.#pieceBytes) return;
      this.#full.push(this.#piece);
      this.#piece = Buffer.allocUnsafe(this.#pieceBytes);
      this.#filled = 0;
    }
  }

  takeFull(): readonly Uint8Array[] {
    const full = this.#full;
    this.#full = [];
    return full;
  }

  takeAll(): readonly Uint8Array[] {
    const rest = this.#filled === 0 ? [] : [this.#piece.subarray(0, this.#filled)];
    return [...this.takeFull(), ...rest];
  }
}

export interface RowLoad {
  /** Of all buckets of a file, in order. */
  readonly items: AsyncIterable<BucketItems>;
  /** Left out. */
  readonly without?: readonly Bucket[];
  /** Sees the rows of bucket `key` in order. */
  readonly record?: (row: Row) => void;
  /** Gives way to other work after so many more bytes. */
  readonly breathe: (bytes: number) => Promise<void>;
}

/** Without these there is nothing to go on with; all versions of etcd make them at their start. */
const REQUIRED = [buckets.key, buckets.lease, buckets.members, buckets.meta];

/**
 * A replacement of all rows of an engine by those of a file that another member sent, or that an
 * operator restores. Rejects, with nothing left behind, when the file is broken, or lacks what
 * every state has.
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

/** All rows of a file, in their order. */
export async function* rowsIn(load: RowLoad): AsyncGenerator<PackedRows> {
  const { items: all, without = [], breathe } = load;
  const found = new Set<string>();
  for await (const { name, items } of all) {
    found.add(name);
    const bucket = allBuckets.find((known) => known.name === name);
    // etcd: names that are not known are those of older versions.
    if (bucket === undefined || without.includes(bucket)) continue;
    const rows = new PackedRows(bucket.letter, items.bytes, items.bounds);
    if (bucket === buckets.key) for (const row of rows) load.record?.(row);
    yield rows;
    await breathe(rows.end - rows.start);
  }
  for (const { name } of REQUIRED) {
    if (!found.has(name)) throw new Error(`it has no bucket ${name}`);
  }
}
