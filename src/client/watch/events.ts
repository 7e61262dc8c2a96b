/** Decodes watch events, which the generated codec leaves as bytes. */

import { EMPTY_KEY } from '../../base/types.ts';
import type { WatchCreateRequest, WatchResponse } from '../../codec/gen/etcdserverpb.ts';
import { EventType } from '../../codec/gen/mvccpb.ts';
import { modRevisionOf } from '../../codec/key-value.ts';
import { decode, encode, type Reader } from '../../codec/wire.ts';
import { type ClientError, CompactedError, errorFromCancelReason } from '../errors.ts';
import { type KeyValue, pairOf } from '../kv/pairs.ts';

export const WATCH_DEFAULTS: WatchCreateRequest = {
  key: EMPTY_KEY,
  rangeEnd: EMPTY_KEY,
  startRevision: 0,
  progressNotify: false,
  filters: [],
  prevKv: false,
  watchId: 0,
  fragment: false,
};

/** A change to a key. For a deletion, `value` is empty and `modRevision` is the deletion's. */
export interface WatchEvent extends KeyValue {
  /** Whether the key was written or deleted. The expiry of its lease counts as a deletion. */
  readonly type: 'put' | 'delete';
  /** The key-value pair before the change, if any. A watch needs the `previous` option for it. */
  readonly previous: KeyValue | null;
}

export interface EventParts {
  readonly type: 'PUT' | 'DELETE';
  readonly pair: Uint8Array;
  readonly previous: Uint8Array | null;
}

export function eventOf(encoded: Uint8Array): WatchEvent {
  const { type, pair, previous } = eventParts(encoded);
  return {
    type: type === 'PUT' ? 'put' : 'delete',
    ...pairOf(pair),
    previous: previous === null ? null : pairOf(previous),
  };
}

export function eventRevision(encoded: Uint8Array): number {
  return modRevisionOf(eventParts(encoded).pair);
}

/** Returns the error with which the server cancelled the watch, or null if it did not. */
export function cancellationOf(response: WatchResponse): ClientError | null {
  if (response.compactRevision > 0) return new CompactedError(response.compactRevision);
  return response.canceled ? errorFromCancelReason(response.cancelReason, 'Watch/Watch') : null;
}

const TAG_TYPE = 0x08;
const TAG_KV = 0x12;
const TAG_PREV_KV = 0x1a;

export function eventParts(encoded: Uint8Array): EventParts {
  return decode((reader: Reader) => {
    let type: EventParts['type'] = 'PUT';
    let pair: Uint8Array = new Uint8Array(0);
    let previous: Uint8Array | null = null;
    while (!reader.done) {
      const tag = reader.tag();
      if (tag === TAG_TYPE) type = reader.int32() === EventType.DELETE ? 'DELETE' : 'PUT';
      else if (tag === TAG_KV) pair = reader.bytes();
      else if (tag === TAG_PREV_KV) previous = reader.bytes();
      else reader.discard(tag);
    }
    return { type, pair, previous };
  }, encoded);
}

export function encodeEvent({ type, pair, previous }: EventParts): Uint8Array {
  return encode((writer) => {
    if (type === 'DELETE') {
      writer.uint32(TAG_TYPE);
      writer.uint32(EventType.DELETE);
    }
    writer.uint32(TAG_KV);
    writer.bytes(pair);
    if (previous === null) return;
    writer.uint32(TAG_PREV_KV);
    writer.bytes(previous);
  }, null);
}
