/**
 * Transcodes directly between JSON and protobuf bytes using the schema tables, so the gateway needs
 * no encoders of its own. It follows protojson as etcd configures it: output uses proto field names
 * and omits zero values, and input accepts both spellings and ignores unknown fields.
 *
 * 64-bit integers keep their full precision.
 */

import { isUtf8 } from 'node:buffer';
import { assert, must } from '../base/assert.ts';
import { allocate } from '../base/copy-pool.ts';
import { enumSchemas, messageSchemas } from './gen/schema.ts';
import { JsonScanner } from './json-scanner.ts';
import { base64Text, integerFromText } from './json-values.ts';
import { PieceReader } from './piece-reader.ts';
import type { FieldSchema } from './schema.ts';
import { DecodeError, Reader, Writer } from './wire.ts';

interface FieldPlan extends FieldSchema {
  /** The field's index in its message, which determines the order of JSON keys. */
  readonly position: number;
  readonly tag: number;
  readonly tagBytes: number;
  readonly quoted: string;
  /** Maps between enum numbers and names. Both are empty unless the field is an enum. */
  readonly enumNames: ReadonlyMap<number, string>;
  readonly enumNumbers: ReadonlyMap<string, number>;
  /**
   * The field tables of a nested message's type. Set on first use, since types can be recursive.
   */
  plan: MessagePlan | null;
}

interface MessagePlan {
  readonly name: string;
  readonly fields: readonly FieldPlan[];
  readonly byNumber: ReadonlyMap<number, FieldPlan>;
  readonly byName: ReadonlyMap<string, FieldPlan>;
}

const WIRE_TYPES: Readonly<Record<string, number>> = { string: 2, bytes: 2, message: 2 };
/** The nesting limit. protojson allows 10 000, but etcd rejects nesting beyond --max-txn-ops. */
const DEPTH_MAX = 1000;
const FIELDS_MAX = 31;

const plans = new Map<string, MessagePlan>();

function planOf(name: string): MessagePlan {
  const known = plans.get(name);
  if (known !== undefined) return known;
  const schema = must(messageSchemas[name], 'the message has a schema');
  assert(schema.length <= FIELDS_MAX, 'the fields of a message fit into a bit set');
  const fields = schema.map((field, position): FieldPlan => {
    const values = Object.entries(
      field.kind === 'enum' ? must(enumSchemas[field.type], 'a known enum') : {},
    );
    return {
      ...field,
      position,
      tag: (field.number << 3) | (WIRE_TYPES[field.kind] ?? 0),
      tagBytes: field.number < 16 ? 1 : 2,
      quoted: `"${field.name}":`,
      enumNames: new Map(values.map(([text, value]) => [value, text])),
      enumNumbers: new Map(values),
      plan: null,
    };
  });
  const byName = new Map<string, FieldPlan>();
  for (const field of fields) byName.set(field.json, field).set(field.name, field);
  const plan: MessagePlan = {
    name,
    fields,
    byNumber: new Map(fields.map((field) => [field.number, field])),
    byName,
  };
  plans.set(name, plan);
  return plan;
}

function planOfField(field: FieldPlan): MessagePlan {
  field.plan ??= planOf(field.type);
  return field.plan;
}

/** The JSON text of an encoded message. */
export function jsonFromWire(message: string, bytes: Uint8Array): string {
  return printMessage(planOf(message), new Reader(bytes));
}

/** The target length of one chunk of JSON output. It is a multiple of 3, for base64. */
const CHUNK_LENGTH = 96 * 1024;

/**
 * Returns the JSON of `part`, an encoded nested message of the type `message`, such as a
 * `KeyValue`. Several responses may share the result.
 */
type SharedJson = (message: string, part: Uint8Array) => Buffer;

/**
 * Like `jsonFromWire`, but takes the message in parts, and yields the text in chunks. The message
 * must be canonically encoded, because fields are printed in wire order.
 */
export function* jsonChunks(
  message: string,
  { parts, length }: { readonly parts: Iterable<Uint8Array>; readonly length: number },
  shared?: SharedJson,
): Generator<Buffer, void, void> {
  let text = '';
  for (const part of printParts(planOf(message), new PieceReader(parts), length, shared)) {
    const isText = typeof part === 'string';
    if (isText) text += part;
    if (isText && text.length < CHUNK_LENGTH) continue;
    const chunk = bytesOf(text);
    text = '';
    if (chunk.length > 0) yield chunk;
    if (!isText) yield part;
  }
  if (text !== '') yield bytesOf(text);
}

