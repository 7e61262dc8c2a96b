/**
 * HPACK decoding (RFC 7541) for one direction of one connection.
 *
 * Invariant: after every block the dynamic table matches the peer's, even if the field list was
 * truncated. `generation` changes whenever the table does, so a block that leaves the table
 * unchanged decodes to the same fields for as long as `generation` is the same.
 *
 * The decoder checks the characters of names and values, but does not interpret them.
 */

import { EMPTY_BYTES } from '../base/types.ts';
import { type HeaderField, STATIC_TABLE } from './hpack-static-table.ts';
import { decodeHuffman } from './huffman.ts';

/** A malformed block. It is fatal to the connection, since the dynamic tables may now differ. */
export class HpackError extends Error {
  override readonly name = 'HpackError';
}

/** A field's size is that of its name and value, plus this overhead (RFC 7541, 4.1). */
const FIELD_OVERHEAD_BYTES = 32;
/** The default SETTINGS_HEADER_TABLE_SIZE. We never advertise another value. */
const HEADER_TABLE_BYTES = 4096;

/** A field name is a lower-case token, with a leading colon if it is a pseudo-header. */
const VALID_NAME = /^:?[-!#$%&'*+.^_`|~0-9a-z]+$/;

/** Interns common header names, so that later string comparisons are pointer comparisons. */
const KNOWN_NAMES = new Map(
  [
    ...STATIC_TABLE.map((field) => field.name),
    'te',
    'grpc-timeout',
    'grpc-encoding',
    'grpc-accept-encoding',
    'token',
    'hasleader',
    'client-api-version',
    'client_api_version',
    'connection',
  ].map((name) => [name, name]),
);

export class HpackDecoder {
  /** The dynamic table, oldest entry first. */
  readonly #table: HeaderField[] = [];
  #tableBytes = 0;
  #tableBytesMax = HEADER_TABLE_BYTES;
  #generation = 0;
  #block = EMPTY_BYTES;
  #pos = 0;
  #end = 0;
  #truncated = false;

  get generation(): number {
    return this.#generation;
  }

  /** Whether the last block exceeded `fieldBytesMax`. The excess fields were dropped. */
  get truncated(): boolean {
    return this.#truncated;
  }

  decode(block: Uint8Array, start: number, end: number, fieldBytesMax: number): HeaderField[] {
    this.#block = block;
    this.#pos = start;
    this.#end = end;
    this.#truncated = false;
    const fields: HeaderField[] = [];
    let room = fieldBytesMax;
    while (this.#pos < end) {
      const first = block[this.#pos] ?? 0;
      if ((first & 0xe0) === 0x20) {
        this.#updateTableSize(fields.length > 0 || this.#truncated);
        continue;
      }
      const field = (first & 0x80) !== 0 ? this.#field(this.#integer(7)) : this.#literal(first);
      room -= fieldBytes(field);
      if (room >= 0) fields.push(field);
      else this.#truncated = true;
    }
    this.#block = EMPTY_BYTES;
    return fields;
  }

  #literal(first: number): HeaderField {
    const indexed = (first & 0x40) !== 0;
    const index = this.#integer(indexed ? 6 : 4);
    const name = index === 0 ? this.#name() : this.#field(index).name;
    const value = this.#string();
    const nameKnown = index > 0 && index < STATIC_TABLE.length;
    const valid = (nameKnown || VALID_NAME.test(name)) && isValidValue(value);
    const field = { name, value, valid };
    if (indexed) this.#insert(field);
    return field;
  }

  #field(index: number): HeaderField {
    const field =
      index < STATIC_TABLE.length
        ? STATIC_TABLE[index]
        : this.#table[this.#table.length + STATIC_TABLE.length - 1 - index];
    if (index === 0 || field === undefined) throw new HpackError('no such table index');
    return field;
  }

  #insert(field: HeaderField): void {
    this.#generation++;
    const bytes = fieldBytes(field);
    this.#evict(this.#tableBytesMax - bytes);
    if (bytes > this.#tableBytesMax) return;
    this.#table.push(field);
    this.#tableBytes += bytes;
  }

  #evict(bytesMax: number): void {
    while (this.#tableBytes > bytesMax) {
      const oldest = this.#table.shift();
      if (oldest === undefined) return;
      this.#tableBytes -= fieldBytes(oldest);
    }
  }

  #updateTableSize(late: boolean): void {
    const size = this.#integer(5);
    if (late) throw new HpackError('table size update after a field');
    if (size > HEADER_TABLE_BYTES) throw new HpackError('table size beyond the limit');
    this.#generation++;
    this.#tableBytesMax = size;
    this.#evict(size);
  }

  /** Reads a prefixed integer (RFC 7541, 5.1). No legitimate value needs more than 28 bits. */
  #integer(prefixBits: number): number {
    const mask = (1 << prefixBits) - 1;
    let value = this.#byte() & mask;
    if (value < mask) return value;
    for (let shift = 0; shift < 28; shift += 7) {
      const byte = this.#byte();
      value += (byte & 0x7f) << shift;
      if (byte < 0x80) return value;
    }
    throw new HpackError('integer too large');
  }

  #byte(): number {
    if (this.#pos >= this.#end) throw new HpackError('block ends too early');
    return this.#block[this.#pos++] ?? 0;
  }

  #name(): string {
    const name = this.#string();
    return KNOWN_NAMES.get(name) ?? name;
  }

  #string(): string {
    const huffman = ((this.#block[this.#pos] ?? 0) & 0x80) !== 0;
    const length = this.#integer(7);
    const start = this.#pos;
    const end = start + length;
    if (end > this.#end) throw new HpackError('string ends too late');
    this.#pos = end;
    const text = huffman ? decodeHuffman(this.#block, start, end) : latin1(this.#block, start, end);
    if (text === null) throw new HpackError('malformed Huffman code');
    return text;
  }
}

function isValidValue(value: string): boolean {
  for (let i = 0; i < value.length; i++) {
    const code = value.charCodeAt(i);
    if ((code < 0x20 && code !== 0x09) || code === 0x7f) return false;
  }
  return true;
}

function fieldBytes(field: HeaderField): number {
  return field.name.length + field.value.length + FIELD_OVERHEAD_BYTES;
}

function latin1(bytes: Uint8Array, start: number, end: number): string {
  if (Buffer.isBuffer(bytes)) return bytes.toString('latin1', start, end);
  return Buffer.from(bytes.buffer, bytes.byteOffset + start, end - start).toString('latin1');
}
