/**
 * Encodes and parses the row keys of bucket `key`, which are etcd's revision keys: the main
 * revision, `_`, the sub revision, and a final `t` for a deletion. Each revision is 8 bytes,
 * big-endian.
 */

import { assert } from '../base/assert.ts';
import { buckets, rowKey } from '../base/buckets.ts';
import { readU64BE, u64At, u64Key } from '../base/bytes.ts';
import type { PackedRows } from '../base/packed-rows.ts';
import type { Revision, RowKey } from '../base/types.ts';

const LETTER = buckets.key.letter.charCodeAt(0);
const SEPARATOR = 0x5f;
const TOMBSTONE = 0x74;
const LENGTH = 18;
const NAMED_BY_REVISION = 'a row of bucket key is named by a revision';

/** Position of a change: which request (main), and which change inside the request (sub). */
interface RecordKey {
  readonly main: Revision;
  readonly sub: number;
  readonly tombstone: boolean;
}

/** Builds the key with one `fromCharCode` call, so that the string is flat and cheap to hash. */
export function recordRowKey(main: Revision, sub: number): RowKey {
  const high = Math.floor(main / 0x1_0000_0000);
  const low = main >>> 0;
  return String.fromCharCode(
    LETTER,
    high >>> 24,
    (high >>> 16) & 0xff,
    (high >>> 8) & 0xff,
    high & 0xff,
    low >>> 24,
    (low >>> 16) & 0xff,
    (low >>> 8) & 0xff,
    low & 0xff,
    SEPARATOR,
    0,
    0,
    0,
    0,
    sub >>> 24,
    (sub >>> 16) & 0xff,
    (sub >>> 8) & 0xff,
    sub & 0xff,
  ) as RowKey;
}

export function tombstoneRowKey(main: Revision, sub: number): RowKey {
  const high = Math.floor(main / 0x1_0000_0000);
  const low = main >>> 0;
  return String.fromCharCode(
    LETTER,
    high >>> 24,
    (high >>> 16) & 0xff,
    (high >>> 8) & 0xff,
    high & 0xff,
    low >>> 24,
    (low >>> 16) & 0xff,
    (low >>> 8) & 0xff,
    low & 0xff,
    SEPARATOR,
    0,
    0,
    0,
    0,
    sub >>> 24,
    (sub >>> 16) & 0xff,
    (sub >>> 8) & 0xff,
    sub & 0xff,
    TOMBSTONE,
  ) as RowKey;
}

export function parseRecordKey(key: RowKey): RecordKey {
  const length = key.length;
  assert(
    (length === LENGTH || (length === LENGTH + 1 && key.charCodeAt(LENGTH) === TOMBSTONE)) &&
      key.charCodeAt(9) === SEPARATOR,
    NAMED_BY_REVISION,
  );
  return {
    main: readU64BE(key, 1),
    sub: readU64BE(key, 10),
    tombstone: length === LENGTH + 1,
  };
}

/** Checks the keys of rows from a file, as `parseRecordKey` does. They lack the bucket's letter. */
export function checkRecordKeys({ bytes, bounds, length: rows }: PackedRows): void {
  for (let at = 0; at < rows; at++) {
    const start = bounds[2 * at] as number;
    const length = (bounds[2 * at + 1] as number) - start + 1;
    const isTombstone = length === LENGTH + 1 && bytes[start + LENGTH - 1] === TOMBSTONE;
    assert((length === LENGTH || isTombstone) && bytes[start + 8] === SEPARATOR, NAMED_BY_REVISION);
  }
}

// This and the next two functions parse one field of a packed row's key in place.

export function mainRevisionAt({ bytes, bounds }: PackedRows, at: number): Revision {
  return u64At(bytes, bounds[2 * at] as number);
}

export function subRevisionAt({ bytes, bounds }: PackedRows, at: number): number {
  return u64At(bytes, (bounds[2 * at] as number) + 9);
}

export function isTombstoneAt({ bounds }: PackedRows, at: number): boolean {
  return (bounds[2 * at + 1] as number) - (bounds[2 * at] as number) === LENGTH;
}

export function firstRowOf(main: Revision): RowKey {
  return rowKey(buckets.key, u64Key(main));
}

/** Encodes a compact revision for bucket `meta`: a revision key with sub revision 0. */
export function encodeCompactRevision(main: Revision): Uint8Array {
  return Buffer.from(recordRowKey(main, 0).slice(1), 'latin1');
}

export function decodeCompactRevision(bytes: Uint8Array | null): Revision | null {
  if (bytes === null) return null;
  assert(bytes.length === LENGTH - 1, 'a compaction mark is a revision key');
  return readU64BE(Buffer.from(bytes).toString('latin1'), 0);
}
