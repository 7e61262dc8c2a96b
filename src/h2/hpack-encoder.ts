/**
 * HPACK encoding of response headers and etcdctl's request headers. Common blocks are precomputed.
 *
 * Only three fields ever enter the dynamic table: the content type with the first response, and
 * `grpc-status` and `grpc-message` with the first success. After that, `headers` and `success`
 * return two bytes each. The table is not used if the peer limits it to less than the default size.
 */

import { STATIC_TABLE } from './hpack-static-table.ts';

const FIRST_DYNAMIC = STATIC_TABLE.length;
const HEADER_TABLE_BYTES_DEFAULT = 4096;
const CONTENT_TYPE = 'application/grpc';
const EMPTY_TABLE = 0x20;

const STATUS_200 = Buffer.from([0x80 | staticIndex(':status', '200')]);
const CONTENT_TYPE_NAME = staticIndex('content-type', '');
const PLAIN_HEADERS = Buffer.concat([
  STATUS_200,
  literal({ index: CONTENT_TYPE_NAME, value: CONTENT_TYPE }),
]);
const PLAIN_SUCCESS = Buffer.concat([
  literal({ name: 'grpc-status', value: '0' }),
  literal({ name: 'grpc-message', value: '' }),
]);
const INDEXING_HEADERS = Buffer.concat([
  STATUS_200,
  literal({ index: CONTENT_TYPE_NAME, value: CONTENT_TYPE, indexing: true }),
]);
const INDEXING_SUCCESS = Buffer.concat([
  literal({ name: 'grpc-status', value: '0', indexing: true }),
  literal({ name: 'grpc-message', value: '', indexing: true }),
]);

export class ResponseEncoder {
  #inserted = 0;
  // The next encoded blocks for response headers and OK trailers. They last as long as the
  // connection, so they must not be slices of Node's Buffer pool, which would pin a whole slab.
  #headers: Uint8Array = INDEXING_HEADERS;
  #success: Uint8Array = INDEXING_SUCCESS;
  #emptyTable = false;

  /**
   * Encodes the standard gRPC response headers. The caller must send every block, in order, because
   * a block may change the peer's dynamic table.
   */
  headers(): Uint8Array {
    const block = this.#headers;
    if (block === INDEXING_HEADERS) this.#insertHeaders();
    return this.#emptyTable ? this.#withSizeUpdate(block) : block;
  }

  /**
   * Encodes the trailers for status OK. The caller must send every block, in order, because a block
   * may change the peer's dynamic table.
   */
  success(): Uint8Array {
    const block = this.#success;
    if (block === INDEXING_SUCCESS) this.#insertSuccess();
    return this.#emptyTable ? this.#withSizeUpdate(block) : block;
  }

  /** Encodes arbitrary fields without adding them to the dynamic table. */
  fields(fields: readonly (readonly [name: string, value: string])[]): Uint8Array {
    const parts: Buffer[] = fields.map(([name, value]) =>
      name === ':status' && value === '200' ? STATUS_200 : literal({ name, value }),
    );
    const block = Buffer.concat(parts);
    return this.#emptyTable ? this.#withSizeUpdate(block) : block;
  }

  setTableBytesMax(bytes: number): void {
    if (bytes >= HEADER_TABLE_BYTES_DEFAULT) return;
    this.#headers = PLAIN_HEADERS;
    this.#success = PLAIN_SUCCESS;
    this.#emptyTable = true;
  }

  // The newest table entry has the lowest index, so an insertion shifts the existing indexes.

  #insertHeaders(): void {
    this.#inserted += 1;
    this.#headers = Uint8Array.of(...STATUS_200, 0x80 | FIRST_DYNAMIC);
    if (this.#inserted === 3) {
      this.#success = Uint8Array.of(0x80 | (FIRST_DYNAMIC + 2), 0x80 | (FIRST_DYNAMIC + 1));
    }
  }

  #insertSuccess(): void {
    this.#inserted += 2;
    this.#success = Uint8Array.of(0x80 | (FIRST_DYNAMIC + 1), 0x80 | FIRST_DYNAMIC);
    if (this.#inserted === 3) {
      this.#headers = Uint8Array.of(...STATUS_200, 0x80 | (FIRST_DYNAMIC + 2));
    }
  }

  /** Prepends a table size update of 0. RFC 7541, 4.2 requires an update after a lowered limit. */
  #withSizeUpdate(block: Uint8Array): Uint8Array {
    this.#emptyTable = false;
    return Buffer.concat([Buffer.from([EMPTY_TABLE]), block]);
  }
}

interface Literal {
  readonly index?: number;
  readonly name?: string;
  readonly value: string;
  readonly indexing?: boolean;
}

function literal({ index = 0, name = '', value, indexing = false }: Literal): Buffer {
  const first = indexing ? integer(index, 6, 0x40) : integer(index, 4, 0);
  const parts = index === 0 ? [first, text(name), text(value)] : [first, text(value)];
  return Buffer.concat(parts);
}

function text(value: string): Buffer {
  const bytes = Buffer.from(value, 'latin1');
  return Buffer.concat([integer(bytes.length, 7, 0), bytes]);
}

/** Encodes a prefixed integer (RFC 7541, 5.1). */
function integer(value: number, prefixBits: number, pattern: number): Buffer {
  const mask = (1 << prefixBits) - 1;
  if (value < mask) return Buffer.from([pattern | value]);
  const bytes = [pattern | mask];
  let rest = value - mask;
  for (; rest >= 0x80; rest >>>= 7) bytes.push((rest & 0x7f) | 0x80);
  bytes.push(rest);
  return Buffer.from(bytes);
}

function staticIndex(name: string, value: string): number {
  return STATIC_TABLE.findIndex((field) => field.name === name && field.value === value);
}
