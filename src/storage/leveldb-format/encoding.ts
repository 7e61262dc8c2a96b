/** The varints and checksums that all of LevelDB's files use, and the error for a damaged file. */

import { crc32c } from '../../base/crc32c.ts';

export function damaged(text: string): Error {
  return Object.assign(new Error(text), { code: 'LEVEL_CORRUPTION' });
}

/** Reads consecutive base-128 varints. */
export class Varints {
  readonly #bytes: Buffer;
  at: number;

  constructor(bytes: Buffer, at: number) {
    this.#bytes = bytes;
    this.at = at;
  }

  next(): number {
    let value = 0;
    let scale = 1;
    for (;;) {
      const byte = this.#bytes[this.at++];
      if (byte === undefined) throw damaged('truncated varint');
      value += (byte & 0x7f) * scale;
      if (byte < 0x80) return value;
      scale *= 128;
    }
  }

  /** Reads a length, and returns that many of the bytes that follow. */
  slice(): Buffer {
    const length = this.next();
    this.at += length;
    return this.#bytes.subarray(this.at - length, this.at);
  }
}

/** LevelDB's masked CRC-32C. It is masked because a CRC over data with embedded CRCs is weak. */
export function maskedSum(bytes: Buffer, start: number, end: number): number {
  const sum = crc32c(bytes, 0, start, end);
  return (((sum >>> 15) | (sum << 17)) + 0xa282_ead8) >>> 0;
}
