/**
 * Write-through, in-memory tables for etcd's buckets `authUsers` and `authRoles`. A row's key is
 * the name, and its value is the encoded message. `AuthStore` validates the changes.
 */

import { type Bucket, buckets, keyInBucket, rowKey } from '../base/buckets.ts';
import { detached } from '../base/copy-pool.ts';
import type { Row, Rows } from '../base/ports.ts';
import { EMPTY_BYTES, type Key, keyFromBytes, keyFromText } from '../base/types.ts';
import {
  decodeRole,
  decodeUser,
  encodeRole,
  encodeUser,
  type Role,
  type User,
} from '../codec/gen/authpb.ts';
import { decode, encode, type Reader, type Writer } from '../codec/wire.ts';

interface Named {
  readonly name: Uint8Array;
}

/** Users or roles by name. Listings are sorted by the bytes of the names. */
export class AuthTable<T extends Named> {
  readonly #rows: Rows;
  readonly #bucket: Bucket;
  readonly #decode: (r: Reader) => T;
  readonly #encode: (w: Writer, entry: T) => void;
  readonly #entries = new Map<Key, T>();

  private constructor(
    rows: Rows,
    bucket: Bucket,
    decode: (r: Reader) => T,
    encode: (w: Writer, entry: T) => void,
  ) {
    this.#rows = rows;
    this.#bucket = bucket;
    this.#decode = decode;
    this.#encode = encode;
  }

  static users(rows: Rows): AuthTable<User> {
    return new AuthTable(rows, buckets.authUsers, decodeUser, encodeUser);
  }

  static roles(rows: Rows): AuthTable<Role> {
    return new AuthTable(rows, buckets.authRoles, decodeRole, encodeRole);
  }

  get bucket(): Bucket {
    return this.#bucket;
  }

  load(rows: readonly Row[]): void {
    for (const { key, value } of rows) {
      this.#entries.set(keyInBucket(key) as Key, decode(this.#decode, detached(value)));
    }
  }

  get(name: string): T | null {
    return this.#entries.get(keyFromText(name)) ?? null;
  }

  put(entry: T): void {
    const key = keyFromBytes(entry.name);
    const row = { key: rowKey(this.#bucket, key), value: encode(this.#encode, entry) };
    this.load([row]);
    this.#rows.put(row.key, row.value);
  }

  delete(name: string): void {
    const key = keyFromText(name);
    if (this.#entries.delete(key)) this.#rows.delete(rowKey(this.#bucket, key));
  }

  all(): readonly T[] {
    return [...this.#entries].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, entry]) => entry);
  }

  names(): readonly string[] {
    return this.all().map(({ name }) => Buffer.from(name).toString('utf8'));
  }
}

/** Compares strings by their UTF-8 bytes, as Go does. JavaScript compares UTF-16 code units. */
export function byBytes(a: string, b: string): number {
  const left = keyFromText(a);
  const right = keyFromText(b);
  return left < right ? -1 : left > right ? 1 : 0;
}

export function newUser(name: string): User {
  return { name: Buffer.from(name), password: EMPTY_BYTES, roles: [], options: null };
}
