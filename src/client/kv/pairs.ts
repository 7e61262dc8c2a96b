/**
 * Converts keys, values and ranges between the client API and their wire format. Callers pass
 * strings or bytes, and results contain both.
 */

import { isUtf8 } from 'node:buffer';
import { types } from 'node:util';
import { bytesFromKey, EMPTY_KEY, type Key, keyFromBytes, keyFromText } from '../../base/types.ts';
import { decodeKeyValue } from '../../codec/key-value.ts';
import { unusedField } from '../arguments.ts';

/** A key or value. Strings are encoded as UTF-8. */
export type Text = string | Uint8Array;

/**
 * One key, a prefix (`''` for all keys), or a range that includes `from` and excludes `to`. Without
 * `to`, the range extends to the last key. A `to` that does not sort after `from` causes a
 * `RangeError`.
 */
export type Target =
  Text | { readonly prefix: Text } | { readonly from: Text; readonly to?: Text | undefined };

/** A key with its value and metadata. */
export interface KeyValue {
  /** The key as UTF-8. Invalid bytes map to U+DC80 to U+DCFF, so it can be passed back as is. */
  readonly key: string;
  /** The value decoded as UTF-8. Use `bytes` for binary values. */
  readonly value: string;
  /** The key as bytes. */
  readonly keyBytes: Uint8Array;
  /** The value as bytes. */
  readonly bytes: Uint8Array;
  /** The revision at which the key was created. */
  readonly createRevision: number;
  /** The revision at which the key was last changed. */
  readonly modRevision: number;
  /** The number of puts since the key was created, starting at 1. */
  readonly version: number;
  /** The ID of the key's lease, or 0n if it has none. */
  readonly lease: bigint;
}

export interface KeyRange {
  readonly key: Key;
  readonly rangeEnd: Key;
}

/** etcd: this range end selects all keys from the start key on. */
export const NO_END = '\0' as Key;

export function keyOf(text: Text): Key {
  if (typeof text !== 'string') return keyFromBytes(checkBytes(text));
  if (!ESCAPED_BYTE.test(text)) return keyFromText(text);
  // Node writes three bytes for each lone surrogate. Those of an escape are replaced in place.
  const bytes = Buffer.from(text);
  let length = 0;
  for (let at = 0, from = 0; at < text.length; at++) {
    const point = text.codePointAt(at) ?? 0;
    const end = from + utf8Length(point);
    if (point >= ESCAPE + 0x80 && point <= ESCAPE + 0xff) bytes[length++] = point - ESCAPE;
    else while (from < end) bytes[length++] = bytes[from++] ?? 0;
    from = end;
    if (point > 0xffff) at++;
  }
  return keyFromBytes(bytes.subarray(0, length));
}

/** Invalid UTF-8 bytes are escaped as lone surrogates, as in Python's `surrogateescape`. */
const ESCAPE = 0xdc00;
const ESCAPED_BYTE = /[\udc80-\udcff]/u;

/** The inverse of `keyOf`: different keys never give the same text. */
export function keyTextOf(key: Key): string {
  if (!/[\x80-\xff]/.test(key)) return key;
  const bytes = bytesFromKey(key);
  if (isUtf8(bytes)) return bytes.toString();
  const units = Buffer.allocUnsafe(2 * bytes.length);
  let length = 0;
  for (let at = 0; at < bytes.length;) {
    const point = codePointAt(bytes, at);
    if (point > 0xffff) {
      length = units.writeUInt16LE(0xd800 + ((point - 0x10000) >> 10), length);
      length = units.writeUInt16LE(0xdc00 + (point & 0x3ff), length);
    } else length = units.writeUInt16LE(point < 0 ? ESCAPE + (bytes[at] ?? 0) : point, length);
    at += utf8Length(point);
  }
  return units.toString('utf16le', 0, length);
}

