/**
 * Reads a bbolt file as a stream. This works only for unmodified output of `writer.ts`, in which
 * each bucket's leaves are in key order, after a label page that names the bucket.
 *
 * Gain: a member that joins by a snapshot of 300 000 keys uses about 20 % less CPU time than if it
 * stores the file first.
 *
 * The file is untrusted, and any violation throws a `BboltError`. Branch pages and the root come
 * after their children, and must refer to exactly the pages that were read.
 */

import type { PackedRows } from '../base/packed-rows.ts';
import { inSteps } from './batches.ts';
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
import { type BucketItems, NO_ITEMS, readBranch, readLeaf, UNBOUNDED } from './reader.ts';
import { PAGE_BYTES, TXID } from './writer.ts';

const HEAD_PAGES = FIRST_PAGE + 1;

/**
 * A whole stream (`all`) and its first bytes (`head`). `head` has at least `HEAD_PAGES` pages,
 * unless the stream is shorter.
 */
interface PeekedStream {
  readonly head: Buffer;
  readonly all: AsyncIterable<Uint8Array>;
}

export async function peekHead(chunks: AsyncIterable<Uint8Array>): Promise<PeekedStream> {
  const source = chunks[Symbol.asyncIterator]();
  const first: Uint8Array[] = [];
  let bytes = 0;
  while (bytes < HEAD_PAGES * PAGE_BYTES) {
    const chunk = await source.next();
    if (chunk.done === true) break;
    first.push(chunk.value);
    bytes += chunk.value.length;
  }
  const head = Buffer.concat(first);
  async function* all(): AsyncGenerator<Uint8Array> {
    yield head;
    for (;;) {
      const chunk = await source.next();
      if (chunk.done === true) return;
      yield chunk.value;
    }
  }
  return { head, all: all() };
}

/** Whether `readInOrder` can read a file that begins with `head`. */
export function isInOrder(head: Buffer): boolean {
  if (head.length < HEAD_PAGES * PAGE_BYTES) return false;
  const meta = readMeta(head);
  const former = readMeta(head.subarray(PAGE_BYTES));
  if (meta?.pageBytes !== PAGE_BYTES || meta.txid !== TXID) return false;
  // etcd: any write raises the transaction ID in one of the two meta pages, so a higher ID means
  // that the file was modified and its pages may be out of order.
  if (former === null || former.txid > TXID) return false;
  const page = head.subarray(FIRST_PAGE * PAGE_BYTES, HEAD_PAGES * PAGE_BYTES);
  return isLeafOfBuckets(page) && labelIn(page, FIRST_PAGE) !== null;
}

/**
 * Yields each bucket's items from a streamed file. A batch is valid only until the next is read.
 */
