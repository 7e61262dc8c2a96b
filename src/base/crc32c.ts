/** The CRC-32C (Castagnoli) of the WAL, the backend, snapshot files and HashKV. */

import zlib from 'node:zlib';

declare module 'node:zlib' {
  /** `@types/node` lacks this function. */
  function crc32c(data: Uint8Array, value?: number): number;
}

/** Below this length, slicing-by-8 with tables is faster than a call into Node. Bun has no such call. */
const NATIVE_BYTES_MIN = zlib.crc32c === undefined ? Number.POSITIVE_INFINITY : 128;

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
  const length = to - from;
  if (length < NATIVE_BYTES_MIN) return ~crcByTable(bytes, ~seed, from, to) >>> 0;
  // `subarray` is slower, because it looks up the class of its result.
  return zlib.crc32c(new Uint8Array(bytes.buffer, bytes.byteOffset + from, length), seed >>> 0);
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
