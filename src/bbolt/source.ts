/**
 * A file as a bbolt reader wants it: in blocks, of which the last ones are kept. Pages of a new
 * database mostly lie in the order in which they are read; those of one that has been compacted for
 * years lie anywhere.
 */

import { limits } from '../base/limits.ts';
import type { DiskFile } from '../base/ports.ts';
import { BboltReader, type BboltSource } from './reader.ts';

/** Throws `BboltError` when it is no bbolt file, and when it ends too early. */
export async function openBboltFile(file: Pick<DiskFile, 'size' | 'read'>): Promise<BboltReader> {
  const reader = await BboltReader.open(inBlocks(file));
  const size = await file.size();
  const expected = reader.meta.pages * reader.meta.pageBytes;
  if (size < expected) throw new Error(`it ends after ${size} of ${expected} bytes`);
  return reader;
}

function inBlocks(file: Pick<DiskFile, 'read'>): BboltSource {
  const { stateBlockBytes: blockBytes, stateBlocksKept } = limits;
  /** By number; what was used last comes last. */
  const kept = new Map<number, Uint8Array>();
  return {
    async read(offset, length) {
      const number = Math.floor(offset / blockBytes);
      const start = offset - number * blockBytes;
      // Values that are long, or cross a border.
      if (start + length > blockBytes) return file.read(offset, length);
      const block = kept.get(number) ?? (await file.read(number * blockBytes, blockBytes));
      kept.delete(number);
      kept.set(number, block);
      const [oldest] = kept.keys();
      if (kept.size > stateBlocksKept && oldest !== undefined) kept.delete(oldest);
      return block.subarray(start, start + length);
    },
  };
}
