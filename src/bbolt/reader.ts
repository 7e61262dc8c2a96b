/**
 * Reads the buckets of a bbolt file and their items, in order. The file is untrusted: page numbers,
 * sizes and key order are checked, and a violation throws a `BboltError`.
 *
 * Pages are read on demand, so unreferenced pages and the freelist are never checked. Reads block,
 * because compactions scatter the pages of Go's files, and a trip through the thread pool costs many
 * times as much as reading a page that the kernel has cached.
 */

import { PackedRows } from '../base/packed-rows.ts';
import type { DiskFile } from '../base/ports.ts';
import { ReadWindow } from '../base/read-window.ts';
import { inBatches } from './batches.ts';
import {
  BboltError,
  type BboltMeta,
  BUCKET_HEADER_BYTES,
  BUCKET_ITEM,
  ELEMENT_BYTES,
  FIRST_PAGE,
  META_END,
  PAGE_HEADER_BYTES,
  PageFlag,
  pageSizes,
  readHead,
  readMeta,
  readU64,
} from './format.ts';

export type BboltSource = Pick<DiskFile, 'readNow'>;

export interface BboltBucket {
  readonly name: string;
  /** The bucket's root page number, or the page's bytes for an inline bucket. */
  readonly root: number | Buffer;
}

export interface BucketItems {
  readonly name: string;
  readonly items: PackedRows;
}

export const NO_ITEMS: PackedRows = PackedRows.of({ from: '', to: '' }, []);

/** The allowed key range of a subtree: `from <= key < to`. */
interface Bounds {
  readonly from: string;
  readonly to: string | null;
}

export const UNBOUNDED: Bounds = { from: '', to: null };
const READ_AHEAD_BYTES_MAX = 256 * 1024;
/** Limit: the maximum depth of a tree, which also catches page cycles in a corrupt file. */
const DEPTH_MAX = 32;

export class BboltReader {
  readonly meta: BboltMeta;
  readonly #source: BboltSource;

  private constructor(source: BboltSource, meta: BboltMeta) {
    this.#source = source;
    this.meta = meta;
  }

  /** Opens a file at the newer of its valid meta pages. Throws `BboltError` if neither is valid. */
  static open(source: BboltSource): BboltReader {
    const metas: BboltMeta[] = [];
    const page = Buffer.alloc(META_END);
    const take = (offset: number): void => {
      const meta = readMeta(page.subarray(0, source.readNow(offset, page)));
      if (meta !== null) metas.push(meta);
    };
    take(0);
    // The second meta page's offset is the page size. If the first meta page is damaged, that size
    // is unknown, so try every valid size.
    const [first] = metas;
    const offsets = first === undefined ? pageSizes() : [first.pageBytes];
    for (const offset of offsets) take(offset);
    const [newest] = metas.sort((a, b) => b.txid - a.txid);
    if (newest === undefined) throw new BboltError(null, 'no valid meta page: not a bbolt file');
    return new BboltReader(source, newest);
  }

  buckets(): readonly BboltBucket[] {
    const buckets: BboltBucket[] = [];
    for (const items of this.#leaves(this.meta.root, BUCKET_ITEM)) {
      for (const { key, value } of items) buckets.push(bucketOf(key, Buffer.from(value)));
    }
    return buckets;
  }

  /** Yields all items as `items` does. Each bucket begins with an empty batch that announces it. */
  async *all(): AsyncGenerator<BucketItems> {
    for (const bucket of this.buckets()) {
      const { name } = bucket;
      yield { name, items: NO_ITEMS };
      for (const items of this.items(bucket)) yield { name, items };
    }
  }

  /**
   * Yields the items of a bucket in order, in batches whose size does not depend on that of the
   * pages. A batch is valid only until the next is requested.
   */
  items({ root }: BboltBucket): Generator<PackedRows, void> {
    return inBatches(
      typeof root === 'number' ? this.#leaves(root, 0) : [readLeaf(root, null, UNBOUNDED, 0)],
    );
  }

