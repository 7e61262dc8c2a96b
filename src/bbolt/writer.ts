/**
 * Streams a bbolt file from sorted buckets, holding one leaf page and the branches above it in
 * memory. The meta pages come first and contain the root's page and the page count, so the caller
 * supplies both in advance. Upper bounds suffice, because unreferenced pages are free. A writer
 * without a target does a dry run, and returns the exact numbers.
 *
 * Leaves are large, about 32 pages each, so that the number and size of the items give a tight
 * bound on the page count (`leafPagesMax`). bbolt reads them like the overflow pages of large
 * values, and splits one when it writes to it.
 *
 * The file can be read as a stream (`in-order.ts`): each bucket's leaves are in key order, after an
 * unreferenced label page with its name. For that reason small buckets are never inlined.
 *
 * Invariant: the layout depends only on the names, keys and sizes given.
 * Invariant: a branch page has at least two children. bbolt's checker does not require it, but its
 * rebalancing panics when a key is deleted below an only child.
 *
 * As in etcd, no freelist is stored.
 */

import { assert, must } from '../base/assert.ts';
import { writeLatin1 } from '../base/bytes.ts';
import { reusing } from '../base/copy-pool.ts';
import { PackedRows } from '../base/packed-rows.ts';
import { EMPTY_BYTES } from '../base/types.ts';
import {
  BUCKET_HEADER_BYTES,
  BUCKET_ITEM,
  ELEMENT_BYTES,
  FIRST_PAGE,
  KEY_BYTES_MAX,
  PAGE_HEADER_BYTES,
  PageFlag,
  writeHead,
  writeMeta,
  writeU64,
} from './format.ts';

export const PAGE_BYTES = 4096;
/** The size in bytes at which a branch page is full. */
const BRANCH_BYTES = Math.floor(PAGE_BYTES * 0.9);
/** Target size of a leaf. The item that crosses it is still included. */
const LEAF_BYTES = 32 * PAGE_BYTES;
/**
 * The transaction ID of the first meta page. The second meta page gets `TXID - 1`, and any later
 * write by bbolt uses a higher ID.
 */
export const TXID = 2;

export interface BboltTotals {
  readonly root: number;
  readonly pages: number;
}

/** The totals from which a file's size is estimated. `bytes` counts keys and values. */
interface BucketSizes {
  readonly buckets: number;
  readonly items: number;
  readonly bytes: number;
}

/** The key length assumed in size estimates. It keeps branch pages well under 1% of the file. */
const SHORT_KEY_BYTES = 18;
const CHILDREN_PER_PAGE_MIN = 64;
const LEVELS_MAX = 8;
const LABEL_PAGES = 1;

/** An upper bound on the buckets' pages, excluding the root, for keys of up to 18 bytes. */
export function leafPagesMax({ buckets, items, bytes }: BucketSizes): number {
  const data = bytes + items * ELEMENT_BYTES;
  // Every leaf but the last of a bucket is full, and wastes less than a page.
  const leaves = Math.ceil(data / (LEAF_BYTES - PAGE_HEADER_BYTES)) + buckets;
  const leafPages = Math.ceil((data + leaves * (PAGE_HEADER_BYTES + PAGE_BYTES)) / PAGE_BYTES);
  return (
    leafPages +
    Math.ceil((2 * leaves) / CHILDREN_PER_PAGE_MIN) +
    buckets * (LABEL_PAGES + LEVELS_MAX)
  );
}

assert(
  (CHILDREN_PER_PAGE_MIN + 3) * (ELEMENT_BYTES + SHORT_KEY_BYTES) < BRANCH_BYTES,
  'so many children fit into a branch page',
);

/** Returns an upper bound on the page count of the root bucket, which lists the buckets `names`. */
export function rootPagesMax(names: readonly string[]): number {
  let bytes = PAGE_HEADER_BYTES;
  for (const name of names) {
    bytes += ELEMENT_BYTES + name.length + BUCKET_HEADER_BYTES;
  }
  return Math.ceil(bytes / PAGE_BYTES);
}

interface BboltTarget {
  readonly totals: BboltTotals;
  /** Takes the next bytes of the file, which are valid only during the call. */
  readonly write: (bytes: Uint8Array) => void;
}

interface Child {
  /** The first key in the child's subtree. */
  readonly key: string;
  readonly page: number;
}

export class BboltWriter {
  readonly #target: BboltTarget | null;
  readonly #pages: PageWriter;
  readonly #root: Tree;
  #name = '';
  #bucket: Tree | null = null;

  /** With a `null` target, pages are only counted. `leafBytes` is the target size of a leaf. */
  constructor(target: BboltTarget | null, { leafBytes = LEAF_BYTES } = {}) {
    this.#target = target;
    this.#pages = new PageWriter(target, leafBytes);
    this.#root = new Tree(this.#pages, BUCKET_ITEM);
  }

