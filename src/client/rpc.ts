/** Client-side descriptors of all etcd RPCs, built from the generated method table. */

import type { ClusterId, Key, LeaseId, MemberId } from '../base/types.ts';
import {
  Auth,
  Cluster,
  Election,
  KV,
  Lease,
  Lock,
  Maintenance,
  Watch,
} from '../codec/gen/methods.ts';
import type { MethodSchema } from '../codec/schema.ts';
import { decode, encode, type Reader } from '../codec/wire.ts';

/**
 * A request as the caller passes it. Keys are bytes or strings with one character per byte, IDs are
 * bigints, and omitted fields have protobuf's defaults.
 */
export type PartialRequest<Req> = { readonly [F in keyof Req]?: Plain<Req[F]> };
type Plain<T> = T extends Key
  ? string | Uint8Array
  : T extends LeaseId | MemberId | ClusterId
    ? bigint
    : T extends Uint8Array
      ? Uint8Array | string
      : T extends readonly (infer Item)[]
        ? readonly Plain<Item>[]
        : T extends string | number | boolean | null
          ? T
          : PartialRequest<T>;

export interface Method<Req, Res> {
  /** The gRPC path, without the leading slash. */
  readonly path: string;
  /** Whether the method is idempotent, and so can be retried. */
  readonly isRepeatable: boolean;
  readonly isBidi: boolean;
  /** Returns a request in which every field has its default value. */
  defaults(): object;
  /** Fields that are left out have protobuf's defaults. */
  encode(request: Partial<Req>): Uint8Array;
  decode(response: Uint8Array): Res;
}

type RequestOf<R> = R extends { readonly request: { readonly decode: (r: Reader) => infer Req } }
  ? Req
  : never;
type ResponseOf<R> = R extends { readonly response: { readonly decode: (r: Reader) => infer Res } }
  ? Res
  : never;

type MethodOf<R> = Method<RequestOf<R>, ResponseOf<R>>;

export function methodOf<R extends MethodSchema>(schema: R): MethodOf<R> {
  const { request, response } = schema;
  // Computed lazily, because a program uses few methods and a CLI command usually only one.
  let empty: object | undefined;
  const defaults = (): object => {
    empty ??= decode(request.decode, new Uint8Array(0)) as object;
    return empty;
  };
  return {
    path: schema.path.slice(1),
    isRepeatable: schema.repeatable,
    isBidi: schema.kind === 'bidi',
    defaults,
    encode: (given) => encode(request.encode, { ...defaults(), ...given } as never),
    decode: (bytes) => decode(response.decode, bytes) as ResponseOf<R>,
  };
}

const schemas = { ...KV, ...Lease, ...Cluster, ...Maintenance, ...Auth, ...Lock, ...Election };
type Schemas = typeof schemas;
type UnaryMethods = {
  readonly [N in keyof Schemas as Schemas[N]['kind'] extends 'unary'
    ? Uncapitalize<N>
    : never]: MethodOf<Schemas[N]>;
};

/** The unary methods by camelCase name: `MemberAdd` is `memberAdd`. */
export const unaryMethods = {
  ...(Object.fromEntries(
    Object.values(schemas)
      .filter(({ kind }) => kind === 'unary')
      .map((schema) => [
        schema.name.slice(0, 1).toLowerCase() + schema.name.slice(1),
        methodOf(schema),
      ]),
  ) as unknown as UnaryMethods),
  // A streaming RPC, used here for a single request and response.
  leaseKeepAlive: methodOf(Lease.LeaseKeepAlive),
};

export const streamMethods = {
  rangeStream: methodOf(KV.RangeStream),
  watch: methodOf(Watch.Watch),
  leaseKeepAlives: methodOf(Lease.LeaseKeepAlive),
  snapshot: methodOf(Maintenance.Snapshot),
  observe: methodOf(Election.Observe),
};
