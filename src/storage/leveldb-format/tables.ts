/**
 * Reads one of LevelDB's table files. A table consists of blocks of sorted entries and an index of
 * those blocks (LevelDB's doc/table_format.md).
 */

import { type FileHandle, open } from 'node:fs/promises';
import { join } from 'node:path';
import { reusing } from '../../base/copy-pool.ts';
import { readError } from '../errors.ts';
import { type Block, BlockIndex, TRAILER_BYTES, verifyBlock } from './blocks.ts';
import { damaged, Varints } from './encoding.ts';
import type { EntryRange } from './entries.ts';

export interface TableFile {
  readonly number: string;
  readonly bytes: number;
  /** The first two bytes of the first and the last key, which name their buckets, if known. */
  readonly span?: readonly string[] | undefined;
}

export function tableName({ number }: TableFile): string {
  return `${number.padStart(6, '0')}.ldb`;
}

/** Checks every block of a table against its checksum, which LevelDB's binding never does. */
export async function verifyTable(
  directory: string,
  file: TableFile,
  pace?: (bytes: number) => Promise<void>,
): Promise<void> {
  const table = await Table.open(directory, file);
  try {
    await table.verify();
  } catch (error) {
    throw readError(table.path, error);
  } finally {
    await table.close();
  }
  await pace?.(file.bytes);
}

export const FOOTER_BYTES = 48;
export const MAGIC = Buffer.from('57fb808b247547db', 'hex');
const READ_BYTES = 256 * 1024;

/** Returns the offsets of the metaindex (`start`) and index (`middle`). The footer is at `end`. */
export function parseFooter(footer: Buffer, end: number): { start: number; middle: number } {
  const numbers = new Varints(footer, 0);
  const start = numbers.next();
  const middle = start + numbers.next() + TRAILER_BYTES;
  // The footer has no checksum, so check that the two index blocks lie right before it.
  const fits = numbers.next() === middle && middle + numbers.next() + TRAILER_BYTES === end;
  if (!fits || !footer.subarray(-MAGIC.length).equals(MAGIC)) throw damaged('invalid footer');
  return { start, middle };
}

export class Table {
  readonly path: string;
  readonly #handle: FileHandle;
  readonly #blocks: BlockIndex;
  readonly #filterIndex: Buffer;

  private constructor(path: string, handle: FileHandle, filters: Buffer, index: Buffer) {
    this.path = path;
    this.#handle = handle;
    this.#filterIndex = filters;
    this.#blocks = new BlockIndex(index);
  }

  static async open(directory: string, file: TableFile): Promise<Table> {
    const path = join(directory, tableName(file));
    let handle: FileHandle | undefined;
    try {
      handle = await open(path);
      const end = file.bytes - FOOTER_BYTES;
      const { start, middle } = parseFooter(await read(handle, end, FOOTER_BYTES), end);
      const both = await read(handle, start, end - start);
      return new Table(
        path,
        handle,
        both.subarray(0, middle - start),
        both.subarray(middle - start),
      );
    } catch (error) {
      await handle?.close();
      throw readError(path, error);
    }
  }

  async verify(): Promise<void> {
    let window = Buffer.allocUnsafeSlow(READ_BYTES);
    let from = 0;
    let to = 0;
    for (const index of [this.#blocks, new BlockIndex(this.#filterIndex)]) {
      for (let at = 0; at < index.length; at++) {
        const { start, end } = index.handle(at);
        if (end > to) {
          if (end - start > window.length) window = Buffer.allocUnsafeSlow(end - start);
          from = start;
          to = start + (await readAtLeast(this.#handle, window, start, end - start));
        }
        verifyBlock(window, start - from, end - from - TRAILER_BYTES);
      }
    }
  }

  endsBefore(range: EntryRange): boolean {
    return this.#blocks.isBelow(this.#blocks.length - 1, range.from);
  }

  /**
   * Yields the blocks that may have keys in `range`, in batches of one file read. A batch is valid
   * until the next is requested. `buffers` lets the tables of a run share their memory.
   */
  async *blocksFrom(
    range: EntryRange,
    buffers: () => Allocate = alternating(),
  ): AsyncGenerator<readonly Block[]> {
    const first = this.#blocks.countBelow(range.from);
    const last = this.#blocks.countBelow(range.to);
    // Include one more block, so that the decoder sees a key beyond the range and stops.
    const end = Math.min(last + 2, this.#blocks.length);
    let ahead = this.#read(first, end, buffers());
    for (let at = first; at < end;) {
      const blocks = await ahead;
      const from = at;
      at += blocks.length;
      ahead = this.#read(at, end, buffers());
      // Avoids an unhandled rejection if the read fails before it is awaited.
      ahead.catch(() => {});
      yield blocks.map((bytes, i) => ({ bytes, isInside: from + i > first && from + i < last }));
    }
  }

  async #read(from: number, to: number, allocate: Allocate): Promise<readonly Buffer[]> {
    if (from >= to) return [];
    const offset = this.#blocks.handle(from).start;
    const places = [];
    let length = 0;
    for (let at = from; at < to && length < READ_BYTES; at++) {
      const handle = this.#blocks.handle(at);
      places.push(handle);
      length = handle.end - offset;
    }
    const window = allocate(length);
    await readAtLeast(this.#handle, window, offset, length);
    return places.map(({ start, end }) => window.subarray(start - offset, end - offset));
  }

  close(): Promise<void> {
    return this.#handle.close();
  }
}

type Allocate = (length: number) => Buffer;

/** Hands out two reused buffers in turn, so that one is read into while the other is decoded. */
export function alternating(): () => Allocate {
  const both = [reusing(), reusing()] as const;
  let turn = 0;
  return () => both[turn++ % 2] as Allocate;
}

async function read(handle: FileHandle, offset: number, length: number): Promise<Buffer> {
  const bytes = Buffer.allocUnsafeSlow(length);
  await readAtLeast(handle, bytes, offset, length);
  return bytes;
}

/** Reads at least `length` bytes at `offset` into `target`. Returns the number of bytes read. */
export async function readAtLeast(
  handle: FileHandle,
  target: Buffer,
  offset: number,
  length: number,
): Promise<number> {
  let filled = 0;
  while (filled < length) {
    const { bytesRead } = await handle.read(
      target,
      filled,
      target.length - filled,
      offset + filled,
    );
    if (bytesRead === 0) throw damaged('the file is truncated');
    filled += bytesRead;
  }
  return filled;
}
