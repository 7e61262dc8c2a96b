/** Encodes the events of an upstream watch response once, for all watchers that get them. */

import { limits } from '../../base/limits.ts';
import { type Message, Pieces, partsOf } from '../../base/message.ts';
import type { Steps } from '../../base/steps.ts';
import { eventRevision } from '../../client/watch/events.ts';
import {
  decodeWatchResponse,
  encodeWatchResponse,
  type WatchResponse,
} from '../../codec/gen/etcdserverpb.ts';
import { decode, encodeInPieces } from '../../codec/wire.ts';

const EMPTY_RESPONSE = decode(decodeWatchResponse, new Uint8Array(0));

/** The events of one fragment. A chunk is never empty, and may hold only a part of a revision. */
export interface EventChunk {
  readonly events: readonly Uint8Array[];
  /** The encoded `events` field. It is a response's last field, so it can follow the others. */
  readonly bytes: Message;
}

function chunkOf(events: readonly Uint8Array[]): EventChunk {
  return { events, bytes: encodeInPieces(encodeWatchResponse, { ...EMPTY_RESPONSE, events }) };
}

/** `translate` removes the proxy's namespace from an event. */
export function* chunksOf(
  events: readonly Uint8Array[],
  translate?: (event: Uint8Array) => Uint8Array,
): Steps<readonly EventChunk[]> {
  const chunks: EventChunk[] = [];
  let pending: Uint8Array[] = [];
  let bytes = 0;
  for (const upstream of events) {
    const event = translate?.(upstream) ?? upstream;
    if (bytes > 0 && bytes + event.length > limits.proxyChunkBytesMax) {
      chunks.push(chunkOf(pending));
      pending = [];
      bytes = 0;
      yield;
    }
    bytes += event.length;
    if (pending.push(event) % limits.stepKeysMax === 0) yield;
  }
  if (pending.length > 0) chunks.push(chunkOf(pending));
  return chunks;
}

/** Leaves out the events before `revision`. */
export function chunksFrom(chunks: readonly EventChunk[], revision: number): EventChunk[] {
  const isWanted = (event?: Uint8Array): boolean =>
    event !== undefined && eventRevision(event) >= revision;
  return chunks
    .filter(({ events }) => isWanted(events.at(-1)))
    .map((chunk) => (isWanted(chunk.events[0]) ? chunk : chunkOf(chunk.events.filter(isWanted))));
}

/** Encodes a response with the events of `chunks`, which it copies only if they are short. */
export function responseOf(fields: Partial<WatchResponse>, chunks: readonly EventChunk[]): Message {
  const head = encodeInPieces(encodeWatchResponse, { ...EMPTY_RESPONSE, ...fields, events: [] });
  const whole = new Pieces([head, ...chunks.map(({ bytes }) => bytes)].flatMap(partsOf));
  return whole.length < limits.sharedPieceBytesMin ? Buffer.concat(whole.parts) : whole;
}
