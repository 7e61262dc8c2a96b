/**
 * The Watch service: many watches on one stream, each a watcher of the hub under an id.
 *
 * What is particular to a client lives here: ids, filters, previous values, fragments, progress and
 * the form of the answers (etcd's `v3rpc/watch.go` and `mvcc/watcher.go`).
 */

import { type Identity, NOBODY } from '../../auth/identity.ts';
import { Code, EtcdError, errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { RequestBudget } from '../../base/memory-budget.ts';
import type { Stop } from '../../base/ports.ts';
import type { Key, Revision } from '../../base/types.ts';
import {
  FilterType,
  type ResponseHeader,
  type WatchCancelRequest,
  type WatchCreateRequest,
  type WatchRequest,
} from '../../codec/gen/etcdserverpb.ts';
import { Watch as watchRows } from '../../codec/gen/methods.ts';
import type { Writer } from '../../codec/wire.ts';
import { effective } from '../../config/start.ts';
import type { Event } from '../../mvcc/event.ts';
import { FROM_KEY } from '../../mvcc/key-range.ts';
import type { Watcher, WatchSink } from '../../mvcc/watch-hub.ts';
import { after } from '../../platform/clock.ts';
import { type Caller, ReadRight, usersNow } from '../calls/access.ts';
import type { Input, Output, Service } from '../calls/rpc.ts';
import { type Basis, headerAt } from './basis.ts';
import { type PacedWatch, WatchPacer } from './watch-pacer.ts';
import {
  type EventBatch,
  EventEncoder,
  encodeResponse,
  type PartResponse,
} from './watch-responses.ts';

/** The method table's rows, with responses that are encoded already. */
export const WATCH = {
  Watch: {
    ...watchRows.Watch,
    response: {
      ...watchRows.Watch.response,
      encode: (w: Writer, response: Uint8Array): void => w.raw(response),
    },
  },
} as const;

export interface WatchService extends Service<typeof WATCH> {
  streamCount(): number;
  /** Called often with the time in milliseconds; sends the progress that is due. */
  tick(nowMs: number): void;
}

/** etcd: the id in answers that concern no watch, or all of them. */
const NO_WATCH_ID = -1;

interface Watch extends PacedWatch {
  readonly id: number;
  readonly watcher: Watcher;
  /** As asked for: 0 is "from now on". */
  readonly startRevision: Revision;
  readonly wantsPut: boolean;
  readonly wantsDelete: boolean;
  readonly prevKv: boolean;
  readonly fragment: boolean;
  readonly progressNotify: boolean;
  /** Nothing was sent since the last tick of the progress timer. */
  quiet: boolean;
  readonly right: ReadRight;
  /** What it takes of the budget. */
  readonly bytes: number;
}

/** What all streams of a member share. */
interface Shared {
  /** For the keys of their watches. */
  readonly budget: RequestBudget;
  readonly encoder: EventEncoder;
  readonly pacer: WatchPacer;
}

/** `isPaced`: see `WatchPacer`. */
export function createWatch(basis: Basis, isPaced: boolean): WatchService {
  const streams = new Set<WatchStream>();
  const shared: Shared = {
    budget: new RequestBudget(),
    encoder: new EventEncoder(basis),
    pacer: new WatchPacer(basis.clock, isPaced),
  };
  return {
    watch(caller, output) {
      const stream = new WatchStream(basis, shared, caller, output, () => streams.delete(stream));
      streams.add(stream);
      return stream;
    },
    streamCount: () => streams.size,
    tick(nowMs) {
      shared.encoder.clear();
      for (const stream of streams) stream.tick(nowMs);
    },
  };
}

class WatchStream implements Input<WatchRequest>, WatchSink {
  readonly #basis: Basis;
  readonly #budget: RequestBudget;
  readonly #encoder: EventEncoder;
  readonly #pacer: WatchPacer;
  readonly #caller: Caller;
  readonly #output: Output<Uint8Array>;
  readonly #onClose: () => void;
  readonly #watches = new Map<number, Watch>();
  readonly #byWatcher = new Map<Watcher, Watch>();
  readonly #blocked = new Set<Watcher>();
  /** Watches whose permission was taken away, and that are still to be ended. */
  #expelled: Watch[] = [];
  /** At which state of users and roles all watches were last looked at. */
  #judgedAt = 0;
  readonly #progressPeriodMs: number;
  #nextId = 0;
  #nextProgressMs: number;
  #stopProgressTimer: Stop | null = null;
  #waitsForDrain = false;
  /** Requests behind one whose token is not known here yet; `null`: none has to wait. */
  #held: WatchRequest[] | null = null;
  #closed = false;

  constructor(
    basis: Basis,
    { budget, encoder, pacer }: Shared,
    caller: Caller,
    output: Output<Uint8Array>,
    onClose: () => void,
  ) {
    this.#basis = basis;
    this.#budget = budget;
    this.#encoder = encoder;
    this.#pacer = pacer;
    this.#caller = caller;
    this.#output = output;
    this.#onClose = onClose;
    // etcd: up to a tenth is added, so that streams do not all report at once.
    const { progressNotifyMs } = effective(basis.config);
    const jitterMs = Math.max(1, Math.floor(progressNotifyMs / 10));
    this.#progressPeriodMs = progressNotifyMs + basis.random.below(jitterMs);
    const nowMs = basis.clock.monotonic();
    this.#nextProgressMs = nowMs + this.#progressPeriodMs;
    this.#scheduleProgress(nowMs);
  }

  message(request: WatchRequest): void {
    const started = this.#basis.clock.monotonic();
    this.#serve(request);
    this.#basis.observation.watch.controlSent((this.#basis.clock.monotonic() - started) / 1000);
  }

  #serve(request: WatchRequest): void {
    if (this.#held === null) return this.#handle(request);
    if (this.#held.length < limits.watchRequestsHeldMax) this.#held.push(request);
    else this.#output.end(errors.tooManyRequests);
  }

  #handle({ requestUnion }: WatchRequest): void {
    switch (requestUnion?.case) {
      case 'createRequest':
        return this.#create(requestUnion.value);
      case 'cancelRequest':
        return this.#cancel(requestUnion.value);
      case 'progressRequest':
        return this.#progress();
      default:
        return;
    }
  }

  /** etcd: the end of the requests does not end the watches. */
  halfClose(): void {}

  close(): void {
    this.#closed = true;
    this.#stopProgressTimer?.();
    for (const watch of this.#watches.values()) this.#forget(watch);
    this.#onClose();
  }

  deliver(watcher: Watcher, events: readonly Event[], revision: Revision): boolean {
    const watch = this.#byWatcher.get(watcher);
    if (watch === undefined || !this.#mayGoOn(watch)) return true;
    if (this.#isFull) {
      this.#blocked.add(watcher);
      this.#resumeOnDrain();
      return false;
    }
    const wantsAll = watch.wantsPut && watch.wantsDelete;
    const wanted = wantsAll
      ? events
      : events.filter(({ type }) => (type === 'put' ? watch.wantsPut : watch.wantsDelete));
    if (wanted.length === 0) return true;
    watch.quiet = false;
    this.#pacer.add(watch, this.#encoder.batch(wanted, revision, watch));
    return true;
  }

  compacted(watcher: Watcher, compactRevision: Revision): void {
    const watch = this.#byWatcher.get(watcher);
    if (watch === undefined) return;
    this.#byWatcher.delete(watcher);
    this.#pacer.release(watch);
    // etcd: the id stays taken until the client cancels it, and the header's revision is 0.
    this.#send({
      header: headerAt(this.#basis, 0),
      watchId: watch.id,
      canceled: true,
      compactRevision,
    });
  }

  failed(_watcher: Watcher, error: unknown): void {
    this.#output.end(error);
  }

  tick(nowMs: number): void {
    const now = usersNow(this.#basis.access.auth);
    if (this.#judgedAt !== now) {
      this.#judgedAt = now;
      for (const watch of this.#byWatcher.values()) this.#mayGoOn(watch);
    }
    if (this.#expelled.length > 0) this.#endExpelled();
    if (nowMs >= this.#nextProgressMs) this.#notifyProgress(nowMs);
    this.#scheduleProgress(nowMs);
  }

  /** Ticks come once per heartbeat. What is due before the next one gets a timer. */
  #scheduleProgress(nowMs: number): void {
    const { clock, config } = this.#basis;
    const dueMs = this.#nextProgressMs;
    if (this.#closed || this.#stopProgressTimer !== null) return;
    if (dueMs - nowMs > config.heartbeatInterval) return;
    this.#stopProgressTimer = after(clock, Math.ceil(dueMs - nowMs), () => {
      try {
        // A timer may fire a little early.
        const firedMs = Math.max(dueMs, clock.monotonic());
        this.#notifyProgress(firedMs);
        this.#scheduleProgress(firedMs);
      } catch (error) {
        this.#output.end(error);
      }
    });
  }

  #notifyProgress(nowMs: number): void {
    this.#stopProgressTimer?.();
    this.#stopProgressTimer = null;
    // Counting from now would add each delay to the period. Missed periods are skipped.
    const lateMs = (nowMs - this.#nextProgressMs) % this.#progressPeriodMs;
    this.#nextProgressMs = nowMs - lateMs + this.#progressPeriodMs;
    const started = this.#basis.clock.monotonic();
    for (const watch of this.#watches.values()) {
      if (!watch.progressNotify) continue;
      if (watch.quiet && this.#isSynced(watch) && !this.#isFull) {
        this.#pacer.release(watch);
        this.#send({ header: this.#header(), watchId: watch.id });
      }
      watch.quiet = true;
    }
    this.#basis.observation.watch.progressSent((this.#basis.clock.monotonic() - started) / 1000);
  }

  #create(request: WatchCreateRequest): void {
    // etcd: an empty key is the lowest one.
    const key = request.key === '' ? FROM_KEY : request.key;
    if (request.startRevision < 0) return this.#refuse(errors.compacted.message);
    if (!this.#basis.access.enabled) return this.#createPermitted(NOBODY, key, request);
    try {
      const who = this.#basis.access.identify(this.#caller);
      if (who instanceof Promise) {
        this.#hold(who, key, request).catch((error: unknown) => this.#output.end(error));
      } else this.#createAs(who, key, request);
    } catch (error) {
      this.#refuseFor(error);
    }
  }

  /** Answers in order: what comes meanwhile waits. */
  async #hold(identified: Promise<Identity>, key: Key, request: WatchCreateRequest): Promise<void> {
    const held: WatchRequest[] = [];
    this.#held = held;
    const who = await identified.catch((error: unknown) => {
      if (error instanceof EtcdError) return error;
      throw error;
    });
    this.#held = null;
    if (this.#closed) return;
    if (who instanceof EtcdError) this.#refuseFor(who);
    else this.#createAs(who, key, request);
    for (const next of held) if (!this.#closed) this.#serve(next);
  }

  #createAs(who: Identity, key: Key, request: WatchCreateRequest): void {
    const refused = this.#basis.access.auth.check(who, 'read', key, request.rangeEnd);
    if (refused === null) this.#createPermitted(who, key, request);
    else this.#refuseFor(refused);
  }

  #refuseFor(error: unknown): void {
    if (!(error instanceof EtcdError)) throw error;
    this.#refuse(statusText(TOLD.includes(error) ? error : errors.permissionDenied));
  }

  #createPermitted(who: Identity, key: Key, request: WatchCreateRequest): void {
    const { rangeEnd } = request;
    if (rangeEnd !== '' && rangeEnd !== FROM_KEY && key >= rangeEnd) {
      return this.#refuse('mvcc: watcher range is empty');
    }
    const id = this.#takeId(request.watchId);
    if (id === null) return this.#refuse('mvcc: duplicate watch ID provided on the WatchStream');
    const bytes = key.length + rangeEnd.length;
    if (!this.#budget.admit(bytes)) return this.#refuse(statusText(errors.overloaded));
    this.#send({ header: this.#header(), watchId: id, created: true });
    // A response that finds no room ends the stream.
    if (this.#closed) return this.#budget.release(bytes);
    const watch: Watch = {
      id,
      watcher: this.#basis.replica.view().hub.watch(key, rangeEnd, request.startRevision, this),
      startRevision: request.startRevision,
      wantsPut: !request.filters.includes(FilterType.NOPUT),
      wantsDelete: !request.filters.includes(FilterType.NODELETE),
      prevKv: request.prevKv,
      fragment: request.fragment,
      progressNotify: request.progressNotify,
      quiet: true,
      right: new ReadRight(this.#basis.access, { user: who.user, key, rangeEnd }),
      bytes,
      sentMs: Number.NEGATIVE_INFINITY,
      held: null,
      send: (batches) => this.#sendEvents(watch, batches),
    };
    this.#watches.set(id, watch);
    this.#byWatcher.set(watch.watcher, watch);
  }

  /**
   * Beyond etcd, where permission is asked once: a watch sees nothing more of what its user may no
   * longer read. It is ended at the next tick, since the hub is busy with it now.
   */
  #mayGoOn(watch: Watch): boolean {
    if (watch.right.holds) return true;
    this.#byWatcher.delete(watch.watcher);
    this.#expelled.push(watch);
    return false;
  }

  #endExpelled(): void {
    const expelled = this.#expelled;
    this.#expelled = [];
    for (const watch of expelled) {
      // The client may have cancelled it meanwhile.
      if (this.#watches.get(watch.id) === watch)
        this.#end(watch, statusText(errors.permissionDenied));
    }
  }

  #end(watch: Watch, cancelReason: string): void {
    this.#pacer.release(watch);
    // A response that finds no room ends the stream.
    if (this.#closed) return;
    this.#forget(watch);
    this.#send({ header: this.#header(), watchId: watch.id, canceled: true, cancelReason });
  }

  #forget(watch: Watch): void {
    const { id, watcher } = watch;
    this.#pacer.discard(watch);
    this.#basis.replica.view().hub.cancel(watcher);
    this.#budget.release(watch.bytes);
    this.#watches.delete(id);
    this.#byWatcher.delete(watcher);
    this.#blocked.delete(watcher);
  }

  /** `null`: taken, or no room. 0 asks for the lowest free id. */
  #takeId(wanted: number): number | null {
    if (this.#watches.size >= limits.watchesPerStreamMax) return null;
    if (wanted !== 0) return this.#watches.has(wanted) ? null : wanted;
    while (this.#watches.has(this.#nextId)) this.#nextId++;
    return this.#nextId++;
  }

  #refuse(reason: string): void {
    this.#send({
      header: this.#header(),
      watchId: NO_WATCH_ID,
      created: true,
      canceled: true,
      cancelReason: reason,
    });
  }

  /** etcd: cancelling an unknown id is not answered. */
  #cancel({ watchId }: WatchCancelRequest): void {
    const watch = this.#watches.get(watchId);
    if (watch !== undefined) this.#end(watch, '');
  }

  /** etcd: answered only when every watch of the stream has seen everything up to now. */
  #progress(): void {
    if (this.#watches.size === 0 || this.#isFull) return;
    for (const watch of this.#watches.values()) if (!this.#isSynced(watch)) return;
    for (const watch of this.#watches.values()) this.#pacer.release(watch);
    this.#send({ header: this.#header(), watchId: NO_WATCH_ID });
  }

  get #isFull(): boolean {
    return this.#output.bufferedBytes > limits.watchBytesBufferedMax;
  }

  /** etcd: one that begins in the future has not seen everything up to now, but nothing at all. */
  #isSynced({ watcher, startRevision }: Watch): boolean {
    return watcher.state === 'live' && startRevision <= this.#basis.replica.view().store.revision;
  }

  #sendEvents({ id, fragment }: Watch, batches: readonly EventBatch[]): void {
    const { clock, config, observation } = this.#basis;
    const started = clock.monotonic();
    try {
      const first = batches[0];
      // Merged batches are too small to need fragments.
      if (fragment && first !== undefined && batches.length === 1 && first.ends.length > 1) {
        const bytesMax = config.maxRequestBytes + limits.grpcOverheadBytes;
        for (const part of this.#encoder.fragments(first, id, bytesMax)) this.#output.send(part);
      } else this.#output.send(this.#encoder.response(batches, id));
    } catch (error) {
      return this.#output.end(error);
    }
    let events = 0;
    for (const { ends } of batches) events += ends.length;
    observation.watch.eventsSent((clock.monotonic() - started) / 1000, events);
  }

  #header(): ResponseHeader {
    return headerAt(this.#basis);
  }

  #send(fields: Partial<PartResponse>): void {
    this.#output.send(encodeResponse(fields));
  }

  #resumeOnDrain(): void {
    if (this.#waitsForDrain) return;
    this.#waitsForDrain = true;
    this.#output.onDrain(() => {
      this.#waitsForDrain = false;
      const blocked = [...this.#blocked];
      this.#blocked.clear();
      for (const watcher of blocked) this.#basis.replica.view().hub.resume(watcher);
    });
  }
}

/** etcd: why a watch is refused for lack of rights, as the text of a gRPC status. */
const TOLD: readonly EtcdError[] = [
  errors.invalidAuthToken,
  errors.authOldRevision,
  errors.userEmpty,
];
const CODE_NAMES: Readonly<Record<number, string>> = {
  [Code.INVALID_ARGUMENT]: 'InvalidArgument',
  [Code.PERMISSION_DENIED]: 'PermissionDenied',
  [Code.RESOURCE_EXHAUSTED]: 'ResourceExhausted',
  [Code.UNAUTHENTICATED]: 'Unauthenticated',
};

function statusText({ code, message }: EtcdError): string {
  return `rpc error: code = ${CODE_NAMES[code]} desc = ${message}`;
}
