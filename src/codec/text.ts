/**
 * protobuf's text form on one line, from wire bytes, as Go prints messages into log lines. Fields
 * come in the order of their declaration, zeros are left out except inside of a oneof.
 *
 * Go puts one blank or two between fields, at random per build; here it is always one.
 */

import { must } from '../base/assert.ts';
import { enumSchemas, messageSchemas } from './gen/schema.ts';
import type { FieldSchema } from './schema.ts';
import { Reader } from './wire.ts';

/**
 * Formats an encoded message in protobuf's text form. `message` is its full type name. Throws
 * `DecodeError` if `bytes` is malformed.
 */
export function textFromWire(message: string, bytes: Uint8Array): string {
  return messageText(message, new Reader(bytes));
}

function messageText(message: string, r: Reader): string {
  const fields = must(messageSchemas[message], 'the message has a schema');
  const values = new Map<number, string[]>();
  while (!r.done) {
    const tag = r.tag();
    const field = fields.find(({ number }) => number === tag >>> 3);
    // A field with an unexpected wire type is skipped like an unknown field.
    if (field === undefined || !isOf(field, tag & 7)) r.discard(tag);
    else take(values, field, r, tag);
  }
  const parts: string[] = [];
  for (const { number, name } of fields) {
    for (const value of values.get(number) ?? []) parts.push(`${name}:${value}`);
  }
  return parts.join(' ');
}

const VARINT = 0;
const DELIMITED = 2;
const DELIMITED_KINDS: ReadonlySet<string> = new Set(['string', 'bytes', 'message']);

function isOf({ kind, repeated }: FieldSchema, wireType: number): boolean {
  if (wireType === DELIMITED) return repeated || DELIMITED_KINDS.has(kind);
  return wireType === VARINT && !DELIMITED_KINDS.has(kind);
}

function take(values: Map<number, string[]>, field: FieldSchema, r: Reader, tag: number): void {
  const known = values.get(field.number);
  if (!field.repeated) {
    const value = valueText(field, r);
    if (field.oneof !== '' || !isZero(field, value)) values.set(field.number, [value]);
    return;
  }
  const list = known ?? [];
  values.set(field.number, list);
  const isPacked = (tag & 7) === DELIMITED && !DELIMITED_KINDS.has(field.kind);
  if (!isPacked) return void list.push(valueText(field, r));
  const outer = r.enter();
  while (!r.done) list.push(valueText(field, r));
  r.leave(outer);
}

function isZero({ kind, type }: FieldSchema, text: string): boolean {
  if (kind === 'message') return false;
  return text === '0' || text === 'false' || text === '""' || text === enumName(type, 0);
}

function valueText(field: FieldSchema, r: Reader): string {
  switch (field.kind) {
    case 'int64':
      return r.int64Text();
    case 'uint64':
      return r.uint64Text();
    case 'int32':
      return String(r.int32());
    case 'uint32':
      return String(r.uint32());
    case 'bool':
      return String(r.bool());
    case 'string':
    case 'bytes':
      return quoted(r.bytes());
    case 'enum': {
      const number = r.int32();
      return enumName(field.type, number) ?? String(number);
    }
    case 'message': {
      const outer = r.enter();
      const text = messageText(field.type, r);
      r.leave(outer);
      return `{${text}}`;
    }
  }
}

export function enumName(type: string, number: number): string | null {
  const names = Object.entries(enumSchemas[type] ?? {});
  return names.find(([, value]) => value === number)?.[0] ?? null;
}

const ESCAPES: ReadonlyMap<number, string> = new Map([
  [0x0a, '\\n'],
  [0x0d, '\\r'],
  [0x09, '\\t'],
  [0x22, '\\"'],
  [0x5c, '\\\\'],
]);
/** The hex escape of each byte value, used for control characters and invalid UTF-8. */
const HEX: readonly string[] = Array.from({ length: 256 }, (_, byte) => `\\x${hex(byte, 2)}`);

function hex(value: number, digits: number): string {
  return value.toString(16).padStart(digits, '0');
}

/**
 * Quotes bytes, escaping control characters and invalid UTF-8. Clients control the input, so it
 * avoids exceptions and per-character decoding, which would make some inputs expensive.
 */
function quoted(bytes: Uint8Array): string {
  const buffer = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  let text = '';
  let shown = 0;
  for (let at = 0; at < buffer.length;) {
    const length = characterBytes(buffer, at);
    const escaped = escapeOf(buffer, at, length);
    if (escaped !== null) {
      if (shown < at) text += buffer.toString('utf8', shown, at);
      text += escaped;
      shown = at + Math.max(length, 1);
    }
    at += Math.max(length, 1);
  }
  if (shown < buffer.length) text += buffer.toString('utf8', shown);
  return `"${text}"`;
}

/**
 * Returns the escape for the character at `at`, or `null` if it needs none. `length` is the
 * character's size in bytes, or 0 for invalid UTF-8.
 */
function escapeOf(bytes: Uint8Array, at: number, length: number): string | null {
  const first = bytes[at] ?? 0;
  if (length === 0) return HEX[first] ?? '';
  if (length === 1) {
    const isControl = first < 0x20 || first === 0x7f;
    return ESCAPES.get(first) ?? (isControl ? (HEX[first] ?? '') : null);
  }
  const second = bytes[at + 1] ?? 0;
  return first === 0xc2 && second < 0xa0 ? `\\u${hex(second, 4)}` : null;
}

/** Returns the length of the UTF-8 sequence at `at`, or 0 if it is invalid. */
function characterBytes(bytes: Uint8Array, at: number): number {
  const first = bytes[at] ?? 0;
  if (first < 0x80) return 1;
  if (first < 0xc2 || first > 0xf4) return 0;
  const length = first >= 0xf0 ? 4 : first >= 0xe0 ? 3 : 2;
  for (let i = 1; i < length; i++) if (((bytes[at + i] ?? 0) & 0xc0) !== 0x80) return 0;
  const second = bytes[at + 1] ?? 0;
  // Reject overlong encodings, surrogates and code points above U+10FFFF.
  if (first === 0xe0 && second < 0xa0) return 0;
  if (first === 0xed && second > 0x9f) return 0;
  if (first === 0xf0 && second < 0x90) return 0;
  return first === 0xf4 && second > 0x8f ? 0 : length;
}
