/**
 * Runs many watches over one gRPC stream and resumes them when it breaks. Watches are created one
 * at a time, as in Go's client: etcd's proxy ignores requested ids and responds out of order.
 *
 * Invariant: every event before a watch's `next` revision has been delivered, and none from it on.
 * Fragments are never requested, so a response holds whole revisions.
 */

import { errors } from '../../base/errors.ts';
import type { Stop } from '../../base/ports.ts';
import type { Key } from '../../base/types.ts';
import type {
  WatchCreateRequest,
  WatchRequest,
  WatchResponse,
} from '../../codec/gen/etcdserverpb.ts';
import { amended, ClientError, deadlineError, RevisionRollbackError } from '../errors.ts';
import { checkTimeout } from '../options.ts';
import type {
  OpenStream,
  SendOptions,
  Streamer,
  SubscribeOptions,
  Subscription,
  WatchSink,
} from '../requester.ts';
import { streamMethods, unaryMethods } from '../rpc.ts';
import { LOGINS_PER_CALL } from '../transport/login.ts';
import { backoffMs, isInconclusive } from '../transport/retry.ts';
import { cancellationOf, eventRevision, WATCH_DEFAULTS } from './events.ts';
import { WatchProgress } from './watch-progress.ts';

/**
 * The maximum number of open watch streams. When a stream's token expires, new watches need a new
 * stream, while the old one stays open for its existing watches.
 */
const STREAMS_MAX = 8;
/** etcd: the watch ID of a response that applies to the whole stream. */
export const NO_WATCH_ID = -1;

interface Watch {
  readonly request: Partial<WatchCreateRequest>;
  readonly sink: WatchSink;
  readonly stopListening: Stop;
  readonly reportsResume: boolean;
  readonly isBackground: boolean;
  /**
   * The number of stream failures (`#outages`) when the watch was requested or last created. A
   * higher count at its next creation means that the watch is resuming after an outage.
   */
  outages: number;
  state: 'running' | 'paused' | 'over';
  /** The revision to resume from. Without a start revision, it is 0 until the watch is created. */
  next: number;
  /** The store is known to have reached this revision. */
  seen: number;
  logins: number;
  stream: Stream | null;
  id: number;
  /** Cancels the creation timeout. Null once the watch has been created. */
  stopTimeout: Stop | null;
}

interface Stream {
  readonly closing: AbortController;
  readonly watches: Map<number, Watch>;
  call: OpenStream<WatchRequest> | null;
  progress: WatchProgress<Watch> | null;
  /** The create request in flight, if any. `watch` is null if it has since been cancelled. */
  creating: { watch: Watch | null; readonly stop: Stop } | null;
}

export class WatchMux {
  readonly #connection: Streamer;
  readonly #options: SendOptions;
  /** Watches that are not yet created on a stream, including the one being created. */
  readonly #waiting = new Set<Watch>();
  readonly #streams = new Set<Stream>();
  /** The stream on which new watches are created. */
  #current: Stream | null = null;
  #failures = 0;
  #creations = 0;
  #outages = 0;
  #lastError: unknown = null;
  #isProgressDue = false;
  #pauses = 0;

  constructor(connection: Streamer, options: Pick<SendOptions, 'metadata' | 'endpoint'> = {}) {
    this.#connection = connection;
    this.#options = options;
  }

