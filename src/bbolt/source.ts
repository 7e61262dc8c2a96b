/**
 * Reads a bbolt file in large blocks, through an LRU cache. One block would do for a new database,
 * whose pages are mostly in reading order, but years of compactions scatter the pages.
 */

import { limits } from '../base/limits.ts';
import type { DiskFile } from '../base/ports.ts';
import { BboltReader, type BboltSource } from './reader.ts';

/** Opens a bbolt file. Throws `BboltError` for another format, and `Error` if it is truncated. */
export async function openBboltFile(file: Pick<DiskFile, 'size' | 'read'>): Promise<BboltReader> {
  const reader = await BboltReader.open(inBlocks(file));
  const size = await file.size();
  const expected = reader.meta.pages * reader.meta.pageBytes;
  if (size < expected) throw new Error(`it ends after ${size} of ${expected} bytes`);
  return reader;
}

function inBlocks(file: Pick<DiskFile, 'read'>): BboltSource {
  const { snapshotBlockBytes: blockBytes, snapshotBlocksCached } = limits;
  /** Blocks by number, least recently used first. */
  const kept = new Map<number, Uint8Array>();
  return {
    async read(offset, length) {
      const number = Math.floor(offset / blockBytes);
      const start = offset - number * blockBytes;
      // Reads that cross a block boundary bypass the cache.
      if (start + length > blockBytes) return file.read(offset, length);
      const block = kept.get(number) ?? (await file.read(number * blockBytes, blockBytes));
      kept.delete(number);
      kept.set(number, block);
      const [oldest] = kept.keys();
      if (kept.size > snapshotBlocksCached && oldest !== undefined) kept.delete(oldest);
      return block.subarray(start, start + length);
    },
  };
}
