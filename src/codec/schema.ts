/**
 * The types of the generated tables: message schemas for the JSON transcoder (`gen/schema.ts`), and
 * method descriptions for the transports, access checks and logs (`gen/methods.ts`).
 */

import type { Reader, Writer } from './wire.ts';

type FieldKind =
  'int64' | 'uint64' | 'int32' | 'uint32' | 'bool' | 'string' | 'bytes' | 'enum' | 'message';

export interface FieldSchema {
  readonly number: number;
  /** The name in the .proto file, which etcd's gateway prints. */
  readonly name: string;
  /** protobuf's lowerCamelCase name, which etcd's gateway also reads. */
  readonly json: string;
  readonly kind: FieldKind;
  /** The full name of the field's message or enum type, or '' for a scalar field. */
  readonly type: string;
  readonly repeated: boolean;
  /** The name of the oneof that contains the field, or '' if there is none. */
  readonly oneof: string;
  /** Whether the field is included in the audit log. */
  readonly audited: boolean;
}

/** Fields in declaration order, which is the order of keys in etcd's JSON. */
export type MessageSchema = readonly FieldSchema[];

export type EnumSchema = { readonly [name: string]: number };

/** The type-erased encoder and decoder of a message. The generated table has the exact types. */
interface Codec {
  readonly type: string;
  readonly encode: (w: Writer, message: never) => void;
  readonly decode: (r: Reader) => unknown;
}

/** Describes an RPC method. `proto/extpb/rule.proto` documents its options, such as `callers`. */
export interface MethodSchema {
  /** The full name of the method's service, such as `etcdserverpb.KV`. */
  readonly service: string;
  readonly name: string;
  /** The gRPC path, such as `/etcdserverpb.KV/Put`. It names the method in logs and metrics. */
  readonly path: string;
  readonly kind: 'unary' | 'server-stream' | 'bidi';
  readonly callers: 'NOBODY' | 'ANYBODY' | 'USERS' | 'ROOT' | 'KEYS';
  readonly checksAccess: boolean;
  readonly learner: 'NEVER' | 'ALWAYS' | 'SERIALIZABLE';
  readonly post: readonly string[];
  readonly work: string;
  readonly repeatable: boolean;
  readonly request: Codec;
  readonly response: Codec;
}

export type ServiceSchema = { readonly [name: string]: MethodSchema };
