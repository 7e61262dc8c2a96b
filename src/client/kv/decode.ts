/** Decoders for the fields that `client.rpc` returns as protobuf bytes. */

import { types } from 'node:util';
import { DecodeError } from '../../codec/wire.ts';
import { ONE_ARGUMENT, usedArguments } from '../arguments.ts';
import { eventOf, type WatchEvent } from '../watch/events.ts';
import { type KeyValue, pairOf } from './pairs.ts';

/**
 * Decodes a key-value pair from a `client.rpc` response: an item of `kvs` or `prevKvs`, a `prevKv`,
 * or an election's `kv`.
 *
 * @throws `TypeError` if the input is not an encoded pair.
 */
export function decodeKeyValue(encoded: Uint8Array): KeyValue;
/** Decodes a key-value pair that may be absent, such as `prevKv`. Returns null for null. */
export function decodeKeyValue(encoded: Uint8Array | null): KeyValue | null;
/** Decodes a key-value pair. TypeScript uses this last overload for `kvs.map(decodeKeyValue)`. */
export function decodeKeyValue(encoded: Uint8Array): KeyValue;
export function decodeKeyValue(encoded: Uint8Array | null, ...more: unknown[]): KeyValue | null {
  usedArguments('decodeKeyValue', [encoded, ...more], ONE_ARGUMENT);
  return encoded === null ? null : decoded('decodeKeyValue needs a pair', pairOf, encoded);
}

/**
 * Decodes an item of `events` in a response of `client.rpc.watch`.
 *
 * @throws `TypeError` if the input is not an encoded event.
 */
export function decodeWatchEvent(encoded: Uint8Array): WatchEvent {
  // biome-ignore lint/complexity/noArguments: the signature has no place for unused arguments.
  usedArguments('decodeWatchEvent', [...arguments], ONE_ARGUMENT);
  return decoded('decodeWatchEvent needs an event', eventOf, encoded);
}

function decoded<T extends KeyValue>(
  need: string,
  decode: (encoded: Uint8Array) => T,
  encoded: Uint8Array,
): T {
  const text = `${need} as client.rpc returns it`;
  if (!types.isUint8Array(encoded)) throw new TypeError(`${text}, in bytes, not ${typeof encoded}`);
  try {
    const result = decode(encoded);
    // Protobuf skips unknown fields, so another type of message may decode as an empty one.
    if (result.key !== '') return result;
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
  }
  throw new TypeError(`${text}, but these bytes are something else`);
}