export async function* readInOrder(all: AsyncIterable<Uint8Array>): AsyncGenerator<BucketItems> {
  const pages = new Pages(all);
  const meta = readMeta(await pages.take(1));
  if (meta === null) throw new BboltError(0, 'not a meta page');
  await pages.take(1);
  /** The page of each bucket's root. */
  const roots = new Map<string, number>();
  let bucket: Bucket | null = null;
  for (let id = FIRST_PAGE; id < meta.root;) {
    const page = await pages.next(id, meta.root);
    const pageId = id;
    id += page.length / PAGE_BYTES;
    const { id: named, flags } = readHead(page);
    // Skip free pages, which are all zeros.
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
  for (const { key, value } of readLeaf(root, meta.root, UNBOUNDED, BUCKET_ITEM)) {
    if (value.length !== BUCKET_HEADER_BYTES || roots.get(key) !== readU64(value as Buffer, 0)) {
      throw new BboltError(meta.root, `bucket ${JSON.stringify(key)} has an unexpected root`);
    }
    roots.delete(key);
  }
  if (roots.size > 0) throw new BboltError(meta.root, 'buckets are missing from the root');
  for (let id = meta.root + root.length / PAGE_BYTES; id < meta.pages; id++) await pages.take(1);
}

/** Validates the tree of one bucket as its pages arrive. */
class Bucket {
  readonly name: string;
  #lastKey = '';
  /** The pages that have no parent yet, each with the first key of its subtree. */
  readonly #parentless = new Map<number, string>();

  constructor(name: string) {
    this.name = name;
  }

  addLeaf(page: Buffer, id: number): PackedRows {
    const items = readLeaf(page, id, UNBOUNDED, 0);
    const first = items.length > 0 ? items.restOfKeyAt(0) : '';
    if (items.length > 0) {
      if (first <= this.#lastKey) throw new BboltError(id, 'keys out of order');
      this.#lastKey = items.restOfKeyAt(items.length - 1);
    }
    this.#parentless.set(id, first);
    return items;
  }

  addBranch(page: Buffer, id: number): void {
    const children = readBranch(page, id, UNBOUNDED);
    for (const child of children) {
      const first = this.#parentless.get(child.page);
      if (first === undefined) throw new BboltError(id, 'child pages are missing');
      if (first !== child.key) throw new BboltError(id, 'branch key does not match its child');
      this.#parentless.delete(child.page);
    }
    this.#parentless.set(id, children[0]?.key ?? '');
  }

  root(): number {
    const [root] = this.#parentless.keys();
    if (root === undefined || this.#parentless.size > 1) {
      throw new BboltError(null, `bucket ${JSON.stringify(this.name)} is incomplete`);
    }
    return root;
  }
}

function isLeafOfBuckets(page: Buffer): boolean {
  const { flags, count } = readHead(page);
  return flags === PageFlag.LEAF && count === 1 && page.readUInt32LE(16) === BUCKET_ITEM;
}

function labelIn(page: Buffer, id: number): string | null {
  const items = readLeaf(page, id, UNBOUNDED, BUCKET_ITEM);
  return items.valueBytesAt(0) === 0 ? items.restOfKeyAt(0) : null;
}

/** Splits a byte stream into pages. Each is valid until the next is read. */
class Pages {
  readonly #source: AsyncIterator<Uint8Array>;
  #chunk: Uint8Array = new Uint8Array(0);
  #taken = 0;
  #buffer = Buffer.allocUnsafeSlow(BUFFER_BYTES);

  constructor(all: AsyncIterable<Uint8Array>) {
    this.#source = all[Symbol.asyncIterator]();
  }

  /** Reads page `id` with its overflow pages, which must lie before page `end`. */
  async next(id: number, end: number): Promise<Buffer> {
    const first = await this.take(1);
    if (isFree(first)) return first;
    const head = readHead(first);
    if (head.id !== id) throw new BboltError(id, `header has page ID ${head.id}`);
    if (head.overflow === 0) return first;
    if (id + head.overflow >= end) throw new BboltError(id, 'overflows beyond the end');
    return this.take(1 + head.overflow, 1);
  }

  /**
   * Reads until the buffer holds `pages` pages, and returns them. `before` is the number of pages
   * that the buffer already holds.
   */
  async take(pages: number, before = 0): Promise<Buffer> {
    const length = pages * PAGE_BYTES;
    let filled = before * PAGE_BYTES;
    if (length > this.#buffer.length) {
      const larger = Buffer.allocUnsafeSlow(length);
      this.#buffer.copy(larger, 0, 0, filled);
      this.#buffer = larger;
    }
    while (filled < length) {
      if (this.#chunk.length === 0) {
        const chunk = await this.#source.next();
        if (chunk.done === true) throw new BboltError(null, `it ends after ${this.#taken} bytes`);
        this.#chunk = chunk.value;
        this.#taken += chunk.value.length;
      }
      const part = this.#chunk.subarray(0, length - filled);
      this.#buffer.set(part, filled);
      filled += part.length;
      this.#chunk = this.#chunk.subarray(part.length);
    }
    return this.#buffer.subarray(0, length);
  }
}

/** Initial buffer size, enough for most pages with their overflow. */
const BUFFER_BYTES = 256 * 1024;

/** Whether a page is unused, which `writer.ts` marks by filling it with zeros. */
function isFree(page: Buffer): boolean {
  return page[0] === 0 && page.equals(NO_PAGE);
}

const NO_PAGE = Buffer.alloc(PAGE_BYTES);
