/**
 * Watching: the events of some keys in the order of their revisions, each once, however often the
 * connection is lost meanwhile.
 */

import { type EventEmitter, on } from 'node:events';
import { EMPTY_KEY } from '../base/types.ts';
import type { WatchCreateRequest, WatchResponse } from '../codec/gen/etcdserverpb.ts';
import { EventType } from '../codec/gen/mvccpb.ts';
import { decode, type Reader } from '../codec/wire.ts';
import type { Connection } from './connection.ts';
import { CompactedError, refusal } from './errors.ts';
import { type KeyRange, type KeyValue, pairOf, rangeOf, type Target } from './pairs.ts';
import { isInconclusive } from './retry.ts';
import { streamMethods } from './rpc.ts';
import { streamOf } from './stream.ts';

export interface WatchOptions {
  /** The first revision to tell of; by default the one after the present. */
  readonly from?: number | undefined;
  /** Events bring what was there before. */
  readonly previous?: boolean | undefined;
  /** Ends the iteration with its reason. */
  readonly signal?: AbortSignal | undefined;
}

/** `value` of a deletion is empty, and `modRevision` is that of the deletion. */
export interface WatchEvent extends KeyValue {
  readonly type: 'put' | 'delete';
  readonly previous: KeyValue | null;
}

const RESUME_MS = 50;

export interface WatchStreamOptions {
  readonly signal: AbortSignal;
  /** Each `progress` that it emits asks etcd how far the watch has come. */
  readonly questions?: EventEmitter;
}

/**
 * The answers of one watch as etcd sends them, over as many connections as it takes. One that
 * cancels the watch is the last.
 *
 * Invariant: `next` is the revision after the last one whose events have all been handed out, or
 * are about to be; a new stream begins there. etcd sends the events of one revision in one message
 * unless fragments are asked for, so a message that came in is whole.
 */
export async function* watchResponses(
  connection: Connection,
  request: Partial<WatchCreateRequest>,
  { signal, questions }: WatchStreamOptions,
): AsyncGenerator<WatchResponse, void, undefined> {
  const startBy = connection.waits.now() + connection.timeoutMs;
  let isReady = false;
  /** 0 until etcd has told where the watch begins. */
  let next = request.startRevision ?? 0;
  // Kept from the beginning on, so that none is lost before there is a connection.
  const asked = questions === undefined ? null : on(questions, 'progress', { signal });
  async function* requests() {
    const value = { ...NOTHING, ...request, startRevision: next };
    yield { requestUnion: { case: 'createRequest', value } } as const;
    while (asked !== null) {
      await asked.next();
      yield { requestUnion: { case: 'progressRequest', value: {} } } as const;
    }
  }
  for (;;) {
    try {
      // A member without a leader would be silent; then another one is asked.
      const options = { signal, needsLeader: true };
      for await (const response of streamOf(connection, streamMethods.watch, requests(), options)) {
        const { header, created, canceled, compactRevision, events } = response;
        if (canceled || compactRevision > 0) {
          yield response;
          return;
        }
        const last = events.at(-1);
        if (last !== undefined) next = eventOf(last).modRevision + 1;
        // The answer to the request, or news that nothing has happened up to here.
        else if (!created || next === 0) next = (header?.revision ?? 0) + 1;
        isReady = true;
        yield response;
      }
    } catch (error) {
      if (!isInconclusive(error)) throw error;
      // A watch outlasts any outage, but one that cannot even begin says so.
      if (!isReady && connection.waits.now() > startBy) throw error;
    }
    await connection.pause(RESUME_MS, signal);
  }
}

const NOTHING: WatchCreateRequest = {
  key: EMPTY_KEY,
  rangeEnd: EMPTY_KEY,
  startRevision: 0,
  progressNotify: false,
  filters: [],
  prevKv: false,
  watchId: 0,
  fragment: false,
};

/**
 * Events, by `for await`. The watch begins at once; `await watcher.ready()` where something must
 * not happen before. Ends with a `CompactedError` when history that it needs is gone.
 */
export class Watcher implements AsyncIterableIterator<WatchEvent>, AsyncDisposable {
  readonly #connection: Connection;
  readonly #range: KeyRange;
  readonly #options: WatchOptions;
  readonly #closing = new AbortController();
  readonly #events: AsyncGenerator<WatchEvent | 'ready', void, undefined>;
  readonly #started: Promise<unknown>;

  constructor(connection: Connection, target: Target, options: WatchOptions) {
    this.#connection = connection;
    this.#range = rangeOf(target);
    this.#options = options;
    options.signal?.addEventListener('abort', this.#abort);
    if (options.signal?.aborted === true) this.#abort();
    this.#events = this.#run();
    this.#started = this.#events.next();
    // Told by `ready` and by the first `next`.
    this.#started.catch(() => undefined);
  }

  /** Resolves when nothing that happens from now on is missed. */
  async ready(): Promise<void> {
    await this.#started;
  }

  async next(): Promise<IteratorResult<WatchEvent, undefined>> {
    await this.#started;
    const { value } = await this.#events.next();
    if (value === undefined || value === 'ready') return { done: true, value: undefined };
    return { done: false, value };
  }

  async return(): Promise<IteratorResult<WatchEvent, undefined>> {
    await this.close();
    return { done: true, value: undefined };
  }

  /** Whoever waits for an event is told that there are no more. */
  async close(): Promise<void> {
    this.#closing.abort();
    await this.#events.return();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  readonly #abort = (): void => this.#closing.abort();

  async *#run(): AsyncGenerator<WatchEvent | 'ready', void, undefined> {
    const { from: startRevision = 0, previous: prevKv = false } = this.#options;
    // So that an idle watch does not fall behind what is compacted.
    const request = { ...this.#range, startRevision, prevKv, progressNotify: true };
    const { signal } = this.#closing;
    let isReady = false;
    try {
      for await (const response of watchResponses(this.#connection, request, { signal })) {
        const { compactRevision, canceled, cancelReason, created, events } = response;
        if (compactRevision > 0) throw new CompactedError(compactRevision);
        if (canceled) throw refusal(cancelReason, 'Watch/Watch');
        if (created && !isReady) yield 'ready';
        isReady = true;
        yield* events.map(eventOf);
      }
    } catch (error) {
      this.#options.signal?.throwIfAborted();
      if (!this.#closing.signal.aborted) throw error;
    } finally {
      this.#options.signal?.removeEventListener('abort', this.#abort);
    }
  }
}

const TAG_TYPE = 0x08;
const TAG_KV = 0x12;
const TAG_PREV_KV = 0x1a;

export function eventOf(encoded: Uint8Array): WatchEvent {
  return decode(readEvent, encoded);
}

function readEvent(reader: Reader): WatchEvent {
  let type: WatchEvent['type'] = 'put';
  let pair: Uint8Array = new Uint8Array(0);
  let previous: KeyValue | null = null;
  while (!reader.done) {
    const tag = reader.tag();
    if (tag === TAG_TYPE) type = reader.int32() === EventType.DELETE ? 'delete' : 'put';
    else if (tag === TAG_KV) pair = reader.bytes();
    else if (tag === TAG_PREV_KV) previous = pairOf(reader.bytes());
    else reader.discard(tag);
  }
  return { type, ...pairOf(pair), previous };
}
