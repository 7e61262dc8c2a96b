/**
 * Every RPC of etcd as a client calls it, from the generated table of methods. It knows nothing of
 * connections.
 */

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
 * A request as a caller writes it. Keys are strings with one character per byte, ids are bigints,
 * and what is left out has protobuf's default.
 */
export type Given<Req> = { readonly [F in keyof Req]?: Plain<Req[F]> };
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
          : Given<T>;

export interface Method<Req, Res> {
  /** Without the leading slash. */
  readonly path: string;
  /** Carrying it out twice does no harm. */
  readonly isRepeatable: boolean;
  readonly isBidi: boolean;
  /** The request with no field set. */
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

export function methodOf<R extends MethodSchema>(row: R): MethodOf<R> {
  const { request, response } = row;
  // Made when it is called: a program uses few methods, and a command mostly one.
  let empty: object | undefined;
  const defaults = (): object => {
    empty ??= decode(request.decode, new Uint8Array(0)) as object;
    return empty;
  };
  return {
    path: row.path.slice(1),
    isRepeatable: row.repeatable,
    isBidi: row.kind === 'bidi',
    defaults,
    encode: (given) => encode(request.encode, { ...defaults(), ...given } as never),
    decode: (bytes) => decode(response.decode, bytes) as ResponseOf<R>,
  };
}

const rows = { ...KV, ...Lease, ...Cluster, ...Maintenance, ...Auth, ...Lock, ...Election };
type Rows = typeof rows;
type UnaryMethods = {
  readonly [N in keyof Rows as Rows[N]['kind'] extends 'unary' ? Uncapitalize<N> : never]: MethodOf<
    Rows[N]
  >;
};

/** By their names in the API: `MemberAdd` is `memberAdd`. */
export const unaryMethods = {
  ...(Object.fromEntries(
    Object.values(rows)
      .filter(({ kind }) => kind === 'unary')
      .map((row) => [row.name.slice(0, 1).toLowerCase() + row.name.slice(1), methodOf(row)]),
  ) as unknown as UnaryMethods),
  // A stream, used for one request and its response.
  leaseKeepAlive: methodOf(Lease.LeaseKeepAlive),
};

export const streamMethods = {
  rangeStream: methodOf(KV.RangeStream),
  watch: methodOf(Watch.Watch),
  leaseKeepAlives: methodOf(Lease.LeaseKeepAlive),
  snapshot: methodOf(Maintenance.Snapshot),
  observe: methodOf(Election.Observe),
};
