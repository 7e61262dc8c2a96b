/**
 * Formats KV, lease and watch calls for the timeline. The contents of other RPCs are not shown,
 * because they may include passwords.
 */

import { hexId, type Key, type LeaseId } from '../../base/types.ts';
import {
  endOfPrefix,
  type KeyValue,
  keyTextOf,
  NO_END,
  pairOf,
  textOf,
} from '../../client/kv/pairs.ts';
import { eventOf } from '../../client/watch/events.ts';
import * as pb from '../../codec/gen/etcdserverpb.ts';
import { decode } from '../../codec/wire.ts';
import type { Detail } from './trace.ts';

const TEXT_CHARACTERS_MAX = 60;
const ITEMS_MAX = 5;
/** Messages up to this size are retained, and decoded only if their timeline line is shown. */
const KEPT_BYTES_MAX = 2048;
const OPERATORS = ['=', '>', '<', '!='];

type Texts = Readonly<Record<string, (bytes: Uint8Array) => string>>;

const REQUESTS: Texts = {
  Range: (bytes) => get(decode(pb.decodeRangeRequest, bytes)),
  Put: (bytes) => put(decode(pb.decodePutRequest, bytes)),
  DeleteRange: (bytes) => `delete ${range(decode(pb.decodeDeleteRangeRequest, bytes))}`,
  Txn: (bytes) => txn(decode(pb.decodeTxnRequest, bytes)),
  Compact: (bytes) => `revision ${decode(pb.decodeCompactionRequest, bytes).revision}`,
  LeaseGrant: (bytes) => `TTL ${decode(pb.decodeLeaseGrantRequest, bytes).ttl} s`,
  LeaseRevoke: (bytes) => lease(decode(pb.decodeLeaseRevokeRequest, bytes).id),
  LeaseKeepAlive: (bytes) => lease(decode(pb.decodeLeaseKeepAliveRequest, bytes).id),
  Watch(bytes) {
    const request = decode(pb.decodeWatchRequest, bytes).requestUnion;
    if (request?.case !== 'createRequest') return request?.case.replace('Request', '') ?? '';
    const { startRevision } = request.value;
    return `watch ${range(request.value)}${startRevision ? ` from revision ${startRevision}` : ''}`;
  },
};

const RESPONSES: Texts = {
  Range(bytes) {
    const response = decode(pb.decodeRangeResponse, bytes);
    return `${found(response)}, ${revision(response)}`;
  },
  Put: (bytes) => revision(decode(pb.decodePutResponse, bytes)),
  DeleteRange(bytes) {
    const response = decode(pb.decodeDeleteRangeResponse, bytes);
    return `${response.deleted} deleted, ${revision(response)}`;
  },
  Txn(bytes) {
    const outcome = decode(pb.decodeTxnResponse, bytes);
    const reads = outcome.responses.flatMap(({ response }) =>
      response?.case === 'responseRange' ? [response.value] : [],
    );
    const parts = [outcome.succeeded ? 'then' : 'else', list(reads, found), revision(outcome)];
    return parts.filter((part) => part !== '').join(', ');
  },
  LeaseGrant: (bytes) => lease(decode(pb.decodeLeaseGrantResponse, bytes).id),
  LeaseRevoke: (bytes) => revision(decode(pb.decodeLeaseRevokeResponse, bytes)),
  LeaseKeepAlive: (bytes) => `TTL ${decode(pb.decodeLeaseKeepAliveResponse, bytes).ttl} s`,
  Watch(bytes) {
    const response = decode(pb.decodeWatchResponse, bytes);
    if (response.compactRevision > 0) return `compacted at revision ${response.compactRevision}`;
    const state = response.canceled ? 'cancelled' : response.created ? 'created' : 'progress';
    if (response.events.length === 0) return `${state}, ${revision(response)}`;
    return list(response.events, (encoded) => {
      const event = eventOf(encoded);
      if (event.type === 'put') return `put ${pair(event)}`;
      return `delete ${quoted(event.key)} @${event.modRevision}`;
    });
  },
};

export function requestText(rpc: string, bytes: Uint8Array): Detail | undefined {
  return detail(REQUESTS[rpc], bytes);
}

export function responseText(rpc: string, bytes: Uint8Array): Detail | undefined {
  return detail(RESPONSES[rpc], bytes);
}

function detail(describe: Texts[string] | undefined, bytes: Uint8Array): Detail | undefined {
  if (describe === undefined) return undefined;
  if (bytes.length > KEPT_BYTES_MAX) return describe(bytes);
  // Copy the bytes, because the worker may modify them later.
  const copy = Buffer.from(bytes);
  return () => describe(copy);
}

function get(request: pb.RangeRequest): string {
  return `get ${range(request)}${request.revision > 0 ? ` at revision ${request.revision}` : ''}`;
}

function put(request: pb.PutRequest): string {
  const text = `put ${key(request.key)} = ${quoted(textOf(request.value))}`;
  return request.lease === 0n ? text : `${text} with ${lease(request.lease)}`;
}

function txn({ compare, success, failure }: pb.TxnRequest): string {
  return [
    ['if', list(compare, comparison)],
    ['then', list(success, operation)],
    ['else', list(failure, operation)],
  ]
    .flatMap((part) => (part[1] === '' ? [] : part))
    .join(' ');
}

function comparison(compare: pb.Compare): string {
  const { case: field = 'version', value = 0 } = compare.targetUnion ?? {};
  const plain = typeof value === 'bigint' ? hexId(value as LeaseId) : value;
  const shown = typeof plain === 'object' ? quoted(textOf(plain)) : plain;
  return `${field}(${range(compare)}) ${OPERATORS[compare.result]} ${shown}`;
}

function operation({ request }: pb.RequestOp): string {
  if (request === null) return 'nothing';
  if (request.case === 'requestRange') return get(request.value);
  if (request.case === 'requestPut') return put(request.value);
  if (request.case === 'requestTxn') return `(${txn(request.value)})`;
  return `delete ${range(request.value)}`;
}

function found({ kvs, count }: pb.RangeResponse): string {
  return kvs.length === 0 ? `${count} keys` : list(kvs, (encoded) => pair(pairOf(encoded)));
}

function pair(one: KeyValue): string {
  return `${quoted(one.key)} = ${quoted(one.value)} @${one.modRevision}`;
}

function range({ key: start, rangeEnd }: { readonly key: Key; readonly rangeEnd: Key }): string {
  if (rangeEnd === '') return key(start);
  if (rangeEnd === endOfPrefix(start)) return `prefix ${key(start)}`;
  return `${key(start)}..${rangeEnd === NO_END ? '' : key(rangeEnd)}`;
}

function revision({ header }: { readonly header: pb.ResponseHeader | null }): string {
  return `revision ${header?.revision ?? 0}`;
}

function lease(id: LeaseId): string {
  return `lease ${hexId(id)}`;
}

function key(bytes: Key): string {
  return quoted(keyTextOf(bytes));
}

function quoted(text: string): string {
  const shown = JSON.stringify(text.slice(0, TEXT_CHARACTERS_MAX));
  return text.length > TEXT_CHARACTERS_MAX ? `${shown}...` : shown;
}

function list<T>(items: readonly T[], describe: (item: T) => string): string {
  const more = items.length > ITEMS_MAX ? ` and ${items.length - ITEMS_MAX} more` : '';
  return items.slice(0, ITEMS_MAX).map(describe).join(', ') + more;
}