  watch(
    request: Partial<WatchCreateRequest>,
    sink: WatchSink,
    { signal, timeoutMs, reportsResume = false, isBackground = false }: SubscribeOptions = {},
  ): Subscription {
    const { waits } = this.#connection;
    checkTimeout(timeoutMs);
    const watch: Watch = {
      request,
      sink,
      stopListening: waits.onEnd(signal, (reason) => this.#fail(watch, reason)),
      reportsResume,
      isBackground,
      outages: this.#outages,
      state: 'running',
      next: request.startRevision ?? 0,
      seen: 0,
      logins: 0,
      stream: null,
      id: NO_WATCH_ID,
      stopTimeout: null,
    };
    try {
      waits.throwIfEnded(signal);
      this.#startTimeout(watch, timeoutMs);
      this.#waiting.add(watch);
      this.#advance();
    } catch (error) {
      void Promise.resolve().then(() => this.#fail(watch, error));
    }
    return new WatchMux.#Handle(this, watch);
  }

  /** A watch's handle. It is a class, because four closures per watch would take far more heap. */
  static readonly #Handle = class implements Subscription {
    readonly #mux: WatchMux;
    readonly #watch: Watch;

    constructor(mux: WatchMux, watch: Watch) {
      this.#mux = mux;
      this.#watch = watch;
    }

    cancel(): void {
      this.#mux.#detach(this.#watch, 'over');
    }

    pause(): void {
      this.#mux.#detach(this.#watch, 'paused');
    }

    resume(): void {
      if (this.#watch.state !== 'paused') return;
      this.#watch.state = 'running';
      this.#mux.#waiting.add(this.#watch);
      this.#mux.#advance();
    }

    requestProgress(): void {
      this.#mux.requestProgress();
    }
  };

  requestProgress(): void {
    this.#isProgressDue = true;
    this.#advance();
  }

  /**
   * Stops reading responses until the returned function is called. The watches stay open at the
   * server. Called from a sink, it takes effect before the next response.
   */
  pause(): Stop {
    this.#pauses++;
    for (const { call } of this.#streams) call?.pause();
    return () => {
      if (--this.#pauses === 0) for (const { call } of this.#streams) call?.resume();
    };
  }

  #startTimeout(watch: Watch, timeoutMs: number | undefined): void {
    const creations = this.#creations;
    watch.stopTimeout = this.#connection.waits.after(
      timeoutMs ?? this.#connection.openTimeoutMs,
      () => {
        // Watches are created one at a time. If others were created meanwhile, this one is only
        // waiting its turn, so restart the default timeout.
        if (timeoutMs === undefined && creations < this.#creations)
          this.#startTimeout(watch, timeoutMs);
        else
          this.#fail(watch, this.#lastError ?? amended(deadlineError(), { method: 'Watch/Watch' }));
      },
    );
  }

  /** Takes the next step: closes unused streams, opens one, or creates a watch. */
  #advance(): void {
    const [watch] = this.#waiting;
    for (const stream of this.#streams) {
      const isNeeded = stream === this.#current && watch !== undefined;
      if (!isNeeded && stream.watches.size === 0) this.#close(stream);
    }
    if (watch === undefined) {
      if (!this.#isProgressDue) return;
      this.#isProgressDue = false;
      for (const { progress } of this.#streams) progress?.request();
      return;
    }
    this.#current ??= this.#open();
    const { call, creating } = this.#current;
    if (call === null || creating !== null) return;
    this.#current.creating = { watch, stop: call.expectResponse() };
    const value = { ...WATCH_DEFAULTS, ...watch.request, startRevision: watch.next };
    const isBackground = watch.isBackground || watch.stopTimeout === null;
    call.send({ requestUnion: { case: 'createRequest', value } }, undefined, isBackground);
  }

  #open(): Stream {
    const [oldest] = this.#streams;
    if (oldest !== undefined && this.#streams.size >= STREAMS_MAX) this.#close(oldest);
    const stream: Stream = {
      closing: new AbortController(),
      watches: new Map(),
      call: null,
      progress: null,
      creating: null,
    };
    this.#streams.add(stream);
    this.#connect(stream).catch((error: unknown) => this.#onStreamError(stream, error));
    return stream;
  }

  async #connect(stream: Stream): Promise<void> {
    const { waits, runtime } = this.#connection;
    const { signal } = stream.closing;
    if (this.#failures > 0)
      await waits.pause(backoffMs(this.#failures - 1, runtime.random), signal);
    const handler = {
      message: (response: WatchResponse) => this.#receive(stream, response),
      end: (error: unknown) => this.#onStreamError(stream, error),
      canMove: () => true,
    };
    const onRetry = (error: ClientError): void => {
      this.#lastError = error;
      this.#outages++;
    };
    const options = { ...this.#options, signal, needsLeader: true, isBackground: true, onRetry };
    stream.call = await this.#connection.open(streamMethods.watch, handler, options);
    if (this.#pauses > 0) stream.call.pause();
    stream.progress = new WatchProgress(this.#connection, {
      call: stream.call,
      signal,
      watches: stream.watches,
      deliver: (watch, response) => watch.sink.message(response),
    });
    this.#advance();
  }

  /** Closes the stream and queues its watches to be created again. */
  #close(stream: Stream): void {
    this.#streams.delete(stream);
    if (stream === this.#current) this.#current = null;
    stream.creating?.stop();
    stream.closing.abort(null);
    for (const watch of stream.watches.values()) {
      watch.stream = null;
      this.#waiting.add(watch);
    }
  }

  #onStreamError(stream: Stream, error: unknown): void {
    if (!this.#streams.has(stream)) return;
    const affected = [
      ...stream.watches.values(),
      ...(stream === this.#current ? this.#waiting : []),
    ];
    this.#close(stream);
    this.#outages++;
    const isRecoverable =
      error === null ||
      isInconclusive(error) ||
      (error instanceof ClientError &&
        (this.#connection.login.isStale(error) || error.is(errors.notSupportedForLearner)));
    if (isRecoverable) {
      this.#failures++;
      this.#lastError = error;
    } else {
      for (const watch of affected) this.#waiting.delete(watch);
      for (const watch of affected) this.#fail(watch, error);
    }
    this.#advance();
  }

  #receive(stream: Stream, response: WatchResponse): void {
    const { watchId, created, canceled, cancelReason, compactRevision } = response;
    // A refusal is not looked up by ID: etcd 3.4 sends it with ID 0, which another watch may have.
    const isRefusal = created && canceled && cancelReason !== '';
    const watch = isRefusal ? undefined : stream.watches.get(watchId);
    if (watch !== undefined) {
      // etcd's grpc-proxy cancels without a reason when it loses its upstream watch.
      if (canceled && cancelReason === '' && compactRevision === 0)
        this.#onStreamError(stream, null);
      else if (!created || canceled) this.#deliver(watch, response);
    } else if (created) {
      this.#created(stream, response);
      this.#advance();
    } else if (watchId === NO_WATCH_ID) {
      if (canceled) for (const each of [...stream.watches.values()]) this.#deliver(each, response);
      else stream.progress?.receive(response);
    }
  }

  #created(stream: Stream, response: WatchResponse): void {
    const watch = stream.creating?.watch ?? null;
    stream.creating?.stop();
    stream.creating = null;
    const refusal = cancellationOf(response);
    if (watch === null) {
      if (refusal === null) cancelAtServer(stream, response.watchId);
      return;
    }
    if (refusal !== null) return this.#onCreateRejected(stream, watch, refusal, response);
    this.#failures = 0;
    this.#lastError = null;
    this.#creations++;
    this.#waiting.delete(watch);
    stream.watches.set(response.watchId, watch);
    watch.stream = stream;
    watch.id = response.watchId;
    watch.logins = 0;
    const revision = response.header?.revision ?? 0;
    const isBehind = revision < watch.seen;
    const isResumed = watch.reportsResume && watch.outages < this.#outages;
    watch.outages = this.#outages;
    const report = (): void => {
      if (!isResumed || watch.state === 'over') return;
      watch.sink.message({ ...response, created: false, resumedAfter: watch.next - 1 });
    };
    if (isBehind)
      this.#checkRollback(stream, watch)
        .then(report)
        .catch((error: unknown) => this.#onStreamError(stream, error));
    watch.next ||= revision + 1;
    if (watch.next <= revision) stream.progress?.created(watch);
    watch.seen = Math.max(watch.seen, Math.min(revision, watch.next - 1));
    if (watch.stopTimeout !== null) {
      watch.stopTimeout();
      watch.stopTimeout = null;
      watch.sink.message(response);
    }
    if (!isBehind) report();
  }

  #onCreateRejected(
    stream: Stream,
    watch: Watch,
    error: ClientError,
    response: WatchResponse,
  ): void {
    const { login } = this.#connection;
    // etcd's grpc-proxy reports an outage by rejecting the create request.
    if (isInconclusive(error)) return this.#onStreamError(stream, error);
    // etcd 3.4 says "permission denied" for an expired token too.
    const mayBeStale = watch.logins === 0 && error.is(errors.permissionDenied);
    if (
      login.canRenew &&
      (mayBeStale || login.isStale(error)) &&
      watch.logins++ < LOGINS_PER_CALL
    ) {
      login.discard(stream.call?.credentials ?? null);
      this.#current = null;
    } else this.#deliver(watch, response);
  }

  /**
   * Fails the watch if the store's revision is below one that the watch has seen. The read is
   * linearizable, so that a lagging member is not mistaken for a rollback.
   */
  async #checkRollback(stream: Stream, watch: Watch): Promise<void> {
    const { seen } = watch;
    const request = { key: watch.request.key || ('\0' as Key), countOnly: true };
    const options = { ...this.#options, signal: stream.closing.signal, isBackground: true };
    const { header } = await this.#connection.call(unaryMethods.range, request, options);
    const revision = header?.revision ?? seen;
    if (revision < seen) this.#fail(watch, new RevisionRollbackError(seen, revision));
  }

  #deliver(watch: Watch, response: WatchResponse): void {
    if (watch.state !== 'running') return;
    if (response.canceled || response.compactRevision > 0) this.#detach(watch, 'over');
    const last = response.events.at(-1);
    const revision = last === undefined ? (response.header?.revision ?? 0) : eventRevision(last);
    watch.next = Math.max(watch.next, revision + 1);
    watch.seen = Math.max(watch.seen, revision);
    watch.sink.message(response);
  }

  #fail(watch: Watch, error: unknown): void {
    if (watch.state === 'over') return;
    this.#detach(watch, 'over');
    watch.sink.fail(error);
  }

  #detach(watch: Watch, state: 'paused' | 'over'): void {
    if (watch.state === 'over') return;
    watch.state = state;
    if (state === 'over') {
      watch.stopListening();
      watch.stopTimeout?.();
    }
    this.#waiting.delete(watch);
    if (this.#current?.creating?.watch === watch) this.#current.creating.watch = null;
    if (watch.stream !== null) cancelAtServer(watch.stream, watch.id);
    watch.stream = null;
    this.#advance();
  }
}

function cancelAtServer({ call, watches }: Stream, watchId: number): void {
  watches.delete(watchId);
  call?.send({ requestUnion: { case: 'cancelRequest', value: { watchId } } }, undefined, true);
}