  /** Yields the leaves of a tree in order. Each is valid only until the next is requested. */
  *#leaves(root: number, itemFlags: number): Generator<PackedRows, void> {
    const pages = new Pages(this.#source, this.meta);
    const pending = [{ id: root, bounds: UNBOUNDED, depth: 1 }];
    for (let next = pending.pop(); next !== undefined; next = pending.pop()) {
      const { id, bounds, depth } = next;
      if (depth > DEPTH_MAX) throw new BboltError(id, `deeper than ${DEPTH_MAX} levels`);
      const page = pages.read(id);
      const { flags } = readHead(page);
      if (flags === PageFlag.LEAF) yield readLeaf(page, id, bounds, itemFlags);
      else if (flags === PageFlag.BRANCH) {
        let { to } = bounds;
        for (const child of readBranch(page, id, bounds).toReversed()) {
          pending.push({ id: child.page, bounds: { from: child.key, to }, depth: depth + 1 });
          to = child.key;
        }
      } else throw new BboltError(id, `unexpected page flags ${flags}`);
    }
    pages.wipe();
  }
}

/** Opens a bbolt file. Throws `BboltError` for another format, and `Error` if it is truncated. */
export async function openBboltFile(
  file: BboltSource & Pick<DiskFile, 'size'>,
): Promise<BboltReader> {
  const reader = BboltReader.open(file);
  const size = await file.size();
  const expected = reader.meta.pages * reader.meta.pageBytes;
  if (size < expected) throw new Error(`it ends after ${size} of ${expected} bytes`);
  return reader;
}

/** Reads the pages of one tree by number. Each is valid until the next is read. */
class Pages {
  readonly #meta: BboltMeta;
  readonly #window: ReadWindow;
  /** The length of the last page. The next is probably as long, and then takes only one read. */
  #likelyBytes = 0;
  #pagesRead = 0;

  constructor(source: BboltSource, meta: BboltMeta) {
    this.#meta = meta;
    this.#window = new ReadWindow((at, into) => source.readNow(at, into), READ_AHEAD_BYTES_MAX);
  }

  /** Reads a page with its overflow pages. */
  read(id: number): Buffer {
    const { pages } = this.#meta;
    if (id < FIRST_PAGE || id >= pages)
      throw new BboltError(id, `beyond the file's ${pages} pages`);
    const first = this.#read(id, 1);
    const head = readHead(first);
    if (head.id !== id) throw new BboltError(id, `header has page ID ${head.id}`);
    if (id + head.overflow >= pages) {
      throw new BboltError(id, `overflows by ${head.overflow} pages, beyond the end`);
    }
    this.#pagesRead += 1 + head.overflow;
    // Without this, a file whose branches share their children would take quadratic time.
    if (this.#pagesRead > pages + DEPTH_MAX) throw new BboltError(id, 'pages are used twice');
    const page = head.overflow === 0 ? first : this.#read(id, 1 + head.overflow);
    this.#likelyBytes = Math.min(page.length, READ_AHEAD_BYTES_MAX);
    return page;
  }

  #read(id: number, pages: number): Buffer {
    const { pageBytes } = this.#meta;
    const bytes = this.#window.bytes(id * pageBytes, pages * pageBytes, this.#likelyBytes);
    if (bytes.length < pages * pageBytes) throw new BboltError(id, 'the file is truncated');
    return bytes;
  }

  wipe(): void {
    this.#window.wipe();
  }
}

function bucketOf(name: string, value: Buffer): BboltBucket {
  if (value.length < BUCKET_HEADER_BYTES)
    throw new BboltError(null, `bucket ${JSON.stringify(name)} is truncated`);
  const root = readU64(value, 0);
  if (root !== 0) return { name, root };
  const inline = value.subarray(BUCKET_HEADER_BYTES);
  if (inline.length < PAGE_HEADER_BYTES || readHead(inline).flags !== PageFlag.LEAF) {
    throw new BboltError(null, `bucket ${JSON.stringify(name)} has no page`);
  }
  return { name, root: inline };
}

