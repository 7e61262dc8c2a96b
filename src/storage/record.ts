/**
 * How format 3 stores a row in LevelDB. A record is a payload, a byte for its kind, and a CRC-32C
 * of the LevelDB key, the payload and the kind. The payload is the value itself, or a pointer with
 * the value's checksum and place in a value file. An outline (`outlineOf`) may precede the pointer.
 */

import { buckets } from '../base/buckets.ts';
import { copyBytes, writeLatin1 } from '../base/bytes.ts';
import { crc32c } from '../base/crc32c.ts';
import { limits } from '../base/limits.ts';
import { EMPTY_BYTES } from '../base/types.ts';
import { decodeKeyState, encodeKeyValue } from '../codec/key-value.ts';
import { DecodeError } from '../codec/wire.ts';
import { corrupt } from './errors.ts';

/** The LevelDB key or key prefix of each kind of record, in ascending order. */
export const Keys = {
  START: '\x00',
  ROW: '\x01',
  DIGEST: '\x02',
  HEAD: '\x03',
  BATCH: '\x04',
  /** Key prefix of the digests' sums of value checksums. Releases up to 0.4.0 ignore these keys. */
  CONTENT: '\x04c',
  END: '\x05',
} as const;

export const INLINE = 0;
export const POINTER = 1;
const CHECKSUM_BYTES = 4;
export const TRAILER_BYTES: number = 1 + CHECKSUM_BYTES;
export const POINTER_BYTES = 16;

export interface Pointer {
  readonly file: number;
  readonly offset: number;
  readonly length: number;
  readonly checksum: number;
}

export function latin1(text: string): Buffer {
  return Buffer.from(text, 'latin1');
}

export function storedKey(rowKey: string): Buffer {
  const key = Buffer.allocUnsafe(1 + rowKey.length);
  writeLatin1(key, writeLatin1(key, 0, Keys.ROW), rowKey);
  return key;
}

/** Whether a row is a chunk of the index checkpoint, which can be rebuilt if it is damaged. */
export function isDisposable(rowKey: string): boolean {
  return rowKey.startsWith('!copy\0');
}

/** Appends the kind and the checksum to a payload. `keySum` is the CRC-32C of the LevelDB key. */
export function encodeRecord(keySum: number, payload: Uint8Array, kind: number = INLINE): Buffer {
  const record = Buffer.allocUnsafe(payload.length + TRAILER_BYTES);
  copyBytes(record, 0, payload, 0, payload.length);
  sealRecord(keySum, record, 0, payload.length, kind);
  return record;
}

/** Writes the trailer after a payload, and returns the end of the record. */
export function sealRecord(
  keySum: number,
  bytes: Buffer,
  start: number,
  payloadEnd: number,
  kind: number,
): number {
  bytes[payloadEnd] = kind;
  return bytes.writeUInt32LE(crc32c(bytes, keySum, start, payloadEnd + 1), payloadEnd + 1);
}

/** Returns a record's checksum. If the record is damaged, throws an error that names `path`. */
export function verifyRecord(
  path: string,
  keySum: number,
  bytes: Buffer,
  start = 0,
  end: number = bytes.length,
): number {
  if (end - start >= TRAILER_BYTES) {
    const checksum = checksumOf(bytes, end);
    if (checksum === crc32c(bytes, keySum, start, end - CHECKSUM_BYTES)) return checksum;
  }
  throw corrupt(path, 'a record does not match its checksum');
}

export function isIntact(keySum: number, record: Buffer): boolean {
  const end = record.length - CHECKSUM_BYTES;
  return record.length >= TRAILER_BYTES && checksumOf(record) === crc32c(record, keySum, 0, end);
}

export function checksumOf(bytes: Buffer, end: number = bytes.length): number {
  return bytes.readUInt32LE(end - CHECKSUM_BYTES);
}

/**
 * Returns a checksum of a record's key and value that is equal on all members. It does not cover
 * where a large value is stored, which differs between members.
 */
export function contentOf(keySum: number, bytes: Buffer, end: number = bytes.length): number {
  const kindAt = end - TRAILER_BYTES;
  return bytes[kindAt] === POINTER
    ? keySum ^ bytes.readInt32LE(kindAt - CHECKSUM_BYTES)
    : bytes.readInt32LE(kindAt + 1);
}

export function payloadOf(record: Buffer): Buffer {
  return record.subarray(0, record.length - TRAILER_BYTES);
}

export function encodePointer({ file, offset, length, checksum }: Pointer): Buffer {
  const bytes = Buffer.allocUnsafe(POINTER_BYTES);
  bytes.writeUInt32LE(file, 0);
  bytes.writeUInt32LE(offset, 4);
  bytes.writeUInt32LE(length, 8);
  bytes.writeUInt32LE(checksum, 12);
  return bytes;
}

/**
 * Returns the outline of a large row in bucket `key`: its `KeyValue` without the value. With
 * outlines, index builds and resumed compactions skip the value files, and so succeed even if a
 * value is damaged. The result is empty for other buckets and for long keys.
 */
export function outlineOf(rowKey: string, value: Uint8Array): Uint8Array {
  if (rowKey[0] !== buckets.key.letter) return EMPTY_BYTES;
  try {
    const pair = decodeKeyState(value);
    if (pair.key.length >= limits.largeValueBytesMin) return EMPTY_BYTES;
    return encodeKeyValue({ ...pair, value: EMPTY_BYTES });
  } catch (error) {
    if (error instanceof DecodeError) return EMPTY_BYTES;
    throw error;
  }
}

export function pointerOf(bytes: Buffer, end: number = bytes.length): Pointer | null {
  if (bytes[end - TRAILER_BYTES] !== POINTER) return null;
  const at = end - TRAILER_BYTES - POINTER_BYTES;
  return {
    file: bytes.readUInt32LE(at),
    offset: bytes.readUInt32LE(at + 4),
    length: bytes.readUInt32LE(at + 8),
    checksum: bytes.readUInt32LE(at + 12),
  };
}
