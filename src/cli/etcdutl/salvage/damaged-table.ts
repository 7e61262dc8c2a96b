/**
 * Reads a LevelDB table that has failed its checksums. A damaged block is decoded all the same,
 * because each record in it has a checksum of its own.
 */

import { crc32c } from '../../../base/crc32c.ts';
import { BlockIndex, Decoder, TRAILER_BYTES } from '../../../storage/leveldb-format/blocks.ts';
import { maskedSum } from '../../../storage/leveldb-format/encoding.ts';
import { storedSum, undoBitFlip } from '../../../storage/leveldb-format/remains.ts';
import { FOOTER_BYTES, parseFooter } from '../../../storage/leveldb-format/tables.ts';
import { isIntact, Keys, latin1 } from '../../../storage/record.ts';

/** An inclusive range of latin1 keys. */
export interface Span {
  readonly first: string;
  readonly last: string;
}

export const EVERYTHING: Span = { first: '', last: '\xff' };

export function covers({ first, last }: Span, key: string): boolean {
  return first <= key && key <= last;
}

export function overlap(a: Span, b: Span): Span | null {
  const { first } = a.first > b.first ? a : b;
  const { last } = a.last < b.last ? a : b;
  return first <= last ? { first, last } : null;
}

/** One write of a LevelDB key. */
export interface Version {
  readonly key: string;
  readonly sequence: number;
  /** The value that was written, or `null` for a deletion. */
  readonly value: Buffer | null;
}

interface TableRemains {
  readonly versions: readonly Version[];
  /** The key ranges in which versions may be missing or wrong. */
  readonly damaged: readonly Span[];
}

interface Block {
  readonly versions: readonly Version[];
  readonly isIntact: boolean;
}

export function readDamagedTable(file: Buffer): TableRemains {
  const versions: Version[] = [];
  const damaged: Span[] = [];
  let first = EVERYTHING.first;
  let suspect: Block[] = [];
  const endDamage = (last: string): void => {
    const span = { first, last };
    if (suspect.length > 0) damaged.push(span);
    // The table is sorted, so a damaged block's keys must lie between its intact neighbours. Drop
    // any other key: it is garbled, and could shadow an intact record.
    for (const one of suspect.flatMap((block) => block.versions)) {
      if (covers(span, one.key)) versions.push(one);
    }
    suspect = [];
  };
  for (const block of indexedBlocks(file) ?? leadingBlocks(file)) {
    if (!block.isIntact) suspect.push(block);
    for (const version of block.isIntact ? block.versions : []) {
      if (suspect.length > 0) endDamage(version.key);
      versions.push(version);
      first = version.key;
    }
  }
  endDamage(EVERYTHING.last);
  return { versions, damaged };
}

/** Returns the blocks that the table's index lists, or `null` if the footer or index is damaged. */
function indexedBlocks(file: Buffer): readonly Block[] | null {
  let index: BlockIndex;
  try {
    const end = file.length - FOOTER_BYTES;
    index = new BlockIndex(file.subarray(parseFooter(file.subarray(end), end).middle, end));
  } catch {
    return null;
  }
  return Array.from({ length: index.length }, (_, at) => {
    const { start, end } = index.handle(at);
    return decodeBlock(file.subarray(start, end));
  });
}

/**
 * Yields a table's leading intact blocks without using its index, by searching for the checksum
 * that ends each block. The rest of the file counts as damaged.
 */
function* leadingBlocks(file: Buffer): Generator<Block> {
  for (let start = 0, end = blockEnd(file, 0); end !== null; end = blockEnd(file, start)) {
    const block = decodeBlock(file.subarray(start, end));
    // Stop at the filter and index blocks too, which have valid checksums but hold no data.
    if (!block.isIntact || !block.versions.every(isData)) break;
    yield block;
    start = end;
  }
  yield { versions: [], isIntact: false };
}

function blockEnd(file: Buffer, start: number): number | null {
  let sum = 0;
  let summed = start;
  for (let type = start; type + TRAILER_BYTES <= file.length; type++) {
    if ((file[type] as number) > 1) continue;
    sum = crc32c(file, sum, summed, type + 1);
    summed = type + 1;
    if (storedSum(file, summed) === sum) return type + TRAILER_BYTES;
  }
  return null;
}

function isData({ key, value }: Version): boolean {
  return value === null || key === Keys.BATCH || isIntact(crc32c(latin1(key)), value);
}

function decodeBlock(stored: Buffer): Block {
  const bytes = Buffer.from(stored);
  const sumAt = bytes.length - TRAILER_BYTES + 1;
  let isIntact = bytes.readUInt32LE(sumAt) === maskedSum(bytes, 0, sumAt);
  if (!isIntact) undoBitFlip(bytes, sumAt);
  bytes.writeUInt32LE(maskedSum(bytes, 0, sumAt), sumAt);
  const decoder = new Decoder(null);
  try {
    decoder.read({ bytes, isInside: true });
  } catch {
    isIntact = false;
  }
  const { entries } = decoder;
  const versions = Array.from({ length: entries.length }, (_, at) => ({
    key: entries.keyAt(at).toString('latin1'),
    sequence: entries.sequenceAt(at),
    value:
      entries.isDeletedAt(at) && entries.valueAt(at).length === 0
        ? null
        : Buffer.from(entries.valueAt(at)),
  }));
  return { versions, isIntact };
}