/**
 * Validates a leaf page and returns its items without copying, as bbolt stores them contiguously.
 * `id` is null for the page of an inline bucket.
 */
export function readLeaf(
  page: Buffer,
  id: number | null,
  { from, to }: Bounds,
  itemFlags: number,
): PackedRows {
  const count = elementsIn(page, id);
  const bounds = new Uint32Array(2 * count + 1);
  const items = new PackedRows('', page, bounds);
  let end = PAGE_HEADER_BYTES + count * ELEMENT_BYTES;
  bounds[0] = end;
  for (let i = 0; i < count; i++) {
    const at = PAGE_HEADER_BYTES + i * ELEMENT_BYTES;
    const start = at + page.readUInt32LE(at + 4);
    const middle = start + page.readUInt32LE(at + 8);
    const itemEnd = middle + page.readUInt32LE(at + 12);
    if (itemEnd > page.length) throw new BboltError(id, 'an item reaches beyond the end');
    if (start !== end) throw new BboltError(id, 'items are not contiguous');
    bounds[2 * i + 1] = middle;
    bounds[2 * i + 2] = itemEnd;
    end = itemEnd;
    if (page.readUInt32LE(at) !== itemFlags) {
      const what = itemFlags === BUCKET_ITEM ? 'is not a bucket' : 'is a nested bucket';
      throw new BboltError(null, `${JSON.stringify(items.restOfKeyAt(i))} ${what}`);
    }
    if (i > 0 && !ascends(page, bounds, i)) throw new BboltError(id, 'keys out of order');
  }
  if (count > 0 && (items.restOfKeyAt(0) < from || !isBelow(items.restOfKeyAt(count - 1), to))) {
    throw new BboltError(id, OUTSIDE);
  }
  return items;
}

/** Whether the key of item `i` sorts after the key of the previous item. */
function ascends(page: Buffer, bounds: Uint32Array, i: number): boolean {
  const middle = bounds[2 * i + 1] as number;
  const formerEnd = bounds[2 * i - 1] as number;
  let former = bounds[2 * i - 2] as number;
  let at = bounds[2 * i] as number;
  while (at < middle && former < formerEnd && page[at] === page[former]) {
    at++;
    former++;
  }
  if (at === middle) return false;
  return former === formerEnd || (page[at] as number) > (page[former] as number);
}

function isBelow(key: string, end: string | null): boolean {
  return end === null || key < end;
}

const OUTSIDE = 'a key is outside the range of its parent';

export function readBranch(
  page: Buffer,
  id: number,
  bounds: Bounds,
): readonly { readonly key: string; readonly page: number }[] {
  const children: { key: string; page: number }[] = [];
  const count = elementsIn(page, id);
  for (let i = 0; i < count; i++) {
    const at = PAGE_HEADER_BYTES + i * ELEMENT_BYTES;
    const start = at + page.readUInt32LE(at);
    const end = start + page.readUInt32LE(at + 4);
    if (end > page.length) throw new BboltError(id, 'a key reaches beyond the end');
    const key = page.toString('latin1', start, end);
    const last = children.at(-1);
    if (last !== undefined && key <= last.key) throw new BboltError(id, 'keys out of order');
    if (key < bounds.from || !isBelow(key, bounds.to)) throw new BboltError(id, OUTSIDE);
    children.push({ key, page: readU64(page, at + 8) });
  }
  if (children.length === 0) throw new BboltError(id, 'a branch without children');
  return children;
}

function elementsIn(page: Buffer, id: number | null): number {
  const { count } = readHead(page);
  if (PAGE_HEADER_BYTES + count * ELEMENT_BYTES > page.length) {
    throw new BboltError(id, `${count} elements do not fit`);
  }
  return count;
}
