/**
 * Messages as Go's encoding/json prints their structs, which is not protobuf's JSON: numbers bare,
 * enums as numbers, zeros left out, and the characters of HTML escaped.
 */

import { must } from '../base/assert.ts';
import { messageSchemas } from '../codec/gen/schema.ts';
import type { FieldSchema } from '../codec/schema.ts';
import { Reader } from '../codec/wire.ts';

/** Ids that `--hex` turns into text. */
const IDS = ['cluster_id', 'member_id', 'ID'];

/** Limit: V8's strings hold 512 MiB, and a response can be larger. */
const JOINED_LENGTH_MAX = 128 << 20;

/** JSON text in consecutive pieces. */
export type JsonPieces = readonly string[];

/** `message`: its full name, of which `bytes` are the encoding. */
export function goJsonPieces(message: string, bytes: Uint8Array, hexIds = false): JsonPieces {
  return printed(message, new Reader(bytes), hexIds);
}

/** For a message that is known to be small. */
export function goJson(message: string, bytes: Uint8Array): string {
  return goJsonPieces(message, bytes).join('');
}

export function goJsonArray(items: readonly (string | JsonPieces)[]): JsonPieces {
  return enclosed('[', items, ']');
}

function enclosed(open: string, items: readonly (string | JsonPieces)[], end: string): JsonPieces {
  const pieces = [open];
  let length = 0;
  for (const item of items) {
    if (pieces.length > 1) pieces.push(',');
    for (const piece of typeof item === 'string' ? [item] : item) {
      pieces.push(piece);
      length += piece.length;
    }
  }
  pieces.push(end);
  return length <= JOINED_LENGTH_MAX ? [pieces.join('')] : pieces;
}

export function goJsonString(text: string): string {
  return JSON.stringify(text).replace(
    /[<>&\u2028\u2029]/g,
    (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}

/** An object of texts that are JSON already; undefined ones are left out. */
export function goJsonObject(fields: Readonly<Record<string, string | undefined>>): string {
  const present = Object.entries(fields).filter(([, value]) => value !== undefined);
  return `{${present.map(([name, value]) => `"${name}":${value}`).join(',')}}`;
}

function printed(message: string, reader: Reader, hexIds: boolean): JsonPieces {
  const schema = must(messageSchemas[message], 'the message has a schema');
  const values = new Map<FieldSchema, (string | JsonPieces)[]>();
  while (!reader.done) {
    const tag = reader.tag();
    const field = schema.find(({ number }) => number === tag >>> 3);
    if (field === undefined) {
      reader.discard(tag);
      continue;
    }
    const found = values.get(field) ?? [];
    if (!field.repeated) found.length = 0;
    found.push(valueText(field, reader, hexIds));
    values.set(field, found);
  }
  const parts = schema.flatMap((field) => {
    const found = values.get(field);
    if (found === undefined) return [];
    const [open, end] = field.repeated ? ['[', ']'] : ['', ''];
    return [enclosed(`"${field.name}":${open}`, found, end)];
  });
  // Go keeps what is one of several in a field of its own.
  const [{ oneof } = { oneof: '' }] = schema;
  if (oneof === '') return enclosed('{', parts, '}');
  return enclosed(`{"${oneof[0]?.toUpperCase()}${oneof.slice(1)}":{`, parts, '}}');
}

function valueText(
  { name, kind, type }: FieldSchema,
  reader: Reader,
  hexIds: boolean,
): string | JsonPieces {
  switch (kind) {
    case 'int64':
      return reader.int64Text();
    case 'uint64':
      if (hexIds && IDS.includes(name)) return `"${reader.uint64Exact().toString(16)}"`;
      return reader.uint64Text();
    case 'int32':
    case 'enum':
      return String(reader.int32());
    case 'uint32':
      return String(reader.uint32());
    case 'bool':
      return String(reader.bool());
    case 'string':
      return goJsonString(reader.string());
    case 'bytes':
      return `"${reader.base64()}"`;
    case 'message': {
      const outer = reader.enter();
      const text = printed(type, reader, hexIds);
      reader.leave(outer);
      return text;
    }
  }
}