/** Decodes the UTF-8 sequence that begins at `at`, or returns -1 if there is no valid one. */
function codePointAt(bytes: Uint8Array, at: number): number {
  const lead = bytes[at] ?? 0;
  if (lead < 0x80) return lead;
  if (lead < 0xc2 || lead > 0xf4) return -1;
  const length = lead < 0xe0 ? 2 : lead < 0xf0 ? 3 : 4;
  let point = lead & (0x7f >> length);
  for (let i = 1; i < length; i++) {
    const next = bytes[at + i] ?? 0;
    if (next >> 6 !== 2) return -1;
    point = (point << 6) | (next & 0x3f);
  }
  const isScalar = point < 0xd800 || (point > 0xdfff && point <= 0x10ffff);
  return isScalar && utf8Length(point) === length ? point : -1;
}

function utf8Length(point: number): number {
  return point < 0x80 ? 1 : point < 0x800 ? 2 : point < 0x10000 ? 3 : 4;
}

export function bytesOf(text: Text): Uint8Array {
  return typeof text === 'string' ? Buffer.from(text, 'utf8') : checkBytes(text);
}

/**
 * Throws unless `bytes` is a `Uint8Array`. Without this check, a number passed from plain
 * JavaScript would be stored as an empty value.
 */
function checkBytes(bytes: Uint8Array): Uint8Array {
  if (types.isUint8Array(bytes)) return bytes;
  const given = bytes === null ? 'null' : typeof bytes;
  throw new TypeError(`keys and values must be text or bytes, not ${given}`);
}

/** Whether two pairs are the same write, even if they come from different stores. */
export function isSamePair(a: KeyValue | null, b: KeyValue | null): boolean {
  if (a === null || b === null) return a === b;
  return (
    a.key === b.key &&
    a.modRevision === b.modRevision &&
    a.createRevision === b.createRevision &&
    a.version === b.version &&
    a.lease === b.lease &&
    Buffer.compare(a.bytes, b.bytes) === 0
  );
}

export function rangeOf(target: Target): KeyRange {
  if (typeof target !== 'object' || target === null || types.isUint8Array(target)) {
    return { key: keyOf(target), rangeEnd: EMPTY_KEY };
  }
  if (!('prefix' in target || 'from' in target)) {
    throw new TypeError('expected a key, { prefix } or { from, to }');
  }
  const unused = unusedField(target, 'prefix' in target ? ['prefix'] : ['from', 'to']);
  if (unused !== undefined) {
    throw new TypeError(
      `a range has no field ${unused}: give { prefix } or { from, to }, not both. ` +
        "A limit, a revision or a watch's first revision goes in the options that follow it",
    );
  }
  if ('prefix' in target) {
    const prefix = keyOf(target.prefix);
    return { key: prefix === '' ? NO_END : prefix, rangeEnd: endOfPrefix(prefix) };
  }
  const from = keyOf(target.from);
  const key = from === '' ? NO_END : from;
  if (target.to === undefined) return { key, rangeEnd: NO_END };
  const rangeEnd = keyOf(target.to);
  // Reject empty ranges: on the wire, an empty range end would select the single key `from`.
  if (rangeEnd <= key) throw new RangeError('`to` must come after `from`');
  return { key, rangeEnd };
}

/** Returns the exclusive range end for `prefix`, like `GetPrefixRangeEnd` in Go's client. */
export function endOfPrefix(prefix: Key): Key {
  let length = prefix.length;
  while (length > 0 && prefix.charCodeAt(length - 1) === 0xff) length--;
  if (length === 0) return NO_END;
  const last = prefix.charCodeAt(length - 1);
  return (prefix.slice(0, length - 1) + String.fromCharCode(last + 1)) as Key;
}

export function pairOf(encoded: Uint8Array): KeyValue {
  const { key, value: bytes, ...numbers } = decodeKeyValue(encoded);
  const keyBytes = bytesFromKey(key);
  return { key: keyTextOf(key), value: textOf(bytes), keyBytes, bytes, ...numbers };
}

export function textOf(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('utf8');
}