/** Unlike `Buffer.from`, this keeps a long text out of Node's pool, so that queuing needs no copy. */
function bytesOf(text: string): Buffer {
  const bytes = allocate(Buffer.byteLength(text));
  bytes.write(text);
  return bytes;
}

function* printParts(
  plan: MessagePlan,
  pieces: PieceReader,
  end: number,
  shared: SharedJson | undefined,
): Generator<string | Buffer, void, void> {
  yield '{';
  let last: FieldPlan | null = null;
  while (pieces.offset < end) {
    const r = pieces.current();
    const tag = r.tag();
    const field = plan.byNumber.get(tag >>> 3);
    if (field === undefined || tag !== field.tag) {
      pieces.discard(tag);
      continue;
    }
    if (field === last) yield ',';
    else {
      if (last !== null) yield last.repeated ? '],' : ',';
      yield field.repeated ? `${field.quoted}[` : field.quoted;
    }
    last = field;
    const mayBeLong = field.kind === 'message' || field.kind === 'bytes';
    if (!mayBeLong || r.isNextWithin(CHUNK_LENGTH)) yield printValue(field, r);
    else yield* printLong(field, pieces, r.uint32(), shared);
  }
  yield last?.repeated === true ? ']}' : '}';
}

function* printLong(
  field: FieldPlan,
  pieces: PieceReader,
  length: number,
  shared: SharedJson | undefined,
): Generator<string | Buffer, void, void> {
  if (field.kind === 'message') {
    const part = shared && pieces.takePart(length);
    if (shared && part) yield shared(field.type, part);
    else yield* printParts(planOfField(field), pieces, pieces.offset + length, shared);
    return;
  }
  const value = pieces.current().take(length);
  yield '"';
  for (let at = 0; at < length; at += CHUNK_LENGTH) {
    yield value.toString('base64', at, at + CHUNK_LENGTH);
  }
  yield '"';
}

function printMessage(plan: MessagePlan, r: Reader): string {
  const values: (string | undefined)[] = new Array(plan.fields.length);
  while (!r.done) {
    const tag = r.tag();
    const field = plan.byNumber.get(tag >>> 3);
    if (field === undefined) {
      r.discard(tag);
    } else if (tag === field.tag) {
      const value = printValue(field, r);
      if (field.repeated) append(values, field, value);
      else values[field.position] = value;
    } else if (field.repeated && (tag & 7) === 2 && (field.tag & 7) === 0) {
      const outer = r.enter();
      while (!r.done) append(values, field, printValue(field, r));
      r.leave(outer);
    } else {
      // A field with an unexpected wire type is skipped like an unknown field.
      r.discard(tag);
    }
  }
  let text = '{';
  for (const field of plan.fields) {
    const value = values[field.position];
    if (value === undefined) continue;
    if (text.length > 1) text += ',';
    text += field.repeated ? `${field.quoted}[${value}]` : field.quoted + value;
  }
  return `${text}}`;
}

function append(values: (string | undefined)[], field: FieldPlan, value: string): void {
  const before = values[field.position];
  values[field.position] = before === undefined ? value : `${before},${value}`;
}

function printValue(field: FieldPlan, r: Reader): string {
  switch (field.kind) {
    case 'int64':
      return `"${r.int64Text()}"`;
    case 'uint64':
      return `"${r.uint64Text()}"`;
    case 'int32':
      return String(r.int32());
    case 'uint32':
      return String(r.uint32());
    case 'bool':
      return r.bool() ? 'true' : 'false';
    case 'string':
      return JSON.stringify(r.string());
    case 'bytes':
      return `"${r.base64()}"`;
    case 'enum': {
      const number = r.int32();
      const name = field.enumNames.get(number);
      return name === undefined ? String(number) : `"${name}"`;
    }
    case 'message': {
      const outer = r.enter();
      const text = printMessage(planOfField(field), r);
      r.leave(outer);
      return text;
    }
  }
}

const writer = new Writer();

/**
 * Transcodes the first JSON value in `body` to protobuf and ignores the rest. An empty body is an
 * empty message. Throws `DecodeError` with the message of etcd's protojson.
 */
