/**
 * The memory that the leaves of one tree lie in: pieces of a few large blocks. With a buffer of its
 * own, each leaf is four objects for V8, and every twenty megabytes of them set off a collection
 * that visits all: an index that grows would cost the square of its size.
 *
 * A piece is taken behind the last one and is never used again by itself. What is given up stays
 * until its whole block is free. Once that is too much, leaves move out of blocks that are mostly
 * given up, a few with each piece that is taken.
 * So blocks hold at most half as much again as their leaves, and some megabytes, but for a while
 * after much was deleted.
 *
 * It knows nothing of what leaves hold.
 */

import { assert } from '../base/assert.ts';

/** Bytes, the same ones in two forms. */
export interface Block {
  readonly bytes: Buffer;
  readonly view: DataView;
  /** Where the next piece begins. */
  end: number;
  /** Bytes of pieces that nobody has given up. */
  live: number;
}

/** Who has a piece, and can take another one for it. */
export interface Tenant {
  readonly next: Tenant | null;
  readonly block: Block;
  readonly size: number;
  move(): void;
}

/** Tests have smaller ones. */
export interface ArenaSizes {
  readonly blockBytesMax: number;
  /** Bytes given up that nobody minds. */
  readonly slackBytes: number;
}

const SIZES: ArenaSizes = { blockBytesMax: 1024 * 1024, slackBytes: 2 * 1024 * 1024 };
/** Of a new tree, which may stay small. */
const FIRST_BLOCK_BYTES = 8 * 1024;
/** The part of a block from which on a piece has one of its own. */
const OWN_BLOCK_PART = 1 / 8;
/** The part in use below which a block is worth leaving. */
const SPARSE_PART = 3 / 4;
/** Bytes moved for each that is taken: enough to keep up. */
const MOVED_PER_BYTE = 4;
/** What it costs to look at a leaf, in bytes moved. */
const LOOK_BYTES = 64;

const NO_BYTES = Buffer.alloc(0);
export const NO_BLOCK: Block = {
  bytes: NO_BYTES,
  view: new DataView(NO_BYTES.buffer, 0, 0),
  end: 0,
  live: 0,
};

export class Arena {
  /** The first of all leaves, where there is a tree of them. */
  first: Tenant | null = null;
  readonly #sizes: ArenaSizes;
  #current = NO_BLOCK;
  #free: Block[] = [];
  /** Of all blocks but those that have one piece. */
  #bytes = 0;
  #live = 0;
  #next: Tenant | null = null;
  #isMoving = false;

  constructor(sizes = SIZES) {
    this.#sizes = sizes;
  }

  /** Bytes of blocks, and how many of them are in use. */
  get usage(): { readonly bytes: number; readonly live: number } {
    return { bytes: this.#bytes, live: this.#live };
  }

  /** The last `size` bytes up to the end of the block that is returned. */
  take(size: number): Block {
    const { blockBytesMax } = this.#sizes;
    if (size > blockBytesMax * OWN_BLOCK_PART) {
      const bytes = Buffer.allocUnsafeSlow(size);
      return { bytes, view: new DataView(bytes.buffer), end: size, live: 0 };
    }
    if (this.#current.end + size > this.#current.bytes.length) {
      const former = this.#current;
      this.#current = this.#free.pop() ?? this.#newBlock(size);
      if (former.live === 0 && former !== NO_BLOCK) this.#release(former);
    }
    this.#current.end += size;
    this.#current.live += size;
    this.#live += size;
    return this.#current;
  }

  /** A copy of `bytes` as a block, in which pieces lie where they are: they have to say so. */
  adopt(bytes: Uint8Array): Block {
    const memory = new SharedArrayBuffer(bytes.length);
    const block = { bytes: Buffer.from(memory), view: new DataView(memory), end: 0, live: 0 };
    block.bytes.set(bytes);
    this.#bytes += bytes.length;
    return block;
  }

  /** Tells of a piece in such a block. */
  occupy(block: Block, size: number): void {
    block.live += size;
    this.#live += size;
  }

  #newBlock(size: number): Block {
    const wanted = Math.max(size, FIRST_BLOCK_BYTES, this.#bytes);
    // V8 does not count shared memory.
    const memory = new SharedArrayBuffer(Math.min(this.#sizes.blockBytesMax, wanted));
    this.#bytes += memory.byteLength;
    return { bytes: Buffer.from(memory), view: new DataView(memory), end: 0, live: 0 };
  }

  give(block: Block, size: number): void {
    if (block.live === 0) return;
    block.live -= size;
    this.#live -= size;
    assert(block.live >= 0, 'a piece is given up once');
    if (block.live === 0 && block !== this.#current) this.#release(block);
  }

  #release(block: Block): void {
    block.end = 0;
    const isFull = block.bytes.length === this.#sizes.blockBytesMax;
    if (isFull && this.#free.length * block.bytes.length <= this.#sizes.slackBytes) {
      this.#free.push(block);
    } else this.#bytes -= block.bytes.length;
  }

  /** To be called when a piece of `size` bytes was taken, and everything is in its place. */
  tidy(size: number): void {
    if (this.#isMoving || this.first === null) return;
    if (this.#bytes - this.#live <= this.#live / 2 + this.#sizes.slackBytes) return;
    this.#isMoving = true;
    for (let left = size * MOVED_PER_BYTE; left > 0; left -= LOOK_BYTES) {
      const tenant: Tenant = this.#next ?? this.first;
      this.#next = tenant.next;
      const { block } = tenant;
      const isSparse = block.live > 0 && block.live < block.bytes.length * SPARSE_PART;
      if (!isSparse || block === this.#current) continue;
      left -= tenant.size;
      tenant.move();
    }
    this.#isMoving = false;
  }
}
