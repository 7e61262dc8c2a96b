/** Namespaces on the wire: adds a prefix to the keys of requests and strips it from responses. */

import type { Key } from '../../base/types.ts';
import type * as pb from '../../codec/gen/etcdserverpb.ts';
import { decodeKeyValue, encodeKeyValue } from '../../codec/key-value.ts';
import type { Requester } from '../requester.ts';
import { type Method, streamMethods, unaryMethods } from '../rpc.ts';
import { encodeEvent, eventParts } from '../watch/events.ts';
import { endOfPrefix, type KeyRange, NO_END } from './pairs.ts';

/** A comparison whose key already includes its namespace, so no prefix is added. */
export interface FullKeyCompare extends pb.Compare {
  readonly isFullKey: true;
}

export class Prefix {
  readonly #prefix: Key;
  readonly #methods = new Map<string, Method<never, unknown>>();

  constructor(prefix: Key) {
    this.#prefix = prefix;
    const {
      range,
      put,
      deleteRange,
      txn,
      leaseTimeToLive,
      lock,
      unlock,
      campaign,
      proclaim,
      resign,
      leader,
    } = unaryMethods;
    const same = <T>(message: T): T => message;
    const name = <T extends { readonly name?: Key }>(r: T): T => ({
      ...r,
      name: prefix + (r.name ?? ''),
    });
    const prefixLeaderKey = <T extends { readonly leader?: { name: Key; key: Key } | null }>(
      r: T,
    ): T => ({
      ...r,
      leader: r.leader ? name(this.range(r.leader)) : null,
    });
    const kv = <T extends { readonly kv: Uint8Array | null }>(r: T): T => ({
      ...r,
      kv: r.kv && this.#pair(r.kv),
    });
    this.#translate(range, this.range, this.#rangeResponse);
    this.#translate(put, this.range, this.#putResponse);
    this.#translate(deleteRange, this.range, this.#deleteResponse);
    this.#translate(txn, this.#txn, this.#txnResponse);
    this.#translate(streamMethods.rangeStream, this.range, ({ rangeResponse: part }) => ({
      rangeResponse: part && this.#rangeResponse(part),
    }));
    this.#translate(leaseTimeToLive, same, (r) => ({
      ...r,
      keys: r.keys.filter((key) => key.startsWith(prefix)).map(this.#strip),
    }));
    this.#translate(lock, name, (r) => ({ ...r, key: this.#strip(r.key) }));
    this.#translate(unlock, this.range, same);
    this.#translate(campaign, name, ({ header, leader: won }) => ({
      header,
      leader: won && { ...won, name: this.#strip(won.name), key: this.#strip(won.key) },
    }));
    this.#translate(proclaim, prefixLeaderKey, same);
    this.#translate(resign, prefixLeaderKey, same);
    this.#translate(leader, name, kv);
    this.#translate(streamMethods.observe, name, kv);
  }

  /** Wraps `method` to add and strip the prefix. A method without keys is returned unchanged. */
  method<Req, Res>(method: Method<Req, Res>): Method<Req, Res> {
    const inside = this.#methods.get(method.path) as Method<Req, Res> | undefined;
    return inside === undefined ? method : { ...inside, isRepeatable: method.isRepeatable };
  }

  readonly range = <T extends Partial<KeyRange>>(request: T): T => {
    const { key = '', rangeEnd = '' } = request;
    const end =
      rangeEnd === NO_END ? endOfPrefix(this.#prefix) : rangeEnd && this.#prefix + rangeEnd;
    // An empty key stays empty, for the server to reject.
    return { ...request, key: key === '' && end === '' ? '' : this.#prefix + key, rangeEnd: end };
  };

  /** Wraps `watch` to add the prefix to its range and strip it from its events. */
  wrapWatch(watch: Requester['watch']): Requester['watch'] {
    return (request, sink, options) => {
      const message = (response: pb.WatchResponse): void =>
        sink.message({ ...response, events: response.events.map(this.event) });
      // etcd reads the empty key of a watch as the lowest key.
      const outer = this.range({ ...request, key: request.key || NO_END });
      return watch(outer, { message, fail: (error) => sink.fail(error) }, options);
    };
  }

  #translate<Req, Res>(
    method: Method<Req, Res>,
    request: NoInfer<(request: Partial<Req>) => Partial<Req>>,
    response: NoInfer<(response: Res) => Res>,
  ): void {
    this.#methods.set(method.path, {
      ...method,
      encode: (given) => method.encode(request(given)),
      decode: (bytes) => response(method.decode(bytes)),
    });
  }

  readonly #strip = (key: Key): Key => key.slice(this.#prefix.length) as Key;

  readonly #pair = (encoded: Uint8Array): Uint8Array => {
    const pair = decodeKeyValue(encoded);
    return encodeKeyValue({ ...pair, key: this.#strip(pair.key) });
  };

  /** Removes the prefix from the keys of an encoded event. */
  readonly event = (encoded: Uint8Array): Uint8Array => {
    const { type, pair, previous } = eventParts(encoded);
    return encodeEvent({
      type,
      pair: this.#pair(pair),
      previous: previous && this.#pair(previous),
    });
  };

  readonly #rangeResponse = (r: pb.RangeResponse): pb.RangeResponse => ({
    ...r,
    kvs: r.kvs.map(this.#pair),
  });

  readonly #putResponse = (r: pb.PutResponse): pb.PutResponse => ({
    ...r,
    prevKv: r.prevKv && this.#pair(r.prevKv),
  });

  readonly #deleteResponse = (r: pb.DeleteRangeResponse): pb.DeleteRangeResponse => ({
    ...r,
    prevKvs: r.prevKvs.map(this.#pair),
  });

  readonly #txnResponse = (r: pb.TxnResponse): pb.TxnResponse => ({
    ...r,
    responses: r.responses.map(({ response }) => ({ response: this.#result(response) })),
  });

  readonly #txn = ({
    compare = [],
    success = [],
    failure = [],
  }: Partial<pb.TxnRequest>): pb.TxnRequest => ({
    compare: compare.map((one) => ('isFullKey' in one ? one : this.range(one))),
    success: success.map(this.#operation),
    failure: failure.map(this.#operation),
  });

  readonly #operation = ({ request }: pb.RequestOp): pb.RequestOp => {
    if (request === null) return { request };
    const value =
      request.case === 'requestTxn' ? this.#txn(request.value) : this.range(request.value);
    return { request: { case: request.case, value } } as pb.RequestOp;
  };

  #result(response: pb.ResponseOp['response']): pb.ResponseOp['response'] {
    switch (response?.case) {
      case 'responseRange':
        return { ...response, value: this.#rangeResponse(response.value) };
      case 'responsePut':
        return { ...response, value: this.#putResponse(response.value) };
      case 'responseDeleteRange':
        return { ...response, value: this.#deleteResponse(response.value) };
      case 'responseTxn':
        return { ...response, value: this.#txnResponse(response.value) };
      default:
        return null;
    }
  }
}

export function prefixed(parent: Requester, key: Key): Requester {
  const prefix = new Prefix(key);
  const { runtime, waits, timeoutMs } = parent;
  return {
    runtime,
    waits,
    timeoutMs,
    prefix: parent.prefix + key,
    call: (method, request, options) => parent.call(prefix.method(method), request, options),
    watch: prefix.wrapWatch((request, sink, options) => parent.watch(request, sink, options)),
  };
}
