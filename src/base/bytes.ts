/**
 * Byte-level helpers: big-endian 64-bit integers and short copies. Counters are handled as two
 * 32-bit halves to avoid `bigint`.
 */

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
  } else if (length === source.length) target.set(source, at);
  // Unlike `set`, this needs no view of the part.
  else Buffer.prototype.copy.call(source, target, at, from, to);
}
