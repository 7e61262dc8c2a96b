/**
 * Allocates the memory of one tree's leaves from a few large blocks. With its own buffer, each leaf
 * would be four V8 objects, and every 20 MB of buffers would trigger a full garbage collection, so
 * growing the index would take quadratic time.
 *
 * This is a bump allocator: freed bytes are reused only when their whole block is free. Once too
 * much is wasted, each allocation moves a few leaves out of sparse blocks. Blocks thus total at
 * most 1.5 times the live bytes plus a few megabytes, except for a while after a mass deletion.
 */

import { assert } from '../base/assert.ts';

/** A block of memory. `bytes` and `view` cover the same bytes. */
export interface Block {
  readonly bytes: Buffer;
  readonly view: DataView;
  /** Offset of the next allocation. */
  end: number;
  /** Bytes allocated and not yet freed. Stays 0 in a block dedicated to one large allocation. */
  live: number;
}

/** The owner of an allocation. The arena calls `move` to make it reallocate. */
export interface Relocatable {
  readonly next: Relocatable | null;
  readonly block: Block;
  readonly size: number;
  move(): void;
}

/** The arena's size limits. Tests pass smaller ones. */
interface ArenaSizes {
  readonly blockBytesMax: number;
  /** Defragmentation starts once the wasted bytes exceed half of the live bytes plus this. */
  readonly slackBytes: number;
}

const SIZES: ArenaSizes = { blockBytesMax: 1024 * 1024, slackBytes: 2 * 1024 * 1024 };
/** The first block is small, because the tree may stay small. */
const FIRST_BLOCK_BYTES = 8 * 1024;
/** An allocation larger than this fraction of a full block gets a dedicated block. */
const DEDICATED_BLOCK_FRACTION = 1 / 8;
/** Leaves are moved out of a block if less than this fraction of it is live. */
const SPARSE_FRACTION = 3 / 4;
/** Defragmentation moves this many bytes per byte allocated, which is enough to keep up. */
const MOVED_PER_BYTE = 4;
/** Each leaf that `defragment` examines uses this much of its budget of bytes to move. */
const VISIT_COST_BYTES = 64;

const NO_BYTES = Buffer.alloc(0);
export const NO_BLOCK: Block = {
  bytes: NO_BYTES,
  view: new DataView(NO_BYTES.buffer, 0, 0),
  end: 0,
  live: 0,
};

export class Arena {
  /** The head of the linked list of this arena's leaves. Null until a tree owns the leaves. */
  first: Relocatable | null = null;
  readonly #sizes: ArenaSizes;
  #current = NO_BLOCK;
  #free: Block[] = [];
  #bytes = 0;
  #live = 0;
  #next: Relocatable | null = null;
  #isMoving = false;

  constructor(sizes = SIZES) {
    this.#sizes = sizes;
  }

  /** The total and live bytes of all blocks except dedicated ones. */
  get usage(): { readonly bytes: number; readonly live: number } {
    return { bytes: this.#bytes, live: this.#live };
  }

  /** Allocates `size` bytes. They begin at `end - size` in the returned block. */
  allocate(size: number): Block {
    const { blockBytesMax } = this.#sizes;
    if (size > blockBytesMax * DEDICATED_BLOCK_FRACTION) {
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

  /** Copies `bytes` into a new block. Register each allocation in it with `occupy`. */
  adopt(bytes: Uint8Array): Block {
    const memory = new SharedArrayBuffer(bytes.length);
    const block = { bytes: Buffer.from(memory), view: new DataView(memory), end: 0, live: 0 };
    block.bytes.set(bytes);
    this.#bytes += bytes.length;
    return block;
  }

  /** Accounts for `size` live bytes in a block from `adopt`. */
  occupy(block: Block, size: number): void {
    block.live += size;
    this.#live += size;
  }

  #newBlock(size: number): Block {
    const wanted = Math.max(size, FIRST_BLOCK_BYTES, this.#bytes);
    // Shared memory does not count towards V8's garbage collection threshold.
    const memory = new SharedArrayBuffer(Math.min(this.#sizes.blockBytesMax, wanted));
    this.#bytes += memory.byteLength;
    return { bytes: Buffer.from(memory), view: new DataView(memory), end: 0, live: 0 };
  }

  deallocate(block: Block, size: number): void {
    if (block.live === 0) return;
    block.live -= size;
    this.#live -= size;
    assert(block.live >= 0, 'a block is freed once');
    if (block.live === 0 && block !== this.#current) this.#release(block);
  }

  #release(block: Block): void {
    block.end = 0;
    const isFull = block.bytes.length === this.#sizes.blockBytesMax;
    if (isFull && this.#free.length * block.bytes.length <= this.#sizes.slackBytes) {
      this.#free.push(block);
    } else this.#bytes -= block.bytes.length;
  }

  /**
   * If too much memory is wasted, moves a few leaves out of sparse blocks, in proportion to the
   * `size` just allocated. Any leaf may move, so do not call this while one is half updated.
   */
  defragment(size: number): void {
    if (this.#isMoving || this.first === null) return;
    if (this.#bytes - this.#live <= this.#live / 2 + this.#sizes.slackBytes) return;
    this.#isMoving = true;
    for (let left = size * MOVED_PER_BYTE; left > 0; left -= VISIT_COST_BYTES) {
      const owner: Relocatable = this.#next ?? this.first;
      this.#next = owner.next;
      const { block } = owner;
      const isSparse = block.live > 0 && block.live < block.bytes.length * SPARSE_FRACTION;
      if (!isSparse || block === this.#current) continue;
      left -= owner.size;
      owner.move();
    }
    this.#isMoving = false;
  }
}