export function wireFromJson(message: string, body: Buffer): Uint8Array {
  const text = body.toString('utf8');
  const scanner = new JsonScanner(text, text.includes('\ufffd') && !isUtf8(body));
  const w = writer.reset();
  if (!scanner.atEnd()) parseMessage(planOf(message), scanner, w, 0);
  return w.finish();
}

function parseMessage(plan: MessagePlan, scanner: JsonScanner, w: Writer, depth: number): void {
  if (depth > DEPTH_MAX) throw new DecodeError('proto: exceeded max recursion depth');
  scanner.open('{');
  let seen = 0;
  let oneofs: Set<string> | null = null;
  while (scanner.more('}')) {
    const at = scanner.position;
    const name = scanner.name();
    scanner.expect(':');
    const field = plan.byName.get(name);
    if (field === undefined) {
      scanner.skipValue();
      continue;
    }
    const bit = 1 << field.position;
    if ((seen & bit) !== 0) throw scanner.error(at, `duplicate field ${scanner.rawAt(at)}`);
    seen |= bit;
    // `null` leaves a field unset, so it does not count as setting a oneof.
    if (scanner.skipNull()) continue;
    if (field.oneof !== '') {
      oneofs ??= new Set();
      if (oneofs.has(field.oneof)) {
        const oneof = `oneof ${plan.name}.${field.oneof}`;
        throw scanner.error(at, `error parsing ${scanner.rawAt(at)}, ${oneof} is already set`);
      }
      oneofs.add(field.oneof);
    }
    if (field.repeated) parseList(field, scanner, w, depth);
    else parseField(field, scanner, w, depth);
  }
}

function parseList(field: FieldPlan, scanner: JsonScanner, w: Writer, depth: number): void {
  scanner.open('[');
  while (scanner.more(']')) parseField(field, scanner, w, depth);
}

function parseField(field: FieldPlan, scanner: JsonScanner, w: Writer, depth: number): void {
  if (field.kind === 'message') {
    w.uint32(field.tag);
    const start = w.open();
    parseMessage(planOfField(field), scanner, w, depth + 1);
    w.close(start);
    return;
  }
  scanner.scalar();
  const start = w.length;
  if (parseScalar(field, scanner, w)) {
    // The canonical encoding omits default values, which appear as a tag and one zero byte.
    const isDefault = w.length === start + field.tagBytes + 1 && w.endsWithZero;
    if (isDefault && !field.repeated && field.oneof === '') w.truncate(start);
    return;
  }
  const at = scanner.tokenStart;
  const text = `invalid value for ${field.kind} field ${field.json}: ${scanner.rawAt(at)}`;
  throw scanner.error(at, text);
}

/** Writes the current token as the field's value. Returns false if it is invalid for the field. */
function parseScalar(field: FieldPlan, scanner: JsonScanner, w: Writer): boolean {
  const { tokenKind, tokenText } = scanner;
  switch (field.kind) {
    case 'string':
      if (tokenKind !== 'string') return false;
      w.uint32(field.tag);
      w.string(tokenText);
      return true;
    case 'bytes': {
      const digits = tokenKind === 'string' ? base64Text(tokenText) : null;
      if (digits === null) return false;
      w.uint32(field.tag);
      w.base64(digits);
      return true;
    }
    case 'bool':
      if (tokenKind !== 'word' || tokenText === 'null') return false;
      w.uint32(field.tag);
      w.bool(tokenText === 'true');
      return true;
    case 'enum':
      return parseEnum(field, scanner, w);
    case 'message':
      return false;
    default: {
      const isNumber = tokenKind === 'number' || tokenKind === 'string';
      const value = isNumber ? integerFromText(tokenText, field.kind) : null;
      if (value === null) return false;
      w.uint32(field.tag);
      w.int64Exact(value);
      return true;
    }
  }
}

function parseEnum(field: FieldPlan, { tokenKind, tokenText }: JsonScanner, w: Writer): boolean {
  let value: number | undefined;
  if (tokenKind === 'string') {
    value = field.enumNumbers.get(tokenText);
    // An unknown enum name is not an error: the field is skipped.
    if (value === undefined) return true;
  } else if (tokenKind === 'number') {
    const number = integerFromText(tokenText, 'int32');
    if (number !== null) value = Number(number);
  }
  if (value === undefined) return false;
  w.uint32(field.tag);
  w.int64(value);
  return true;
}
