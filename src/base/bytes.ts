/**
 * Byte-level helpers: big-endian 64-bit integers, and the CRC-32C used by the WAL, snapshot files
 * and HashKV. Counters are handled as two 32-bit halves to avoid `bigint`.
 */

import { FOLDED_BYTES_MIN, foldForCrc } from './crc-folding.ts';

const TWO_32 = 0x1_0000_0000;

/** Writes a safe non-negative integer as 8 big-endian bytes. */
export function writeU64BE(target: Uint8Array, offset: number, value: number): void {
  const high = Math.floor(value / TWO_32);
  const low = value >>> 0;
  target[offset] = high >>> 24;
  target[offset + 1] = (high >>> 16) & 0xff;
  target[offset + 2] = (high >>> 8) & 0xff;
  target[offset + 3] = high & 0xff;
  target[offset + 4] = low >>> 24;
  target[offset + 5] = (low >>> 16) & 0xff;
  target[offset + 6] = (low >>> 8) & 0xff;
  target[offset + 7] = low & 0xff;
}

/** Writes the low 32 bits of `value` like `Buffer.writeUInt32LE`, without validating them. */
export function writeU32LE(target: Uint8Array, offset: number, value: number): void {
  target[offset] = value;
  target[offset + 1] = value >>> 8;
  target[offset + 2] = value >>> 16;
  target[offset + 3] = value >>> 24;
}

/** Reads 8 big-endian bytes as a number; exact below 2^53. */
export function u64At(bytes: Uint8Array, at: number): number {
  const high = readU32(bytes, at);
  const low = readU32(bytes, at + 4);
  return high * TWO_32 + low;
}

function readU32(bytes: Uint8Array, at: number): number {
  return (
    (((bytes[at] as number) << 24) |
      ((bytes[at + 1] as number) << 16) |
      ((bytes[at + 2] as number) << 8) |
      (bytes[at + 3] as number)) >>>
    0
  );
}

/** Reads 8 big-endian bytes of a latin1 string as a number; exact below 2^53. */
export function readU64BE(text: string, offset: number): number {
  let high = 0;
  let low = 0;
  for (let i = 0; i < 4; i++) high = high * 256 + text.charCodeAt(offset + i);
  for (let i = 4; i < 8; i++) low = low * 256 + text.charCodeAt(offset + i);
  return high * TWO_32 + low;
}

/** A safe non-negative integer as 8 latin1 characters that sort like the number. */
export function u64Key(value: number): string {
  const high = Math.floor(value / TWO_32);
  const low = value >>> 0;
  return String.fromCharCode(
    high >>> 24,
    (high >>> 16) & 0xff,
    (high >>> 8) & 0xff,
    high & 0xff,
    low >>> 24,
    (low >>> 16) & 0xff,
    (low >>> 8) & 0xff,
    low & 0xff,
  );
}

export function bytesFromU64(value: bigint): Uint8Array {
  const bytes = Buffer.alloc(8);
  bytes.writeBigUInt64BE(BigInt.asUintN(64, value));
  return bytes;
}

/** Up to this length, copying in a loop is faster than a native call. */
const LOOP_BYTES_MAX = 48;

/** Writes `text` at offset `at` and returns the offset after it. */
export function writeLatin1(target: Buffer, at: number, text: string): number {
  const { length } = text;
  if (length > LOOP_BYTES_MAX) target.write(text, at, length, 'latin1');
  else for (let i = 0; i < length; i++) target[at + i] = text.charCodeAt(i);
  return at + length;
}

/** Copies `source[from, to)` to `target` at offset `at`. The two ranges must not overlap. */
export function copyBytes(
  target: Uint8Array,
  at: number,
  source: Uint8Array,
  from: number,
  to: number,
): void {
  const length = to - from;
  if (length <= LOOP_BYTES_MAX) {
    for (let i = 0; i < length; i++) target[at + i] = source[from + i] as number;
  } else target.set(length === source.length ? source : source.subarray(from, to), at);
}

// CRC-32C (Castagnoli), computed with the slicing-by-8 algorithm.

/** The CRC-32C polynomial, with its bits reversed. */
const POLYNOMIAL = 0x82f6_3b78;

