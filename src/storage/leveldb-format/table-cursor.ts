/** Finds keys in one table, and is fastest if they ascend. It keeps no file open. */

import { closeSync, openSync } from 'node:fs';
import { join } from 'node:path';
import { ReadWindow } from '../../base/read-window.ts';
import { readFully } from '../../platform/disk.ts';
import { BlockCursor, BlockIndex } from './blocks.ts';
import { damaged } from './encoding.ts';
import { FOOTER_BYTES, parseFooter, type TableFile, tableName } from './tables.ts';

const READ_AHEAD_BYTES_MAX = 64 * 1024;

export class TableCursor {
  /** After a successful `seek`, this is at the entry that was found. */
  readonly entry: BlockCursor = new BlockCursor();
  readonly #path: string;
  readonly #window = new ReadWindow((at, into) => this.#readFile(at, into), READ_AHEAD_BYTES_MAX);
  readonly #index: BlockIndex;
  /** The number of the block that `entry` is in, or -1. */
  #block = -1;
  /** Invariant: all entries before `entry` have keys below this one. */
  #sought = '';

  constructor(directory: string, table: TableFile) {
    this.#path = join(directory, tableName(table));
    const end = table.bytes - FOOTER_BYTES;
    const { middle } = parseFooter(this.#read(end, table.bytes), end);
    this.#index = new BlockIndex(this.#read(middle, end));
  }

  /** The memory that this cursor holds, or will hold once it reads ahead. */
  get memoryBytes(): number {
    const window = Math.max(this.#window.memoryBytes, READ_AHEAD_BYTES_MAX);
    return window + this.#index.memoryBytes + this.entry.memoryBytes;
  }

  /** Moves to the newest entry of a latin1 key. Returns false if there is none, or a deletion. */
  seek(key: string): boolean {
    const isForward = this.#block >= 0 && key >= this.#sought;
    this.#sought = key;
    let order = isForward ? this.#skipBelow(key) : -1;
    if (order < 0) {
      const block = this.#index.countBelow(Buffer.from(key, 'latin1'));
      // The index may name this block for a key beyond its last one.
      if (isForward && block === this.#block) return false;
      this.#enter(block);
      if (this.#block >= 0) order = this.#skipBelow(key);
    }
    return order === 0 && !this.entry.isDeletion;
  }

  /** Compares the entry that it stops at with `key`. That is negative at the end of the block. */
  #skipBelow(key: string): number {
    const { entry } = this;
    let order = entry.compareKey(key);
    while (order < 0 && entry.next()) order = entry.compareKey(key);
    return order;
  }

  #enter(block: number): void {
    this.#block = -1;
    if (block === this.#index.length) return;
    const { start, end } = this.#index.handle(block);
    this.entry.enter(this.#read(start, end));
    if (this.entry.next()) this.#block = block;
  }

  #read(start: number, end: number): Buffer {
    const bytes = this.#window.bytes(start, end - start);
    if (bytes.length < end - start) throw damaged('the file is truncated');
    return bytes;
  }

  #readFile(offset: number, target: Uint8Array): number {
    const fd = openSync(this.#path, 'r');
    try {
      return readFully(fd, offset, target);
    } finally {
      closeSync(fd);
    }
  }
}
