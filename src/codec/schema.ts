/**
 * The shape of the generated tables: what the JSON transcoder knows of a message (`gen/schema.ts`),
 * and what every transport, check and log knows of a method (`gen/methods.ts`).
 */

import type { Reader, Writer } from './wire.ts';

export type FieldKind =
  | 'int64'
  | 'uint64'
  | 'int32'
  | 'uint32'
  | 'bool'
  | 'string'
  | 'bytes'
  | 'enum'
  | 'message';

export interface FieldSchema {
  readonly number: number;
  /** The name in the .proto file, which etcd's gateway prints. */
  readonly name: string;
  /** protobuf's lowerCamelCase name, which etcd's gateway also reads. */
  readonly json: string;
  readonly kind: FieldKind;
  /** Full name of the message or enum; empty for scalars. */
  readonly type: string;
  readonly repeated: boolean;
  /** Name of the oneof; empty when outside of one. */
  readonly oneof: string;
  /** The audit log tells it. */
  readonly audited: boolean;
}

/** Fields in declaration order, which is the order of keys in etcd's JSON. */
export type MessageSchema = readonly FieldSchema[];

export type EnumSchema = { readonly [name: string]: number };

/** A message on the wire. What it holds is known where the table is used with its own types. */
interface Codec {
  readonly type: string;
  readonly encode: (w: Writer, message: never) => void;
  readonly decode: (r: Reader) => unknown;
}

/** The words of `proto/extpb/rule.proto`, which says what they mean. */
export interface MethodSchema {
  /** Full name, `etcdserverpb.KV`. */
  readonly service: string;
  readonly name: string;
  /** `/etcdserverpb.KV/Put`: by this name a call is told in the log and in the metrics. */
  readonly path: string;
  readonly kind: 'unary' | 'server-stream' | 'bidi';
  readonly callers: 'NOBODY' | 'ANYBODY' | 'USERS' | 'ROOT' | 'KEYS';
  readonly judgedWithin: boolean;
  readonly learner: 'NEVER' | 'ALWAYS' | 'SERIALIZABLE';
  readonly post: readonly string[];
  readonly work: string;
  readonly repeatable: boolean;
  readonly request: Codec;
  readonly response: Codec;
}

export type ServiceSchema = { readonly [name: string]: MethodSchema };