/** The eight tables of 256 entries, in one array, which V8 indexes faster than eight arrays. */
const tables = new Int32Array(8 * 256);
for (let byte = 0; byte < 256; byte++) {
  let crc = byte;
  for (let bit = 0; bit < 8; bit++) crc = crc & 1 ? (crc >>> 1) ^ POLYNOMIAL : crc >>> 1;
  tables[byte] = crc;
}
for (let at = 256; at < tables.length; at++) {
  const crc = tables[at - 256] as number;
  tables[at] = (crc >>> 8) ^ (tables[crc & 0xff] as number);
}

/**
 * Returns the CRC-32C of `bytes[from, to)` as an unsigned 32-bit number. To checksum data in
 * chunks, pass the result for the preceding bytes as `seed`.
 */
export function crc32c(bytes: Uint8Array, seed = 0, from = 0, to = bytes.length): number {
  const rest = to - from < FOLDED_BYTES_MIN ? null : foldForCrc(bytes, ~seed, from, to);
  if (rest === null) return ~crcByTable(bytes, ~seed, from, to) >>> 0;
  return ~crcByTable(rest.bytes, 0, 0, rest.length) >>> 0;
}

/**
 * Returns the CRC-32C of `view[from, to)` as a signed number, and in the same pass moves those
 * bytes `shift` places towards the start. It is meant for many short ranges of one buffer.
 */
export function crc32cMoving(
  view: DataView,
  seed: number,
  from: number,
  to: number,
  shift: number,
): number {
  const table = tables;
  let crc = ~seed;
  let i = from;
  for (; i + 8 <= to; i += 8) {
    const first = view.getInt32(i, true);
    const high = view.getInt32(i + 4, true);
    view.setInt32(i - shift, first, true);
    view.setInt32(i - shift + 4, high, true);
    const low = crc ^ first;
    crc =
      (table[0x700 + (low & 0xff)] as number) ^
      (table[0x600 + ((low >>> 8) & 0xff)] as number) ^
      (table[0x500 + ((low >>> 16) & 0xff)] as number) ^
      (table[0x400 + (low >>> 24)] as number) ^
      (table[0x300 + (high & 0xff)] as number) ^
      (table[0x200 + ((high >>> 8) & 0xff)] as number) ^
      (table[0x100 + ((high >>> 16) & 0xff)] as number) ^
      (table[high >>> 24] as number);
  }
  for (; i < to; i++) {
    const byte = view.getUint8(i);
    view.setUint8(i - shift, byte);
    crc = (crc >>> 8) ^ (table[(crc ^ byte) & 0xff] as number);
  }
  return ~crc;
}

/** Feeds `bytes[from, to)` into the CRC register using the tables, and returns the new value. */
function crcByTable(bytes: Uint8Array, register: number, from: number, to: number): number {
  const table = tables;
  const wholeEnd = to - ((to - from) & 7);
  let crc = register;
  let i = from;
  // The casts are safe because every index is in bounds.
  for (; i < wholeEnd; i += 8) {
    const low =
      crc ^
      ((bytes[i] as number) |
        ((bytes[i + 1] as number) << 8) |
        ((bytes[i + 2] as number) << 16) |
        ((bytes[i + 3] as number) << 24));
    crc =
      (table[0x700 + (low & 0xff)] as number) ^
      (table[0x600 + ((low >>> 8) & 0xff)] as number) ^
      (table[0x500 + ((low >>> 16) & 0xff)] as number) ^
      (table[0x400 + (low >>> 24)] as number) ^
      (table[0x300 + (bytes[i + 4] as number)] as number) ^
      (table[0x200 + (bytes[i + 5] as number)] as number) ^
      (table[0x100 + (bytes[i + 6] as number)] as number) ^
      (table[bytes[i + 7] as number] as number);
  }
  if (i + 4 <= to) {
    crc =
      (table[0x300 + ((crc ^ (bytes[i] as number)) & 0xff)] as number) ^
      (table[0x200 + (((crc >>> 8) ^ (bytes[i + 1] as number)) & 0xff)] as number) ^
      (table[0x100 + (((crc >>> 16) ^ (bytes[i + 2] as number)) & 0xff)] as number) ^
      (table[(crc >>> 24) ^ (bytes[i + 3] as number)] as number);
    i += 4;
  }
  for (; i < to; i++) crc = (crc >>> 8) ^ (table[(crc ^ (bytes[i] as number)) & 0xff] as number);
  return crc;
}
