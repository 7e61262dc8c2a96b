/**
 * Reads LevelDB's log format (doc/log_format.md), which its `.log` files and its MANIFEST use.
 * LevelDB skips a damaged record and continues with the next. This reader stops there.
 */

import { yieldToLoop } from '../../platform/clock.ts';
import { maskedSum, Varints } from './encoding.ts';
import { Entries, type EntryRange } from './entries.ts';
import { memoryOf } from './memory.ts';

export const LOG_BLOCK_BYTES: number = 32 * 1024;
/** Size of a fragment's header: checksum, length and type. */
export const LOG_HEADER_BYTES = 7;
const FULL = 1;
const FIRST = 2;
const LAST = 4;
/** Size of a batch's header: sequence number and entry count. */
const BATCH_HEADER_BYTES = 12;
const ENTRIES_PER_TURN = 4096;

export interface LogRecord {
  readonly bytes: Buffer;
  /** File offset just past the record. */
  readonly end: number;
}

interface ParsedLog {
  /** The records before the first one that is damaged or incomplete. */
  readonly records: readonly LogRecord[];
  /** Whether a valid record follows an invalid one, which means damage and not a torn write. */
  readonly hasHole: boolean;
}

/**
 * Parses a log from offset `from`, which must be 0 or the end of a record. It joins fragments in
 * place, and so modifies `file`.
 */
export function parseLog(file: Buffer, from = 0): ParsedLog {
  const records: LogRecord[] = [];
  let isBroken = false;
  let start: number | null = null;
  let joined = 0;
  for (let block = 0; block < file.length; block += LOG_BLOCK_BYTES) {
    const blockEnd = Math.min(file.length, block + LOG_BLOCK_BYTES);
    for (let at = Math.max(block, from), end = 0; at + LOG_HEADER_BYTES <= blockEnd; at = end) {
      const body = at + LOG_HEADER_BYTES;
      const type = file[body - 1];
      end = body + file.readUInt16LE(at + 4);
      if (end > blockEnd || file.readUInt32LE(at) !== maskedSum(file, body - 1, end)) {
        isBroken = true;
        // A zeroed header has no usable length, so the next known header is in the next block.
        if (type === 0) break;
        continue;
      }
      if (type === FULL || type === FIRST) {
        if (isBroken || start !== null) return { records, hasHole: true };
        start = body;
        joined = end;
      } else if (start === null) isBroken = true;
      else joined += file.copy(file, joined, body, end);
      if (isBroken || start === null || (type !== FULL && type !== LAST)) continue;
      records.push({ bytes: file.subarray(start, joined), end });
      start = null;
    }
  }
  return { records, hasHole: false };
}

/** The sequence numbers of a batch's entries: `first` inclusive to `next` exclusive. */
export function sequencesOf(batch: Buffer): { readonly first: number; readonly next: number } {
  const first = Number(batch.readBigUInt64LE(0));
  return { first, next: first + batch.readUInt32LE(8) };
}

/** Yields the newest version in `batches` of each key in `range`, in key order. */
export async function* loggedEntries(
  batches: readonly Buffer[],
  range: EntryRange,
): AsyncGenerator<Entries> {
  const from = range.from.toString('latin1');
  const to = range.to.toString('latin1');
  const newest = new Map<string, { readonly value: Buffer; readonly version: number }>();
  for (const batch of batches) {
    const reader = new Varints(batch, BATCH_HEADER_BYTES);
    for (let sequence = sequencesOf(batch).first; reader.at < batch.length; sequence++) {
      const isPut = reader.next() === 1;
      const key = reader.slice().toString('latin1');
      const value = isPut ? reader.slice() : PADDING.subarray(0, 0);
      if (key >= from && key < to)
        newest.set(key, { value, version: isPut ? sequence : -1 - sequence });
      if (sequence % ENTRIES_PER_TURN === 0) await yieldToLoop();
    }
  }
  let entries = new Entries();
  for (const [key, { value, version }] of [...newest].sort((a, b) => (a[0] < b[0] ? -1 : 1))) {
    const both = memoryOf(Buffer.concat([Buffer.from(key, 'latin1'), value, PADDING]));
    entries.add(
      both,
      range.prefixBytes,
      key.length,
      both,
      key.length,
      key.length + value.length,
      version,
    );
    if (!entries.isFull) continue;
    yield entries;
    entries = new Entries();
    await yieldToLoop();
  }
  if (entries.length > 0) yield entries;
}

/** Spare bytes after a value, since `Entries` copies four at a time and may read past its end. */
const PADDING = Buffer.alloc(4);
