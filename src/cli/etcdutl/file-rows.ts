/**
 * A read-only `Rows` over a bbolt file, so that a store can be opened on it. A scan that continues
 * the previous scan reuses its cursor. Any other scan restarts at the beginning of its bucket, so
 * this suits only a few sequential passes.
 */

import { assert } from '../../base/assert.ts';
import { type Bucket, bucketOf, rowKey } from '../../base/buckets.ts';
import { limits } from '../../base/limits.ts';
import { PackedRows } from '../../base/packed-rows.ts';
import type { Row, RowRange, Rows } from '../../base/ports.ts';
import type { RowKey } from '../../base/types.ts';
import type { BboltBucket, BboltReader } from '../../bbolt/reader.ts';

/**
 * Opens a bbolt file as `Rows`. The buckets in `small` are loaded into memory, and `get` works only
 * for them. Other buckets must be scanned.
 */
export async function openFileRows(
  reader: BboltReader,
  small: readonly Bucket[],
  advance: (bytes: number) => void,
): Promise<Rows> {
  const found = new Map((await reader.buckets()).map((bucket) => [bucket.name, bucket]));
  const byKey = new Map<RowKey, Uint8Array>();
  for (const bucket of small) {
    const source = found.get(bucket.name);
    if (source === undefined) continue;
    for await (const items of reader.items(source)) {
      for (const { key, value } of items) byKey.set(rowKey(bucket, key), value);
    }
  }
  return new FileRows(reader, found, byKey, advance);
}

class FileRows implements Rows {
  readonly #reader: BboltReader;
  readonly #buckets: ReadonlyMap<string, BboltBucket>;
  readonly #byKey: ReadonlyMap<RowKey, Uint8Array>;
  readonly #advance: (bytes: number) => void;
  #cursor: Cursor | null = null;

  constructor(
    reader: BboltReader,
    found: ReadonlyMap<string, BboltBucket>,
    byKey: ReadonlyMap<RowKey, Uint8Array>,
    advance: (bytes: number) => void,
  ) {
    this.#reader = reader;
    this.#buckets = found;
    this.#byKey = byKey;
    this.#advance = advance;
  }

  get(key: RowKey): Uint8Array | null {
    return this.#byKey.get(key) ?? null;
  }

  put(): void {
    assert(false, 'a file is only read');
  }

  delete(): void {
    assert(false, 'a file is only read');
  }

  async scan({ from, to, limit }: RowRange): Promise<readonly Row[]> {
    const cursor = this.#cursorAt(from);
    if (cursor === null) return [];
    const rows: Row[] = [];
    while (rows.length < limit) {
      const item = await this.#next(cursor);
      if (item === null) break;
      const key = rowKey(cursor.bucket, item.key);
      if (key >= to) {
        this.#cursor = null;
        break;
      }
      if (key >= from) rows.push({ key, value: item.value });
    }
    const last = rows.at(-1);
    if (last !== undefined) cursor.next = `${last.key}\x00` as RowKey;
    return rows;
  }

  async *walk({ from, to }: Pick<RowRange, 'from' | 'to'>): AsyncGenerator<PackedRows> {
    for (let start = from; ;) {
      const rows = await this.scan({ from: start, to, limit: limits.scanPageRowsMax });
      const last = rows.at(-1);
      if (last === undefined) return;
      yield PackedRows.of({ from, to }, rows);
      start = `${last.key}\x00` as RowKey;
    }
  }

  #cursorAt(from: RowKey): Cursor | null {
    if (this.#cursor?.next === from) return this.#cursor;
    const bucket = bucketOf(from);
    const source = bucket === null ? undefined : this.#buckets.get(bucket.name);
    if (bucket === null || source === undefined) return null;
    const leaves = this.#reader.items(source);
    this.#cursor = { bucket, leaves, leaf: [], at: 0, next: null };
    return this.#cursor;
  }

  async #next(cursor: Cursor): Promise<Row | null> {
    for (;;) {
      const item = cursor.leaf[cursor.at];
      if (item !== undefined) {
        cursor.at++;
        return item;
      }
      const leaf = await cursor.leaves.next();
      if (leaf.done === true) return null;
      this.#advance(leaf.value.end - leaf.value.start);
      cursor.leaf = [...leaf.value];
      cursor.at = 0;
    }
  }
}

interface Cursor {
  readonly bucket: Bucket;
  readonly leaves: AsyncGenerator<PackedRows>;
  leaf: readonly Row[];
  at: number;
  /** A scan that starts at this key can reuse the cursor. */
  next: RowKey | null;
}
