/**
 * Prints responses in the `--write-out` formats, byte for byte as etcdctl does. Each command
 * supplies its human-readable formats; JSON and protobuf are derived from the message.
 */

import { bytesFromKey, hexId } from '../../base/types.ts';
import * as messages from '../../codec/gen/etcdserverpb.ts';
import { decodeKeyValue } from '../../codec/key-value.ts';
import { encode, type Writer } from '../../codec/wire.ts';
import { goQuoteBytes } from '../../config/go-text.ts';
import { type Call, CommandError, Exit } from '../commands/command.ts';
import { type Table, tableText } from '../commands/table.ts';
import { goJson, goJsonChunks, type JsonChunks } from './go-json.ts';
import { bytesOfWord } from './words.ts';

/** A chunk of output: text, or raw bytes that need not be valid UTF-8. */
export type Part = string | Uint8Array;

type Responses = {
  [K in keyof typeof messages as K extends `encode${infer N}Response`
    ? N
    : never]: (typeof messages)[K] extends (w: Writer, message: infer M) => void ? M : never;
};
type Name = keyof Responses;

export interface Formatters {
  readonly simple: () => readonly Part[];
  /**
   * Every format but `simple` is optional. As in etcd's etcdctl, asking for an unsupported format
   * fails only after the RPC has run.
   */
  readonly fields?: () => readonly Part[];
  readonly table?: () => Table;
  readonly json?: () => string | JsonChunks;
  readonly protobuf?: () => Uint8Array;
}

export function show({ flag, out }: Call, shown: Formatters): void {
  const format = flag('write-out');
  const unsupported = (): CommandError =>
    new CommandError(Exit.BAD_FEATURE, `${format} not supported as output format`);
  const text = (parts: readonly Part[]): void => {
    const chunks = parts.map((part) => (typeof part === 'string' ? bytesOfWord(part) : part));
    if (chunks.length > 0) out(Buffer.concat(chunks));
  };
  const { simple, fields, table, json, protobuf } = shown;
  if (format === 'simple') text(simple());
  else if (format === 'fields' && fields !== undefined) text(fields());
  else if (format === 'table' && table !== undefined) out(tableText(table()));
  else if (format === 'json' && json !== undefined) text([json(), '\n'].flat());
  else if (format === 'protobuf' && protobuf !== undefined) out(protobuf());
  else throw unsupported();
}

/** Returns the JSON and protobuf formats of a response. Usage: `...message('Put', response)`. */
export function message<N extends Name>(
  name: N,
  response: Responses[N],
  hexIds = false,
): Pick<Formatters, 'json' | 'protobuf'> {
  const bytes = (): Uint8Array => wireOf(name, response);
  return {
    json: () => goJsonChunks(`etcdserverpb.${name}Response`, bytes(), hexIds),
    protobuf: bytes,
  };
}

export function wireOf<N extends Name>(name: N, response: Responses[N]): Uint8Array {
  // `Name` guarantees that the encoder exists, but the compiler cannot type the computed lookup.
  const encoders = messages as unknown as Readonly<Record<string, (w: Writer, m: unknown) => void>>;
  return encode(encoders[`encode${name}Response`] ?? (() => undefined), response);
}

export function headerWire(header: Header): Uint8Array {
  return header === null ? new Uint8Array(0) : encode(messages.encodeResponseHeader, header);
}

export function headerJson(header: Header): string {
  return goJson('etcdserverpb.ResponseHeader', headerWire(header));
}

export function isHex(call: Call): boolean {
  return call.isSet('hex');
}

type Header = messages.ResponseHeader | null;

/** Formats a response header for `--write-out=fields`. */
export function headerFields(header: Header, hex: boolean): string {
  const { clusterId = 0n, memberId = 0n, revision = 0, raftTerm = 0 } = header ?? {};
  const id = (value: bigint): string => (hex ? hexId(value) : String(value));
  const shown = revision > 0 ? `"Revision" : ${revision}\n` : '';
  return (
    `"ClusterID" : ${id(clusterId)}\n"MemberID" : ${id(memberId)}\n` +
    `${shown}"RaftTerm" : ${raftTerm}\n`
  );
}

/** Formats an encoded KeyValue for `--write-out=fields`. */
export function pairFields(prefix: string, encoded: Uint8Array, hex: boolean): string {
  const { key, createRevision, modRevision, version, value, lease } = decodeKeyValue(encoded);
  const shown = Buffer.from(value).toString('latin1');
  return [
    `"${prefix}Key" : ${goQuoteBytes(key)}\n`,
    `"${prefix}CreateRevision" : ${createRevision}\n`,
    `"${prefix}ModRevision" : ${modRevision}\n`,
    `"${prefix}Version" : ${version}\n`,
    `"${prefix}Value" : ${goQuoteBytes(shown)}\n`,
    `"${prefix}Lease" : ${hex ? paddedHex(lease) : lease}\n`,
  ].join('');
}

export function pairLines(encoded: Uint8Array, hex: boolean, valueOnly = false): readonly Part[] {
  const { key, value } = decodeKeyValue(encoded);
  const bytes = bytesFromKey(key);
  const shown = (part: Uint8Array): Part => (hex ? hexBytes(part) : part);
  return [...(valueOnly ? [] : [shown(bytes), '\n']), shown(value), '\n'];
}

function hexBytes(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex').replace(/../g, '\\x$&');
}

/** Formats like Go's %016x. */
export function paddedHex(id: bigint): string {
  const hex = (id < 0n ? -id : id).toString(16);
  return id < 0n ? `-${hex.padStart(15, '0')}` : hex.padStart(16, '0');
}

/** Formats like Go's %16x, which pads with spaces. */
export function spacedHex(id: bigint): string {
  return hexId(id).padStart(16);
}
