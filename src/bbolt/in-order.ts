/**
 * Reads a bbolt file from front to back while it arrives. That is possible where `writer.ts` has
 * made it, and nobody has changed it since: then the leaves of each bucket lie in their order,
 * behind a page that names it.
 *
 * Gain: a member that joins by a snapshot of 300 000 keys uses about 20 % less CPU time than if it
 * stores the file first.
 *
 * Nothing in the file is believed: what is wrong is a `BboltError` that names the page. Branches
 * and the root, which come later, must have as their children just what was read.
 */

import type { PackedRows } from '../base/packed-rows.ts';
import {
  BboltError,
  BUCKET_HEADER_BYTES,
  BUCKET_ITEM,
  FIRST_PAGE,
  PageFlag,
  readHead,
  readMeta,
  readU64,
} from './format.ts';
import { ANYWHERE, type BucketItems, inSteps, NO_ITEMS, readBranch, readLeaf } from './reader.ts';
import { PAGE_BYTES, TXID } from './writer.ts';

/** Up to the first name of a bucket. */
const HEAD_PAGES = FIRST_PAGE + 1;

/** The same bytes, and the first ones of them, fewer only where there are no more. */
export interface Arriving {
  readonly head: Buffer;
  readonly all: AsyncIterable<Uint8Array>;
}

export async function beginOf(pieces: AsyncIterable<Uint8Array>): Promise<Arriving> {
  const source = pieces[Symbol.asyncIterator]();
  const first: Uint8Array[] = [];
  let bytes = 0;
  while (bytes < HEAD_PAGES * PAGE_BYTES) {
    const piece = await source.next();
    if (piece.done === true) break;
    first.push(piece.value);
    bytes += piece.value.length;
  }
  const head = Buffer.concat(first);
  async function* all(): AsyncGenerator<Uint8Array> {
    yield head;
    for (;;) {
      const piece = await source.next();
      if (piece.done === true) return;
      yield piece.value;
    }
  }
  return { head, all: all() };
}

/** Whether a file that begins like this can be read in this way. */
export function isInOrder(head: Buffer): boolean {
  if (head.length < HEAD_PAGES * PAGE_BYTES) return false;
  const meta = readMeta(head);
  const former = readMeta(head.subarray(PAGE_BYTES));
  if (meta?.pageBytes !== PAGE_BYTES || meta.txid !== TXID) return false;
  // etcd: a file that was written to goes on from these numbers, in either page.
  if (former === null || former.txid > TXID) return false;
  const page = head.subarray(FIRST_PAGE * PAGE_BYTES, HEAD_PAGES * PAGE_BYTES);
  return isLeafOfBuckets(page) && labelIn(page, FIRST_PAGE) !== null;
}

/** The items of all buckets, as `BboltReader.all` gives them, but valid until the next only. */
export async function* readInOrder(all: AsyncIterable<Uint8Array>): AsyncGenerator<BucketItems> {
  const pages = new Pages(all);
  const meta = readMeta(await pages.take(1));
  if (meta === null) throw new BboltError(0, 'not a meta page');
  await pages.take(1);
  /** The page of each bucket's root. */
  const roots = new Map<string, number>();
  let bucket: Bucket | null = null;
  for (let id = FIRST_PAGE; id < meta.root; ) {
    const page = await pages.next(id, meta.root);
    const pageId = id;
    id += page.length / PAGE_BYTES;
    const { id: named, flags } = readHead(page);
    // It is free.
    if (named === 0) continue;
    const name = isLeafOfBuckets(page) ? labelIn(page, pageId) : null;
    if (name !== null) {
      if (bucket !== null) roots.set(bucket.name, bucket.root());
      if (bucket !== null && name <= bucket.name)
        throw new BboltError(pageId, 'names out of order');
      bucket = new Bucket(name);
      yield { name, items: NO_ITEMS };
    } else if (bucket === null) throw new BboltError(pageId, 'page belongs to no bucket');
    else if (flags === PageFlag.BRANCH) bucket.addBranch(page, pageId);
    else if (flags === PageFlag.LEAF) {
      for (const items of inSteps(bucket.addLeaf(page, pageId))) yield { name: bucket.name, items };
    } else throw new BboltError(pageId, `unexpected page flags ${flags}`);
  }
  if (bucket !== null) roots.set(bucket.name, bucket.root());
  const root = await pages.next(meta.root, meta.pages);
  if (readHead(root).flags !== PageFlag.LEAF) throw new BboltError(meta.root, 'no root');
  for (const { key, value } of readLeaf(root, meta.root, ANYWHERE, BUCKET_ITEM)) {
    if (value.length !== BUCKET_HEADER_BYTES || roots.get(key) !== readU64(value as Buffer, 0)) {
      throw new BboltError(meta.root, `bucket ${JSON.stringify(key)} has an unexpected root`);
    }
    roots.delete(key);
  }
  if (roots.size > 0) throw new BboltError(meta.root, 'buckets are missing from the root');
  for (let id = meta.root + root.length / PAGE_BYTES; id < meta.pages; id++) await pages.take(1);
}

