/**
 * Prints messages as Go's encoding/json prints their structs. Unlike protobuf's JSON mapping,
 * integers are unquoted, enums are numeric, and HTML characters are escaped. Zeros are omitted.
 */

import { must } from '../../base/assert.ts';
import { messageSchemas } from '../../codec/gen/schema.ts';
import type { FieldSchema } from '../../codec/schema.ts';
import { Reader } from '../../codec/wire.ts';
import { goJson as goJsonString } from '../../go-forms/json-text.ts';

/** The fields that `--hex` prints as hexadecimal strings. */
const IDS = ['cluster_id', 'member_id', 'ID'];

/** Limit: JSON longer than this is not joined into one string, which V8 limits to 512 MiB. */
const JOINED_LENGTH_MAX = 128 << 20;

/** JSON text in consecutive chunks. */
export type JsonChunks = readonly string[];

/** Converts protobuf `bytes` to JSON. `message` is the fully qualified name of their type. */
export function goJsonChunks(message: string, bytes: Uint8Array, hexIds = false): JsonChunks {
  return printed(message, new Reader(bytes), hexIds);
}

/** Returns the JSON as one string. Use it only for messages that are known to be small. */
export function goJson(message: string, bytes: Uint8Array): string {
  return goJsonChunks(message, bytes).join('');
}

export function goJsonArray(items: readonly (string | JsonChunks)[]): JsonChunks {
  return enclosed('[', items, ']');
}

function enclosed(open: string, items: readonly (string | JsonChunks)[], end: string): JsonChunks {
  const chunks = [open];
  let length = 0;
  for (const item of items) {
    if (chunks.length > 1) chunks.push(',');
    for (const chunk of typeof item === 'string' ? [item] : item) {
      chunks.push(chunk);
      length += chunk.length;
    }
  }
  chunks.push(end);
  return length <= JOINED_LENGTH_MAX ? [chunks.join('')] : chunks;
}

export { goJsonString };

/** Builds a JSON object from values that are already JSON text. Omits undefined values. */
export function goJsonObject(fields: Readonly<Record<string, string | undefined>>): string {
  const present = Object.entries(fields).filter(([, value]) => value !== undefined);
  return `{${present.map(([name, value]) => `"${name}":${value}`).join(',')}}`;
}

function printed(message: string, reader: Reader, hexIds: boolean): JsonChunks {
  const schema = must(messageSchemas[message], 'the message has a schema');
  const values = new Map<FieldSchema, (string | JsonChunks)[]>();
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
  // Go's generated structs wrap a oneof in a field of its own.
  const [{ oneof } = { oneof: '' }] = schema;
  if (oneof === '') return enclosed('{', parts, '}');
  return enclosed(`{"${oneof[0]?.toUpperCase()}${oneof.slice(1)}":{`, parts, '}}');
}

function valueText(
  { name, kind, type }: FieldSchema,
  reader: Reader,
  hexIds: boolean,
): string | JsonChunks {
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
