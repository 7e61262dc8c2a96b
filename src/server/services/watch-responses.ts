/** Encodes watch responses. Watchers that get the same events share the encoded bytes. */

import { must } from '../../base/assert.ts';
import { limits } from '../../base/limits.ts';
import { type Message, Pieces, partsOf } from '../../base/message.ts';
import type { Steps } from '../../base/steps.ts';
import type { Revision } from '../../base/types.ts';
import { encodeWatchResponse, type WatchResponse } from '../../codec/gen/etcdserverpb.ts';
import { EventType } from '../../codec/gen/mvccpb.ts';
import { encode, encodeInPieces, type Writer } from '../../codec/wire.ts';
import type { Event } from '../../mvcc/event.ts';
import type { StoreView } from '../../replica/apply/state-machine.ts';
import { headerAt, type ServiceContext } from './context.ts';

const EMPTY_RESPONSE: WatchResponse = {
  header: null,
  watchId: 0,
  created: false,
  canceled: false,
  compactRevision: 0,
  cancelReason: '',
  fragment: false,
  events: [],
};

export function encodeResponse(fields: Partial<WatchResponse>): Uint8Array {
  return encode(encodeWatchResponse, { ...EMPTY_RESPONSE, ...fields });
}

/** The encoded events of whole revisions. A batch has no watch ID, so watches can share it. */
export interface EventBatch {
  /** The encoded `header` field of a response. */
  readonly header: Uint8Array;
  readonly revision: Revision;
  /** The encoded `events` field. It is a response's last field, so it can follow the others. */
  readonly bytes: Message;
  /** The end offset of each event in `bytes`. */
  readonly ends: readonly number[];
}

/** Reads the pair that an event has replaced, or returns null. */
type ReadPrevious = (event: Event) => Uint8Array | null;

interface Receiver {
  readonly id: number;
  readonly prevKv: boolean;
  readonly watcher: { readonly isHeld: boolean };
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
    readonly oldest: Revision | null;
    readonly term: number;
    readonly batch: EventBatch;
    /** Encoded responses by watch ID. IDs repeat, since each stream numbers its watches from 0. */
    readonly responses: Map<number, Message>;
  } | null = null;

  constructor(context: Pick<ServiceContext, 'replica'>) {
    this.#context = context;
  }

  /**
   * Encodes events, with the previous values that are held or not compacted now. If they are many
   * or large, it returns steps. The caller must begin those at once, and abandon them if the store
   * is replaced.
   */
  batch(
    events: readonly Event[],
    revision: Revision,
    receiver: Receiver,
  ): EventBatch | Steps<EventBatch> {
    const { replica } = this.#context;
    const { term } = replica;
    const { id } = receiver;
    const oldest = receiver.prevKv ? oldestPrevious(replica.view().store, events, receiver) : null;
    const last = this.#last;
    const isSame = last?.events === events && last.oldest === oldest;
    if (isSame && last.batch.revision === revision && last.term === term) return last.batch;
    const previous = oldest === null ? null : previousIn(replica.view().store, oldest);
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
      writeEvents(w, events, previous, ends);
    }, null);
    const parts = partsOf(response);
    const first = must(parts[0], 'a response has a header');
    const start = first.subarray(eventsStart);
    const bytes = parts.length === 1 ? start : new Pieces([start, ...parts.slice(1)]);
    const batch = { header: first.subarray(0, headerEnd), revision, bytes, ends };
    if (ends.length < events.length) return this.#complete(batch, events, oldest);
    this.#last = { events, oldest, term, batch, responses: new Map([[id, response]]) };
    return batch;
  }

  /** Encodes the `events` that `begun` lacks. A compaction meanwhile deletes no previous value. */
  *#complete(
    begun: EventBatch,
    events: readonly Event[],
    oldest: Revision | null,
  ): Steps<EventBatch> {
    const { replica } = this.#context;
    const { term } = replica;
    const { store } = replica.view();
    const parts = [...partsOf(begun.bytes)];
    const ends = [...begun.ends];
    const previous = oldest === null ? null : previousIn(store, oldest);
    const release = oldest === null ? null : store.hold(oldest);
    try {
      while (ends.length < events.length) {
        yield;
        parts.push(...partsOf(encodeInPieces((w) => writeEvents(w, events, previous, ends), null)));
      }
    } finally {
      release?.();
    }
    const batch = { ...begun, bytes: new Pieces(parts), ends };
    this.#last = { events, oldest, term, batch, responses: new Map() };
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
      if (isShared) return;
      for (const batch of batches) for (const part of partsOf(batch.bytes)) w.raw(part);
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
    const take = splitter(batch.bytes);
    const eventBytesMax = bytesMax - encodeResponse(part).length;
    const responses: Message[] = [];
    let from = 0;
    let to = 0;
    for (const end of batch.ends) {
      if (to > from && end - from >= eventBytesMax) {
        responses.push(new Pieces([encodeResponse(part), ...take(to - from)]));
        from = to;
      }
      to = end;
    }
    responses.push(new Pieces([encodeResponse(whole), ...take(to - from)]));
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

/** Returns a function that takes the next `length` bytes of `message`, without copying them. */
function splitter(message: Message): (length: number) => Uint8Array[] {
  const rest = partsOf(message).toReversed();
  return (length) => {
    const taken: Uint8Array[] = [];
    for (let left = length; left > 0;) {
      const part = must(rest.pop(), 'the message has these bytes');
      if (part.length > left) rest.push(part.subarray(left));
      taken.push(part.length > left ? part.subarray(0, left) : part);
      left -= part.length;
    }
    return taken;
  };
}

/** Returns the oldest revision from which the receiver gets the previous values of `events`. */
function oldestPrevious(
  store: StoreView,
  events: readonly Event[],
  { watcher }: Receiver,
): Revision {
  const before = must(events[0], 'a batch has events').revision - 1;
  return watcher.isHeld ? before : Math.max(before, store.compactRevision);
}

/** Returns a reader of the previous values from revision `oldest` on. */
function previousIn(store: StoreView, oldest: Revision): ReadPrevious {
  return ({ type, key, revision, createRevision }) => {
    const isNew = type === 'put' && createRevision === revision;
    return isNew || revision <= oldest ? null : store.pair(key, revision - 1);
  };
}

/** Encodes one step's worth of the events that `ends` lacks, and appends their end offsets to it. */
function writeEvents(
  w: Writer,
  events: readonly Event[],
  previous: ReadPrevious | null,
  ends: number[],
): void {
  const first = w.length;
  const offset = ends.at(-1) ?? 0;
  const count = Math.min(events.length, ends.length + limits.stepKeysMax);
  while (ends.length < count && w.length - first < limits.stepBytesMax) {
    const event = events[ends.length] as Event;
    w.uint32(EVENTS_TAG);
    const start = w.open();
    writeEvent(w, event, previous?.(event) ?? null);
    w.close(start);
    ends.push(offset + w.length - first);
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