/** What has come of a bucket. */
class Bucket {
  readonly name: string;
  #lastKey = '';
  /** Pages that no other has as its child yet, and the first key below each. */
  readonly #tops = new Map<number, string>();

  constructor(name: string) {
    this.name = name;
  }

  addLeaf(page: Buffer, id: number): PackedRows {
    const items = readLeaf(page, id, ANYWHERE, 0);
    const first = items.length > 0 ? items.restOfKeyAt(0) : '';
    if (items.length > 0) {
      if (first <= this.#lastKey) throw new BboltError(id, 'keys out of order');
      this.#lastKey = items.restOfKeyAt(items.length - 1);
    }
    this.#tops.set(id, first);
    return items;
  }

  addBranch(page: Buffer, id: number): void {
    const children = readBranch(page, id, ANYWHERE);
    for (const child of children) {
      const first = this.#tops.get(child.page);
      if (first === undefined) throw new BboltError(id, 'child pages are missing');
      if (first !== child.key) throw new BboltError(id, 'branch key does not match its child');
      this.#tops.delete(child.page);
    }
    this.#tops.set(id, children[0]?.key ?? '');
  }

  root(): number {
    const [root] = this.#tops.keys();
    if (root === undefined || this.#tops.size > 1) {
      throw new BboltError(null, `bucket ${JSON.stringify(this.name)} is incomplete`);
    }
    return root;
  }
}

function isLeafOfBuckets(page: Buffer): boolean {
  const { flags, count } = readHead(page);
  return flags === PageFlag.LEAF && count === 1 && page.readUInt32LE(16) === BUCKET_ITEM;
}

/** The name, unless it is the page of something else. */
function labelIn(page: Buffer, id: number): string | null {
  const items = readLeaf(page, id, ANYWHERE, BUCKET_ITEM);
  return items.valueBytesAt(0) === 0 ? items.restOfKeyAt(0) : null;
}

/** Cuts what arrives into pages, which are valid until the next one. */
class Pages {
  readonly #source: AsyncIterator<Uint8Array>;
  #piece: Uint8Array = new Uint8Array(0);
  #taken = 0;
  #room = Buffer.allocUnsafeSlow(ROOM_BYTES);

  constructor(all: AsyncIterable<Uint8Array>) {
    this.#source = all[Symbol.asyncIterator]();
  }

  /** The page of this number, with all that overflows from it. */
  async next(id: number, end: number): Promise<Buffer> {
    const first = await this.take(1);
    if (isFree(first)) return first;
    const head = readHead(first);
    if (head.id !== id) throw new BboltError(id, `header has page ID ${head.id}`);
    if (head.overflow === 0) return first;
    if (id + head.overflow >= end) throw new BboltError(id, 'overflows beyond the end');
    return this.take(1 + head.overflow, 1);
  }

  /** So many pages, of which the first ones were taken before. */
  async take(pages: number, before = 0): Promise<Buffer> {
    const length = pages * PAGE_BYTES;
    let filled = before * PAGE_BYTES;
    if (length > this.#room.length) {
      const larger = Buffer.allocUnsafeSlow(length);
      this.#room.copy(larger, 0, 0, filled);
      this.#room = larger;
    }
    while (filled < length) {
      if (this.#piece.length === 0) {
        const piece = await this.#source.next();
        if (piece.done === true) throw new BboltError(null, `it ends after ${this.#taken} bytes`);
        this.#piece = piece.value;
        this.#taken += piece.value.length;
      }
      const part = this.#piece.subarray(0, length - filled);
      this.#room.set(part, filled);
      filled += part.length;
      this.#piece = this.#piece.subarray(part.length);
    }
    return this.#room.subarray(0, length);
  }
}

/** Most pages, with what overflows from them, are not larger. */
const ROOM_BYTES = 256 * 1024;

/** As the writer leaves out pages. */
function isFree(page: Buffer): boolean {
  return page[0] === 0 && page.equals(NO_PAGE);
}

const NO_PAGE = Buffer.alloc(PAGE_BYTES);
