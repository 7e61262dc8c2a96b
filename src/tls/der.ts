/** A minimal DER reader and writer. */

export interface DerItem {
  readonly tag: number;
  readonly content: Buffer;
  /** The whole element, including its tag and length. */
  readonly encoded: Buffer;
}

/** The input is not valid DER, or does not have the expected structure. */
export class DerError extends Error {
  override readonly name = 'DerError';
}

/** Reads consecutive elements without descending into them. Throws `DerError`. */
export function readDer(bytes: Buffer): readonly DerItem[] {
  const items: DerItem[] = [];
  let at = 0;
  while (at < bytes.length) {
    const item = readItem(bytes, at);
    items.push(item);
    at += item.encoded.length;
  }
  return items;
}

/** Reads the element at offset `at`. Throws `DerError` if it is malformed. */
export function readItem(bytes: Buffer, at: number): DerItem {
  const tag = byteAt(bytes, at);
  if ((tag & 0x1f) === 0x1f) throw new DerError('unsupported DER tag');
  const { length, next } = readLength(bytes, at + 1);
  const end = next + length;
  if (end > bytes.length) throw new DerError('DER element exceeds its input');
  return { tag, content: bytes.subarray(next, end), encoded: bytes.subarray(at, end) };
}

function readLength(bytes: Buffer, at: number): { length: number; next: number } {
  const first = byteAt(bytes, at);
  if (first < 0x80) return { length: first, next: at + 1 };
  const size = first & 0x7f;
  if (size === 0 || size > 4 || at + 1 + size > bytes.length)
    throw new DerError('invalid DER length');
  const length = bytes.readUIntBE(at + 1, size);
  if (length < 0x80 || bytes[at + 1] === 0) throw new DerError('non-minimal DER length');
  return { length, next: at + 1 + size };
}

function byteAt(bytes: Buffer, at: number): number {
  const value = bytes[at];
  if (value === undefined) throw new DerError('truncated DER input');
  return value;
}

export const Tag = {
  BOOLEAN: 0x01,
  INTEGER: 0x02,
  BIT_STRING: 0x03,
  OCTET_STRING: 0x04,
  OID: 0x06,
  UTF8: 0x0c,
  PRINTABLE: 0x13,
  UTC_TIME: 0x17,
  GENERALIZED_TIME: 0x18,
  SEQUENCE: 0x30,
  SET: 0x31,
} as const;

export function der(tag: number, ...contents: readonly Uint8Array[]): Buffer {
  const content = Buffer.concat(contents);
  return Buffer.concat([Buffer.from([tag]), lengthOf(content.length), content]);
}

function lengthOf(length: number): Buffer {
  if (length < 0x80) return Buffer.from([length]);
  const hex = length.toString(16);
  const bytes = Buffer.from(hex.length % 2 === 0 ? hex : `0${hex}`, 'hex');
  return Buffer.concat([Buffer.from([0x80 | bytes.length]), bytes]);
}

/** Encodes a non-negative INTEGER from its big-endian bytes. */
export function derInteger(bytes: Uint8Array): Buffer {
  let start = 0;
  while (start < bytes.length - 1 && bytes[start] === 0) start++;
  const digits = bytes.subarray(start);
  const sign = (digits[0] ?? 0) >= 0x80 ? [Buffer.from([0])] : [];
  return der(Tag.INTEGER, ...sign, digits);
}

export function derOid(dotted: string): Buffer {
  const [first = 0, second = 0, ...rest] = dotted.split('.').map(Number);
  const bytes = [first * 40 + second];
  for (const arc of rest) {
    const septets = [arc & 0x7f];
    for (let left = arc >>> 7; left > 0; left >>>= 7) septets.unshift((left & 0x7f) | 0x80);
    bytes.push(...septets);
  }
  return der(Tag.OID, Buffer.from(bytes));
}

export function sequenceOf(item: DerItem | undefined): readonly DerItem[] {
  if (item?.tag !== Tag.SEQUENCE) throw new DerError('not a sequence');
  return readDer(item.content);
}
