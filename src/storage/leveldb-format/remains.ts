/**
 * Reads what is left of damaged LevelDB tables. A put is returned if its block or its record passes
 * a checksum. The caller must check the result against the digests, because a newer version of the
 * key may be lost.
 */

import { crc32c } from '../../base/crc32c.ts';
import { isCorrupt, readError } from '../errors.ts';
import { isIntact } from '../record.ts';
import { Decoder, TRAILER_BYTES } from './blocks.ts';
import { maskedSum, Varints } from './encoding.ts';
import type { Entries, EntryRange } from './entries.ts';
import type { Run } from './merge.ts';
import { Table } from './tables.ts';

/** Snappy's maximum expansion: a 3-byte copy element produces at most 64 bytes. */
const EXPANSION_MAX = 22;

/** Yields each key's newest readable version in a run. `range.prefixBytes` must be 0. */
export async function* remainsOf(
  directory: string,
  run: Run,
  range: EntryRange,
): AsyncGenerator<Entries> {
  const decoder = new Decoder(range);
  for (const file of run) {
    let table: Table | undefined;
    try {
      table = await Table.open(directory, file);
      for await (const blocks of table.blocksFrom(range)) {
        for (const block of blocks) {
          const end = block.bytes.length - TRAILER_BYTES + 1;
          if (block.bytes.readUInt32LE(end) === maskedSum(block.bytes, 0, end)) decoder.read(block);
          else rescue(block.bytes, range, decoder.entries);
          if (decoder.entries.isFull) yield decoder.take();
        }
      }
    } catch (error) {
      const known = readError(table?.path ?? directory, error);
      if (!isCorrupt(known)) throw known;
    } finally {
      await table?.close();
    }
    if (decoder.isPastRange) break;
  }
  if (decoder.entries.length > 0) yield decoder.take();
}

/**
 * Salvages entries from a block that fails its checksum. Deletions are accepted without a check,
 * because a wrong deletion can only hide a row.
 */
function rescue(block: Buffer, range: EntryRange, target: Entries): void {
  const end = block.length - TRAILER_BYTES + 1;
  undoBitFlip(block, end);
  block.writeUInt32LE(maskedSum(block, 0, end), end);
  const decoder = new Decoder(range);
  try {
    if (block[end - 1] !== 0 && new Varints(block, 0).next() > EXPANSION_MAX * end) return;
    decoder.read({ bytes: block, isInside: false });
  } catch {
    // Any error here comes from the corruption. The entries decoded so far may be intact.
  }
  const { entries } = decoder;
  for (let at = 0; at < entries.length; at++) {
    if (entries.isDeletedAt(at) || isIntact(crc32c(entries.keyAt(at)), entries.valueAt(at))) {
      target.append(entries, at, at + 1);
    }
  }
}

/** Reads and unmasks a CRC-32C, which LevelDB stores rotated and with a constant added. */
export function storedSum(bytes: Buffer, at: number): number {
  const rotated = (bytes.readUInt32LE(at) - 0xa282_ead8) >>> 0;
  return ((rotated >>> 17) | (rotated << 15)) >>> 0;
}

/**
 * Corrects a single flipped bit, located by the unique way in which it changes the CRC. The block
 * still counts as damaged: only its records' checksums and digests can confirm the correction.
 */
export function undoBitFlip(block: Buffer, sumAt: number): void {
  const difference = (storedSum(block, sumAt) ^ crc32c(block, 0, 0, sumAt)) >>> 0;
  for (let bit = 8 * sumAt - 1, change = POLYNOMIAL; bit >= 0; bit--) {
    if (change === difference) {
      block.writeUInt8(block.readUInt8(bit >>> 3) ^ (1 << (bit & 7)), bit >>> 3);
      return;
    }
    change = ((change >>> 1) ^ (change & 1 ? POLYNOMIAL : 0)) >>> 0;
  }
}

/** The CRC-32C polynomial, bit-reversed. */
const POLYNOMIAL = 0x82f6_3b78;
