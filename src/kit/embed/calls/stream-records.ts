/** Turns the messages of one stream into records, and pairs responses with their requests. */

import { Code, EtcdError, errors } from '../../../base/errors.ts';
import { EMPTY_KEY, keyFromBytes } from '../../../base/types.ts';
import { pairOf } from '../../../client/kv/pairs.ts';
import { cancellationOf, eventParts, eventRevision } from '../../../client/watch/events.ts';
import {
  decodeWatchRequest,
  decodeWatchResponse,
  type WatchResponse,
} from '../../../codec/gen/etcdserverpb.ts';
import type { MethodSchema } from '../../../codec/schema.ts';
import { decode } from '../../../codec/wire.ts';
import type { Journal } from './journal.ts';
import { nameOf } from './match.ts';
import { CallRecord, decodeOrNull, type Origin, type Span } from './record.ts';

/** The record that a response completes, and the error that the response reports. */
interface Completion {
  readonly call: CallRecord;
  readonly error: EtcdError | null;
}

export class StreamRecords {
  readonly isWatch: boolean;
  readonly #method: MethodSchema;
  readonly #origin: Origin;
  readonly #log: Journal;
  /** The requests that await a response. Invariant: the server responds to them in order. */
  readonly #requests = new Set<CallRecord>();
  readonly #unfinished = new Set<CallRecord>();
  /** The request of each open watch, by watch ID. A server stream's only request has the ID 0. */
  readonly #open = new Map<number, CallRecord>();

  constructor(method: MethodSchema, origin: Origin, log: Journal) {
    this.isWatch = method.service === 'etcdserverpb.Watch';
    this.#method = method;
    this.#origin = origin;
    this.#log = log;
  }

  /** The key ranges of the stream's open watches and pending requests. */
  get spans(): readonly Span[] {
    return [...this.#open.values(), ...this.#requests].flatMap(({ spans }) => spans);
  }

  /** The request that the server is working on. */
  get oldestRequest(): CallRecord | null {
    const [call = null] = this.#requests;
    return call;
  }

  /** Logs a request. Returns its record, or null if no response is paired with it. */
  request(bytes: Uint8Array, isBackground: boolean): CallRecord | null {
    const call = new CallRecord(this.#origin, nameOf(this.#method), isBackground);
    if (this.isWatch) {
      const request = decodeOrNull(decodeWatchRequest, bytes)?.requestUnion;
      if (request?.case === 'progressRequest') {
        this.finish(this.#begin(new CallRecord(this.#origin, 'watchProgress', isBackground)), null);
      }
      if (request?.case !== 'createRequest') return null;
      call.readFields(request.value);
    } else call.readRequest(this.#method, bytes);
    if (this.#method.kind === 'server-stream') this.#open.set(0, call);
    this.#requests.add(call);
    return this.#begin(call);
  }

  /**
   * Returns the record that a response completes. That is null for a progress notification, and for
   * all but the first response of a server stream.
   */
  response(bytes: Uint8Array): Completion | null {
    if (!this.isWatch) return this.#respond(bytes, null);
    const response = decode(decodeWatchResponse, bytes);
    const { watchId, created, canceled, events } = response;
    if (created) {
      const completion = this.#respond(bytes, errorOf(response));
      if (completion !== null && !canceled) this.#open.set(watchId, completion.call);
      return completion;
    }
    if (canceled) return { call: this.#endWatch(watchId), error: errorOf(response) };
    const last = events.at(-1);
    if (last === undefined) return null;
    const isBackground = this.#open.get(watchId)?.isBackground ?? false;
    const call = new CallRecord(this.#origin, 'watchEvent', isBackground);
    call.spans = events.map((event) => ({
      key: keyFromBytes(pairOf(eventParts(event).pair).keyBytes),
      rangeEnd: EMPTY_KEY,
    }));
    call.revision = eventRevision(last);
    return { call: this.#begin(call), error: null };
  }

  finish(call: CallRecord, error: unknown): void {
    this.#unfinished.delete(call);
    this.#log.finish(call, error);
  }

  /** Finishes the records of the stream's open watches and pending requests. */
  end(error: unknown, isInjected: boolean): void {
    if (this.isWatch) for (const id of this.#open.keys()) this.#endWatch(id);
    if (isInjected && this.#unfinished.size === 0) {
      const { link, client } = this.#origin;
      this.#log.note('fault', `failed the ${nameOf(this.#method)} stream of ${link ?? client}`);
    }
    for (const call of this.#unfinished) {
      if (isInjected) call.fault = 'fail';
      this.finish(call, error);
    }
  }

  #respond(bytes: Uint8Array, error: EtcdError | null): Completion | null {
    const call = this.oldestRequest;
    if (call === null) return null;
    this.#requests.delete(call);
    call.readResponse(bytes);
    return { call, error };
  }

  #endWatch(id: number): CallRecord {
    const watch = this.#open.get(id);
    this.#open.delete(id);
    const call = new CallRecord(this.#origin, 'watchEnd', watch?.isBackground ?? false);
    call.spans = watch?.spans ?? [];
    return this.#begin(call);
  }

  #begin(call: CallRecord): CallRecord {
    this.#unfinished.add(call);
    return this.#log.begin(call);
  }
}

function errorOf(response: WatchResponse): EtcdError | null {
  if (response.compactRevision > 0) return errors.compacted;
  if (response.cancelReason === '') return null;
  return new EtcdError(Code[cancellationOf(response)?.code ?? 'UNKNOWN'], response.cancelReason);
}
