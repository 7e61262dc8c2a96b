/** Reads DER one element at a time. As in Go, elements that are never read are not validated. */

import { DerError, type DerItem, derOid, readItem, Tag } from './der.ts';

/** Returns the DER encoding of a dotted object identifier, in hex. */
export const oid = (dotted: string): string => derOid(dotted).toString('hex');

/** The read methods throw `DerError` unless the next element has the expected type. */
export class DerCursor {
  readonly #bytes: Buffer;
  #at = 0;

  constructor(bytes: Buffer) {
    this.#bytes = bytes;
  }

  get isEmpty(): boolean {
    return this.#at === this.#bytes.length;
  }

  has(tag: number): boolean {
    return this.#bytes[this.#at] === tag;
  }

  item(tag?: number): DerItem {
    if (tag !== undefined && !this.has(tag)) throw new DerError('unexpected DER element');
    const item = readItem(this.#bytes, this.#at);
    this.#at += item.encoded.length;
    return item;
  }

  enter(tag: number = Tag.SEQUENCE): DerCursor {
    return new DerCursor(this.item(tag).content);
  }

  /** Calls `read` until nothing is left. */
  all<T>(read: (cursor: DerCursor) => T): T[] {
    const values: T[] = [];
    while (!this.isEmpty) values.push(read(this));
    return values;
  }

  /** Reads an optional BOOLEAN, which defaults to false. */
  flag(): boolean {
    if (!this.has(Tag.BOOLEAN)) return false;
    const value = this.item().content.toString('hex');
    if (value !== '00' && value !== 'ff') throw new DerError('malformed boolean');
    return value === 'ff';
  }

  integer(tag: number = Tag.INTEGER): number {
    const { content } = this.item(tag);
    const hex = content.toString('hex');
    if (content.length > 8 || /^($|00[0-7]|ff[89a-f])/.test(hex)) {
      throw new DerError('malformed integer');
    }
    return Number(BigInt.asIntN(8 * content.length, BigInt(`0x${hex}`)));
  }

  bits(): Buffer {
    const { content } = this.item(Tag.BIT_STRING);
    const [unused = 8] = content;
    if (unused > 7 || (content.at(-1) ?? 0) % 2 ** unused !== 0) {
      throw new DerError('malformed bit string');
    }
    return content.subarray(1);
  }

  /**
   * Reads an OID as hex-encoded DER. `arcMax` is the largest value allowed for each of its dotted
   * numbers. Go limits them to 31 bits, except in certificate policies.
   */
  oid(arcMax = 2 ** 31 - 1): string {
    const { content, encoded } = this.item(Tag.OID);
    let arc = 0;
    let isValid = (content.at(-1) ?? 0x80) < 0x80;
    for (const byte of content) {
      arc = arc * 128 + (byte & 0x7f);
      if (arc > arcMax || (arc === 0 && byte === 0x80)) isValid = false;
      if (byte < 0x80) arc = 0;
    }
    if (!isValid) throw new DerError('malformed object identifier');
    return encoded.toString('hex');
  }
}
