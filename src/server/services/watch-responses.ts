/** Encodes watch responses. Watchers that get the same events share the encoded bytes. */

import { must } from '../../base/assert.ts';
import { limits } from '../../base/limits.ts';
import { contiguous, type Message, Pieces, partsOf } from '../../base/message.ts';
import { EMPTY_BYTES, type Revision } from '../../base/types.ts';
import { encodeWatchResponse, type WatchResponse } from '../../codec/gen/etcdserverpb.ts';
import { EventType } from '../../codec/gen/mvccpb.ts';
import { encode, encodeInPieces, type Writer } from '../../codec/wire.ts';
import type { Event } from '../../mvcc/event.ts';
import type { StoreView } from '../../replica/apply/state-machine.ts';
import { headerAt, type ServiceContext } from './context.ts';

/**
 * A response whose events are already encoded. `events` is the last field of the message, so those
 * bytes can be appended to the rest.
 */
export interface PartResponse extends WatchResponse {
  readonly encoded: Uint8Array;
}

const EMPTY_RESPONSE: PartResponse = {
  header: null,
  watchId: 0,
  created: false,
  canceled: false,
  compactRevision: 0,
  cancelReason: '',
  fragment: false,
  events: [],
  encoded: EMPTY_BYTES,
};

function writeResponse(w: Writer, response: PartResponse): void {
  encodeWatchResponse(w, response);
  w.raw(response.encoded);
}

export function encodeResponse(fields: Partial<PartResponse>): Uint8Array {
  return encode(writeResponse, { ...EMPTY_RESPONSE, ...fields });
}

/** The encoded events of whole revisions. A batch has no watch ID, so watches can share it. */
export interface EventBatch {
  /** The encoded `header` field of a response. */
  readonly header: Uint8Array;
  readonly revision: Revision;
  /** The encoded `events` field of a response. */
  readonly bytes: Message;
  /** The end offset of each event in `bytes`. */
  readonly ends: readonly number[];
}

interface Receiver {
  readonly id: number;
  readonly prevKv: boolean;
}

const EVENTS_TAG = 90;
const WATCH_ID_TAG = 16;
/** The maximum number of watch IDs for which a batch's encoded response is cached. */
const CACHED_IDS_MAX = 1000;

/** Caches the last batch, since the hub passes the same events to each watcher of a range. */
export class EventEncoder {
  readonly #context: Pick<ServiceContext, 'replica'>;
  #last: {
    readonly events: readonly Event[];
    readonly prevKv: boolean;
    readonly term: number;
    readonly batch: EventBatch;
    /** Encoded responses by watch ID. IDs repeat, since each stream numbers its watches from 0. */
    readonly responses: Map<number, Message>;
  } | null = null;

  constructor(context: Pick<ServiceContext, 'replica'>) {
    this.#context = context;
  }

  /** Encodes events. Previous values are read now, so a later compaction cannot lose them. */
  batch(events: readonly Event[], revision: Revision, { id, prevKv }: Receiver): EventBatch {
    const { replica } = this.#context;
    const { term } = replica;
    const last = this.#last;
    const isSame = last?.events === events && last.prevKv === prevKv;
    if (isSame && last.batch.revision === revision && last.term === term) return last.batch;
    const ends: number[] = [];
    let headerEnd = 0;
    let eventsStart = 0;
    // Encode a whole response for the first watch that gets these events. The shared batch then
    // consists of slices of that response, which saves copying every value.
    const response = encodeInPieces((w) => {
      encodeWatchResponse(w, { ...EMPTY_RESPONSE, header: headerAt(this.#context, revision) });
      headerEnd = w.length;
      writeWatchId(w, id);
      eventsStart = w.length;
      writeEvents(w, events, prevKv ? replica.view().store : null, ends);
    }, null);
    const parts = partsOf(response);
    const first = must(parts[0], 'a response has a header');
    const start = first.subarray(eventsStart);
    const bytes = parts.length === 1 ? start : new Pieces([start, ...parts.slice(1)]);
    const batch = { header: first.subarray(0, headerEnd), revision, bytes, ends };
    this.#last = { events, prevKv, term, batch, responses: new Map([[id, response]]) };
    return batch;
  }

  /** One response with the events of all batches and the header of the last. */
  response(batches: readonly EventBatch[], watchId: number): Message {
    const last = this.#last;
    const cache = batches.length === 1 && batches[0] === last?.batch ? last?.responses : null;
    const known = cache?.get(watchId);
    if (known !== undefined) return known;
    const { header, bytes } = must(batches.at(-1), 'a response has events');
    const isShared = batches.length === 1 && bytes.length >= limits.sharedPieceBytesMin;
    const own = encode((w) => {
      w.raw(header);
      writeWatchId(w, watchId);
      if (!isShared) for (const batch of batches) w.raw(contiguous(batch.bytes));
    }, null);
    const response = isShared ? new Pieces([own, ...partsOf(bytes)]) : own;
    if (cache && cache.size < CACHED_IDS_MAX) cache.set(watchId, response);
    return response;
  }

  /** Splits a batch into responses of less than `bytesMax`, unless a single event is larger. */
  fragments(batch: EventBatch, watchId: number, bytesMax: number): Message[] {
    const whole = { header: headerAt(this.#context, batch.revision), watchId };
    if (encodeResponse(whole).length + batch.bytes.length < bytesMax) {
      return [this.response([batch], watchId)];
    }
    const part = { ...whole, fragment: true };
    const bytes = contiguous(batch.bytes);
    const eventBytesMax = bytesMax - encodeResponse(part).length;
    const responses: Uint8Array[] = [];
    let from = 0;
    let to = 0;
    for (const end of batch.ends) {
      if (to > from && end - from >= eventBytesMax) {
        responses.push(encodeResponse({ ...part, encoded: bytes.subarray(from, to) }));
        from = to;
      }
      to = end;
    }
    responses.push(encodeResponse({ ...whole, encoded: bytes.subarray(from) }));
    return responses;
  }

  clear(): void {
    this.#last = null;
  }
}

function writeWatchId(w: Writer, id: number): void {
  if (id === 0) return;
  w.uint32(WATCH_ID_TAG);
  w.int64(id);
}

/** Encodes events, with `prev_kv` if `previous` is given. Appends their end offsets to `ends`. */
function writeEvents(
  w: Writer,
  events: readonly Event[],
  previous: StoreView | null,
  ends: number[],
): void {
  const first = w.length;
  for (const event of events) {
    w.uint32(EVENTS_TAG);
    const start = w.open();
    const isNew = event.type === 'put' && event.createRevision === event.revision;
    const prevKv = isNew ? null : (previous?.at(event.key, event.revision - 1) ?? null);
    writeEvent(w, event, prevKv);
    w.close(start);
    ends.push(w.length - first);
  }
}

/** Writes an `mvccpb.Event`, whose fields are type (1), kv (2) and prev_kv (3). */
function writeEvent(w: Writer, event: Event, prevKv: Uint8Array | null): void {
  if (event.type === 'delete') {
    w.uint32(8);
    w.uint32(EventType.DELETE);
  }
  w.uint32(18);
  w.bytes(event.kv);
  if (prevKv === null) return;
  w.uint32(26);
  w.bytes(prevKv);
}
