/** Implements `client.rpc`. It validates requests, because the generated encoders do not. */

import { inspect, types } from 'node:util';
import { keyFromBytes } from '../base/types.ts';
import { decodePermission, decodeUserAddOptions } from '../codec/gen/authpb.ts';
import * as pb from '../codec/gen/etcdserverpb.ts';
import { decodeLeaderKey } from '../codec/gen/v3electionpb.ts';
import { decode, type Reader } from '../codec/wire.ts';
import { checkCalls, checkFields, type Signature } from './arguments.ts';
import { CALL_OPTIONS, type CallOptions, oneOf } from './options.ts';
import type { Streamer } from './requester.ts';
import { type Method, type PartialRequest, streamMethods, unaryMethods } from './rpc.ts';
import { type Requests, streamOf } from './transport/stream.ts';

type Unary<M> =
  M extends Method<infer Req, infer Res>
    ? (request?: PartialRequest<Req>, options?: CallOptions) => Promise<Res>
    : never;
type Stream<M> =
  M extends Method<infer Req, infer Res>
    ? (
        requests: Iterable<PartialRequest<Req>> | AsyncIterable<PartialRequest<Req>>,
        options?: CallOptions,
      ) => AsyncGenerator<Res, void, undefined>
    : never;

/**
 * Every RPC, with the messages of etcd's protocol in camelCase. Keys are bytes, or strings with one
 * character per byte; ids are bigints; omitted fields have protobuf's defaults. Pairs and events in
 * responses are protobuf bytes: read them with `decodeKeyValue` and `decodeWatchEvent`.
 *
 * A unary method takes a request and `CallOptions`, and returns a promise. The streaming methods
 * (`watch`, `leaseKeepAlives`, `rangeStream`, `snapshot` and `observe`) take an iterable of
 * requests, and return an async generator. A field that is unknown, or has the wrong type, causes a
 * `TypeError`.
 *
 * @example
 * ```ts
 * import { decodeKeyValue } from 'etcd-node';
 *
 * const { kvs } = await client.rpc.range({ key: 'a', rangeEnd: 'b', minModRevision: 2 });
 * console.log(kvs.map(decodeKeyValue));
 * ```
 */
export type Rpc = { readonly [N in keyof typeof unaryMethods]: Unary<(typeof unaryMethods)[N]> } & {
  readonly [N in keyof typeof streamMethods]: Stream<(typeof streamMethods)[N]>;
};

export function rpcOf(connection: Streamer): Rpc {
  const calls = Object.entries<Method<object, unknown>>(unaryMethods).map(([name, method]) => [
    name,
    async (request = {}, options?: CallOptions) =>
      connection.call(method, checkedMessage(name, request, method.defaults()), options),
  ]);
  const streams = Object.entries<Method<object, unknown>>(streamMethods).map(([name, method]) => {
    const encode = (request: object): Uint8Array =>
      method.encode(checkedMessage(name, request, method.defaults()));
    return [
      name,
      (requests: Requests<object>, options?: CallOptions) =>
        streamOf(connection, { ...method, encode }, requests, options),
    ];
  });
  const rpc = Object.fromEntries([...calls, ...streams]);
  const signature: Signature = [1, CALL_OPTIONS];
  checkCalls('rpc.', rpc, Object.fromEntries(Object.keys(rpc).map((name) => [name, signature])));
  return rpc as Rpc;
}

/** Describes a field's type: by its default value for a scalar, or by its decoder for a message. */
type Shape = string | number | bigint | Uint8Array | ((reader: Reader) => object);

const EMPTY = new Uint8Array(0);

/** The types of the fields whose default value (null or an empty list) does not reveal the type. */
const NESTED: Readonly<Record<string, Shape>> = {
  compare: pb.decodeCompare,
  success: pb.decodeRequestOp,
  failure: pb.decodeRequestOp,
  perm: decodePermission,
  options: decodeUserAddOptions,
  leader: decodeLeaderKey,
  peerUrls: '',
  filters: 0,
};

const UNIONS: Readonly<Record<string, Readonly<Record<string, Shape>>>> = {
  request: {
    requestRange: pb.decodeRangeRequest,
    requestPut: pb.decodePutRequest,
    requestDeleteRange: pb.decodeDeleteRangeRequest,
    requestTxn: pb.decodeTxnRequest,
  },
  requestUnion: {
    createRequest: pb.decodeWatchCreateRequest,
    cancelRequest: pb.decodeWatchCancelRequest,
    progressRequest: pb.decodeWatchProgressRequest,
  },
  targetUnion: { version: 0, createRevision: 0, modRevision: 0, value: EMPTY, lease: 0n },
};

const KEY_PATH = /\.(key|rangeEnd)$|(lock|campaign|leader|observe)\.name$/;

function checkedMessage(path: string, given: unknown, defaults: object): object {
  if (typeof given !== 'object' || given === null) throw mismatch(path, 'an object', given);
  const message: Record<string, unknown> = { ...defaults };
  for (const [name, value] of Object.entries(given)) {
    if (value === undefined || value === null) continue;
    const fallback = oneOf(`a field of rpc.${path}`, name, message);
    const at = `${path}.${name}`;
    const cases = UNIONS[name];
    if (cases !== undefined) {
      const shape = oneOf(`rpc.${at}.case`, value.case, cases);
      checkFields(`rpc.${at}`, value, ['case', 'value']);
      message[name] = { case: value.case, value: checkedValue(at, value.value, shape) };
    } else if (Array.isArray(fallback)) {
      if (!Array.isArray(value)) throw mismatch(at, 'an array', value);
      message[name] = value.map((item) => checkedValue(at, item, NESTED[name]));
    } else message[name] = checkedValue(at, value, fallback ?? NESTED[name]);
  }
  return message;
}

function checkedValue(path: string, value: unknown, shape: unknown): unknown {
  switch (typeof shape) {
    case 'function':
      return checkedMessage(path, value, decode(shape as (reader: Reader) => object, EMPTY));
    case 'object':
      if (typeof value === 'string') return Buffer.from(value);
      if (types.isUint8Array(value)) return value;
      throw mismatch(path, 'text or bytes', value);
    case 'bigint':
      if (typeof value === 'bigint' || Number.isSafeInteger(value)) return BigInt(value as number);
      throw mismatch(path, 'a bigint', value);
    case 'number':
      if (typeof value === 'bigint' || Number.isInteger(value)) return Number(value);
      throw mismatch(path, 'an integer', value);
    default:
      if (KEY_PATH.test(path)) return checkedKey(path, value);
      if (typeof value === typeof shape) return value;
      throw mismatch(path, `a ${typeof shape}`, value);
  }
}

function checkedKey(path: string, value: unknown): string {
  if (types.isUint8Array(value)) return keyFromBytes(value);
  if (typeof value === 'string' && !/[\u0100-\uffff]/.test(value)) return value;
  throw mismatch(path, 'bytes or a string with one character per byte', value);
}

function mismatch(path: string, expected: string, value: unknown): TypeError {
  return new TypeError(`rpc.${path} must be ${expected}, not ${inspect(value)}`);
}
