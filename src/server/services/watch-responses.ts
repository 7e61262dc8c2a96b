/** Encodes watch responses. Watchers that get the same events share the encoded bytes. */

import { must } from '../../base/assert.ts';
import { EMPTY_BYTES, type Revision } from '../../base/types.ts';
import { encodeWatchResponse, type WatchResponse } from '../../codec/gen/etcdserverpb.ts';
import { EventType } from '../../codec/gen/mvccpb.ts';
import { encode, type Writer } from '../../codec/wire.ts';
import type { Event } from '../../mvcc/event.ts';
import type { StoreView } from '../../replica/state-machine.ts';
import { headerAt, type ServiceContext } from './context.ts';

/** A response whose events are already encoded. They are its last field, so can be appended. */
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
  readonly bytes: Uint8Array;
  /** The end offset of each event in `bytes`. */
  readonly ends: readonly number[];
}

interface Receiver {
  readonly id: number;
  readonly prevKv: boolean;
}

const EVENTS_TAG = 90;
const WATCH_ID_TAG = 16;
/** Limits of the response cache: the number of watch IDs, and the size of one response. */
const CACHED_IDS_MAX = 1000;
const CACHED_BYTES_MAX = 4096;

/** Caches the last batch, since the hub passes the same events to each watcher of a range. */
export class EventEncoder {
  readonly #context: Pick<ServiceContext, 'replica'>;
  #last: {
    readonly events: readonly Event[];
    readonly prevKv: boolean;
    readonly term: number;
    readonly batch: EventBatch;
    /** Encoded responses by watch ID. IDs repeat, since each stream numbers its watches from 0. */
    readonly responses: Map<number, Uint8Array>;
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
    // The batch points into the first receiver's response, which saves a copy of every value.
    const response = encode((w) => {
      encodeWatchResponse(w, { ...EMPTY_RESPONSE, header: headerAt(this.#context, revision) });
      headerEnd = w.length;
      writeWatchId(w, id);
      eventsStart = w.length;
      writeEvents(w, events, prevKv ? replica.view().store : null, ends);
    }, null);
    const header = response.subarray(0, headerEnd);
    const batch = { header, revision, bytes: response.subarray(eventsStart), ends };
    this.#last = { events, prevKv, term, batch, responses: new Map([[id, response]]) };
    return batch;
  }

  /** One response with the events of all batches and the header of the last. */
  response(batches: readonly EventBatch[], watchId: number): Uint8Array {
    const last = this.#last;
    const cache = batches.length === 1 && batches[0] === last?.batch ? last?.responses : null;
    const known = cache?.get(watchId);
    if (known !== undefined) return known;
    const response = encode((w) => {
      w.raw(must(batches.at(-1), 'a response has events').header);
      writeWatchId(w, watchId);
      for (const { bytes } of batches) w.raw(bytes);
    }, null);
    if (cache && cache.size < CACHED_IDS_MAX && response.length <= CACHED_BYTES_MAX) {
      cache.set(watchId, response);
    }
    return response;
  }

  /** Splits a batch into responses of less than `bytesMax`, unless a single event is larger. */
  fragments(
    { bytes, ends, revision }: EventBatch,
    watchId: number,
    bytesMax: number,
  ): Uint8Array[] {
    const whole = { header: headerAt(this.#context, revision), watchId };
    const part = { ...whole, fragment: true };
    const responses: Uint8Array[] = [];
    let from = 0;
    if (encodeResponse(whole).length + bytes.length >= bytesMax) {
      const eventBytesMax = bytesMax - encodeResponse(part).length;
      let to = 0;
      for (const end of ends) {
        if (to > from && end - from >= eventBytesMax) {
          responses.push(encodeResponse({ ...part, encoded: bytes.subarray(from, to) }));
          from = to;
        }
        to = end;
      }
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