  /** Begins a bucket. Buckets must be added in ascending order of name. */
  bucket(name: string): void {
    assert(name > this.#name, 'bucket names ascend');
    this.#endBucket();
    this.#name = name;
    this.#bucket = new Tree(this.#pages, 0);
    const label = new Tree(this.#pages, BUCKET_ITEM);
    label.add(oneItem(name, EMPTY_BYTES));
    label.finish();
  }

  /** Adds an item to the current bucket. Keys are latin1 strings, and must be added in order. */
  put(key: string, value: Uint8Array): void {
    this.putRows(oneItem(key, value));
  }

  /** Copies sorted `rows` into the current bucket. Keys are written without `rows.prefix`. */
  putRows(rows: PackedRows): void {
    must(this.#bucket, 'an item lies in a bucket').add(rows);
  }

  /** Writes the root, and returns its page number and the total page count. */
  finish(): BboltTotals {
    this.#endBucket();
    const declared = this.#target?.totals ?? null;
    if (declared !== null) this.#pages.skipTo(declared.root);
    const root = this.#root.finish();
    if (declared === null) return { root, pages: this.#pages.next };
    assert(root === declared.root, 'the root is one page');
    this.#pages.skipTo(declared.pages);
    return declared;
  }

  #endBucket(): void {
    if (this.#bucket === null) return;
    this.#root.add(oneItem(this.#name, bucketAt(this.#bucket.finish())));
    this.#bucket = null;
  }
}

function oneItem(key: string, value: Uint8Array): PackedRows {
  return PackedRows.of({ from: '', to: '' }, [{ key, value }]);
}

/** Encodes a bucket header, the value under which the parent bucket stores the `root` page. */
function bucketAt(root: number): Buffer {
  const value = Buffer.alloc(BUCKET_HEADER_BYTES);
  writeU64(value, 0, root);
  return value;
}

/** Writes pages sequentially and assigns their numbers. */
class PageWriter {
  readonly #target: BboltTarget | null;
  readonly leafBytes: number;
  readonly #allocate = reusing();
  next = FIRST_PAGE;

  constructor(target: BboltTarget | null, leafBytes: number) {
    this.#target = target;
    this.leafBytes = leafBytes;
    if (target === null) return;
    const { totals, write } = target;
    for (const id of [0, 1]) {
      const page = Buffer.alloc(PAGE_BYTES);
      writeMeta(page, id, { pageBytes: PAGE_BYTES, ...totals, txid: TXID - id });
      write(page);
    }
  }

  /** Writes zeroed pages up to, but excluding, page `id`. */
  skipTo(id: number): void {
    assert(this.next <= id, 'there are no more pages than were promised');
    for (; this.next < id; this.next++) this.#target?.write(ZEROS);
  }

  leaf(leaf: Leaf, itemFlags: number): number {
    const head = this.#allocate(PAGE_HEADER_BYTES + leaf.count * ELEMENT_BYTES);
    leaf.putElements(head, itemFlags);
    return this.#put(PageFlag.LEAF, leaf.count, head, leaf.data);
  }

  branch(children: readonly Child[], bytes: number): number {
    const head = this.#allocate(bytes);
    putChildren(head, children);
    return this.#put(PageFlag.BRANCH, children.length, head, EMPTY_BYTES);
  }

  /** Fills in the header at the start of `head`, and writes both parts and the padding. */
  #put(flags: number, count: number, head: Buffer, rest: Uint8Array): number {
    const id = this.next;
    const bytes = head.length + rest.length;
    const pages = Math.ceil(bytes / PAGE_BYTES);
    this.next += pages;
    writeHead(head, { id, flags, count, overflow: pages - 1 });
    const padding = ZEROS.subarray(0, pages * PAGE_BYTES - bytes);
    for (const part of [head, rest, padding]) this.#target?.write(part);
    return id;
  }
}

const ZEROS = Buffer.alloc(PAGE_BYTES);

/**
 * The items of an unfinished leaf. A leaf stores keys and values in the same layout as
 * `PackedRows`, so they are copied in bulk.
 */
class Leaf {
  #memory: Buffer = Buffer.alloc(0);
  /** As in `PackedRows`. */
  readonly #bounds = [0];

  get count(): number {
    return this.#bounds.length >>> 1;
  }

  get data(): Buffer {
    return this.#memory.subarray(0, this.#bounds.at(-1));
  }

  /** The empty string if there are no items. */
  get firstKey(): string {
    return this.#memory.toString('latin1', 0, this.#bounds[1] ?? 0);
  }

  add({ bytes, bounds, start, end }: PackedRows): void {
    const { data } = this;
    const needed = data.length + end - start;
    if (needed > this.#memory.length) this.#memory = Buffer.concat([data], needed + (needed >>> 2));
    bytes.copy(this.#memory, data.length, start, end);
    const shift = data.length - start;
    for (let i = 1; i < bounds.length; i++) this.#bounds.push((bounds[i] as number) + shift);
  }

  /** Writes the elements into `head`, which the data will follow. */
  putElements(head: Buffer, flags: number): void {
    const elements = new DataView(head.buffer, head.byteOffset, head.length);
    const bounds = this.#bounds;
    for (let at = 0; at < this.count; at++) {
      const element = PAGE_HEADER_BYTES + at * ELEMENT_BYTES;
      const key = bounds[2 * at] as number;
      const value = bounds[2 * at + 1] as number;
      elements.setUint32(element, flags, true);
      elements.setUint32(element + 4, head.length + key - element, true);
      elements.setUint32(element + 8, value - key, true);
      elements.setUint32(element + 12, (bounds[2 * at + 2] as number) - value, true);
    }
  }

  /** Drops the items and keeps their memory. */
  clear(): void {
    this.#bounds.length = 1;
  }
}

function putChildren(page: Buffer, children: readonly Child[]): void {
  let element = PAGE_HEADER_BYTES;
  let data = element + children.length * ELEMENT_BYTES;
  for (const child of children) {
    page.writeUInt32LE(data - element, element);
    page.writeUInt32LE(child.key.length, element + 4);
    writeU64(page, element + 8, child.page);
    data = writeLatin1(page, data, child.key);
    element += ELEMENT_BYTES;
  }
}

/** The pages of one bucket, built from left to right. */
class Tree {
  readonly #pages: PageWriter;
  readonly #itemFlags: number;
  readonly #leaf = new Leaf();
  #bytes = PAGE_HEADER_BYTES;
  #lastKey = '';
  /** The unfinished branch page of each level, lowest level first. */
  readonly #branches: Branch[] = [];

  constructor(pages: PageWriter, itemFlags: number) {
    this.#pages = pages;
    this.#itemFlags = itemFlags;
  }

  add(rows: PackedRows): void {
    if (rows.length === 0) return;
    assert(rows.restOfKeyAt(0) > this.#lastKey, 'keys ascend and are not empty');
    this.#lastKey = rows.restOfKeyAt(rows.length - 1);
    const { bounds, length } = rows;
    let from = 0;
    for (let at = 0; at < length; at++) {
      if (this.#bytes >= this.#pages.leafBytes) {
        this.#leaf.add(rows.part(from, at));
        this.#addChild(0, this.#writeLeaf());
        from = at;
      }
      const start = bounds[2 * at] as number;
      const keyBytes = (bounds[2 * at + 1] as number) - start;
      assert(keyBytes <= KEY_BYTES_MAX, 'a key has at most 32768 bytes');
      this.#bytes += ELEMENT_BYTES + (bounds[2 * at + 2] as number) - start;
    }
    this.#leaf.add(rows.part(from, length));
  }

  /** Writes what is left and returns the page of the root. */
  finish(): number {
    let top = this.#writeLeaf();
    for (let level = 0; level < this.#branches.length; level++) {
      this.#addChild(level, top);
      const branch = must(this.#branches[level], 'a level within the tree');
      top = this.#writeBranch(branch, branch.children.length);
    }
    return top.page;
  }

  #writeLeaf(): Child {
    const key = this.#leaf.firstKey;
    const page = this.#pages.leaf(this.#leaf, this.#itemFlags);
    this.#leaf.clear();
    this.#bytes = PAGE_HEADER_BYTES;
    return { key, page };
  }

  #addChild(level: number, child: Child): void {
    let branch = this.#branches[level];
    if (branch === undefined) {
      branch = { children: [], bytes: PAGE_HEADER_BYTES };
      this.#branches.push(branch);
    }
    // Keep the last child for the next page, so that no page has only one child.
    if (branch.children.length >= 3 && branch.bytes + childBytes(child) > BRANCH_BYTES) {
      this.#addChild(level + 1, this.#writeBranch(branch, branch.children.length - 1));
    }
    branch.children.push(child);
    branch.bytes += childBytes(child);
  }

  #writeBranch(branch: Branch, count: number): Child {
    const children = branch.children.splice(0, count);
    let bytes = PAGE_HEADER_BYTES;
    for (const child of children) bytes += childBytes(child);
    branch.bytes -= bytes - PAGE_HEADER_BYTES;
    const { key } = must(children[0], 'a branch page has children');
    return { key, page: this.#pages.branch(children, bytes) };
  }
}

interface Branch {
  readonly children: Child[];
  bytes: number;
}

function childBytes({ key }: Child): number {
  return ELEMENT_BYTES + key.length;
}
