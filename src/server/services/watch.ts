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
import { EMPTY_BYTES, type Key, type Revision } from '../../base/types.ts';
import {
  encodeWatchResponse,
  FilterType,
  type ResponseHeader,
  type WatchCancelRequest,
  type WatchCreateRequest,
  type WatchRequest,
  type WatchResponse,
} from '../../codec/gen/etcdserverpb.ts';
import { Watch as watchRows } from '../../codec/gen/methods.ts';
import { EventType } from '../../codec/gen/mvccpb.ts';
import { encode, type Writer } from '../../codec/wire.ts';
import { effective } from '../../config/start.ts';
import type { Event } from '../../mvcc/event.ts';
import { FROM_KEY } from '../../mvcc/key-range.ts';
import type { Watcher, WatchSink } from '../../mvcc/watch-hub.ts';
import type { StoreView } from '../../replica/state-machine.ts';
import { type Caller, ReadRight, usersNow } from '../calls/access.ts';
import type { Input, Output, Service } from '../calls/rpc.ts';
import { type Basis, headerAt } from './basis.ts';

export interface WatchService extends Service<typeof WATCH> {
  streamCount(): number;
  /** Called often with the time in milliseconds; sends the progress that is due. */
  tick(nowMs: number): void;
}

/** etcd: the id in answers that concern no watch, or all of them. */
const NO_WATCH_ID = -1;
interface Watch {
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

export function createWatch(basis: Basis): WatchService {
  const streams = new Set<WatchStream>();
  const budget = new RequestBudget();
  return {
    watch(caller, output) {
      const stream = new WatchStream(basis, budget, caller, output, () => streams.delete(stream));
      streams.add(stream);
      return stream;
    },
    streamCount: () => streams.size,
    tick(nowMs) {
      last = null;
      for (const stream of streams) stream.tick(nowMs);
    },
  };
}

class WatchStream implements Input<WatchRequest>, WatchSink {
  readonly #basis: Basis;
  /** For the keys of all streams' watches. */
  readonly #budget: RequestBudget;
  readonly #caller: Caller;
  readonly #output: Output<Answer>;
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
  #nextProgressMs: number | null = null;
  #waitsForDrain = false;
  /** Requests behind one whose token is not known here yet; `null`: none has to wait. */
  #held: WatchRequest[] | null = null;
  #closed = false;

  constructor(
    basis: Basis,
    budget: RequestBudget,
    caller: Caller,
    output: Output<Answer>,
    onClose: () => void,
  ) {
    this.#basis = basis;
    this.#budget = budget;
    this.#caller = caller;
    this.#output = output;
    this.#onClose = onClose;
    // etcd: up to a tenth is added, so that streams do not all report at once.
    const { progressNotifyMs } = effective(basis.config);
    const jitterMs = Math.max(1, Math.floor(progressNotifyMs / 10));
    this.#progressPeriodMs = progressNotifyMs + basis.random.below(jitterMs);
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
    for (const { id, watcher } of this.#watches.values()) this.#forget(id, watcher);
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
    const started = this.#basis.clock.monotonic();
    watch.quiet = false;
    this.#sendEvents(watch, wanted, revision);
    const seconds = (this.#basis.clock.monotonic() - started) / 1000;
    this.#basis.observation.watch.eventsSent(seconds, wanted.length);
    return true;
  }

  compacted(watcher: Watcher, compactRevision: Revision): void {
    const watch = this.#byWatcher.get(watcher);
    if (watch === undefined) return;
    this.#byWatcher.delete(watcher);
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
    this.#nextProgressMs ??= nowMs + this.#progressPeriodMs;
    if (nowMs < this.#nextProgressMs) return;
    // Counting from now would round each period up to whole ticks. Missed periods are skipped.
    const lateMs = (nowMs - this.#nextProgressMs) % this.#progressPeriodMs;
    this.#nextProgressMs = nowMs - lateMs + this.#progressPeriodMs;
    const started = this.#basis.clock.monotonic();
    for (const watch of this.#watches.values()) {
      if (!watch.progressNotify) continue;
      if (watch.quiet && this.#isSynced(watch) && !this.#isFull) {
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
    for (const { id, watcher } of expelled) {
      // The client may have cancelled it meanwhile.
      if (this.#watches.get(id)?.watcher !== watcher) continue;
      this.#forget(id, watcher);
      const cancelReason = statusText(errors.permissionDenied);
      this.#send({ header: this.#header(), watchId: id, canceled: true, cancelReason });
    }
  }

  #forget(id: number, watcher: Watcher): void {
    this.#basis.replica.view().hub.cancel(watcher);
    this.#budget.release(this.#watches.get(id)?.bytes ?? 0);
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
    if (watch === undefined) return;
    this.#forget(watchId, watch.watcher);
    this.#send({ header: this.#header(), watchId, canceled: true });
  }

  /** etcd: answered only when every watch of the stream has seen everything up to now. */
  #progress(): void {
    if (this.#watches.size === 0 || this.#isFull) return;
    for (const watch of this.#watches.values()) if (!this.#isSynced(watch)) return;
    this.#send({ header: this.#header(), watchId: NO_WATCH_ID });
  }

  get #isFull(): boolean {
    return this.#output.bufferedBytes > limits.watchBytesBufferedMax;
  }

  /** etcd: one that begins in the future has not seen everything up to now, but nothing at all. */
  #isSynced({ watcher, startRevision }: Watch): boolean {
    return watcher.state === 'live' && startRevision <= this.#basis.replica.view().store.revision;
  }

  #sendEvents(watch: Watch, events: readonly Event[], revision: Revision): void {
    const told = this.#toldOf(events, revision, watch.prevKv);
    if (!watch.fragment || events.length < 2) return this.#output.send(answerOf(told, watch.id));
    const { bytes: encoded, ends } = told;
    const bytesMax = this.#basis.config.maxRequestBytes + limits.grpcOverheadBytes;
    const whole = { header: headerAt(this.#basis, revision), watchId: watch.id };
    if (headBytes(whole) + encoded.length < bytesMax) return this.#send({ ...whole, encoded });
    const part = { ...whole, fragment: true };
    const eventBytesMax = bytesMax - headBytes(part);
    let from = 0;
    let to = 0;
    for (const end of ends) {
      if (to > from && end - from >= eventBytesMax) {
        this.#send({ ...part, encoded: encoded.subarray(from, to) });
        from = to;
      }
      to = end;
    }
    this.#send({ ...whole, encoded: encoded.subarray(from) });
  }

  #toldOf(events: readonly Event[], revision: Revision, withPrevKv: boolean): Told {
    const { replica } = this.#basis;
    const { term } = replica;
    const isSame = last?.events === events && last.withPrevKv === withPrevKv;
    if (last !== null && isSame && last.revision === revision && last.term === term) return last;
    const header = { ...EMPTY_ANSWER, header: headerAt(this.#basis, revision) };
    last = {
      events,
      withPrevKv,
      revision,
      term,
      header: encode(encodeWatchResponse, header),
      ...encodedEvents(events, withPrevKv ? replica.view().store : null),
      answers: [],
    };
    return last;
  }

  #header(): ResponseHeader {
    return headerAt(this.#basis);
  }

  #send(answer: Partial<PartAnswer>): void {
    this.#output.send({ ...EMPTY_ANSWER, ...answer });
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

/** One whose events, its last field, are encoded already. */
interface PartAnswer extends WatchResponse {
  readonly encoded: Uint8Array;
}

/** As bytes where many watchers share it. */
type Answer = PartAnswer | Uint8Array;

const EMPTY_ANSWER: PartAnswer = {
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

function encodeAnswer(w: Writer, answer: Answer): void {
  if (ArrayBuffer.isView(answer)) return w.raw(answer);
  encodeWatchResponse(w, answer);
  w.raw(answer.encoded);
}

/** The table's rows, with these answers. */
export const WATCH = {
  Watch: {
    ...watchRows.Watch,
    response: { ...watchRows.Watch.response, encode: encodeAnswer },
  },
} as const;

/** The size of an answer without its events. */
function headBytes(answer: Partial<PartAnswer>): number {
  return encode(encodeAnswer, { ...EMPTY_ANSWER, ...answer }).length;
}

interface EncodedEvents {
  /** The field `events` of an answer. */
  readonly bytes: Uint8Array;
  /** Where each of them ends. */
  readonly ends: readonly number[];
}

/** What is the same for all who are told of the same events. */
interface Told extends EncodedEvents {
  readonly events: readonly Event[];
  readonly withPrevKv: boolean;
  readonly revision: Revision;
  readonly term: number;
  /** The field `header` of an answer. */
  readonly header: Uint8Array;
  /** Whole answers by the id of the watch, since each stream begins to count anew. */
  readonly answers: Uint8Array[];
}

const EVENTS_TAG = 90;
const WATCH_ID_TAG = 16;
/** Limit: ids whose answers are kept, and the bytes of one. */
const ANSWERS_MAX = 1000;
const ANSWER_BYTES_MAX = 4096;
/** The hub gives watchers of one range the same list, one after the other. Forgotten each tick. */
let last: Told | null = null;

function answerOf({ header, bytes, answers }: Told, watchId: number): Uint8Array {
  const known = answers[watchId];
  if (known !== undefined) return known;
  const answer = encode((w) => {
    w.raw(header);
    if (watchId !== 0) {
      w.uint32(WATCH_ID_TAG);
      w.int64(watchId);
    }
    w.raw(bytes);
  }, null);
  const isFirst = watchId >= 0 && watchId < ANSWERS_MAX;
  if (isFirst && answer.length <= ANSWER_BYTES_MAX) answers[watchId] = answer;
  return answer;
}

/** With previous values where there is a store to ask. */
function encodedEvents(events: readonly Event[], previous: StoreView | null): EncodedEvents {
  const ends: number[] = [];
  const encodeAll = (w: Writer): void => {
    for (const event of events) {
      w.uint32(EVENTS_TAG);
      const start = w.open();
      const isNew = event.type === 'put' && event.createRevision === event.revision;
      const prevKv = isNew ? null : (previous?.at(event.key, event.revision - 1) ?? null);
      encodeEvent(w, event, prevKv);
      w.close(start);
      ends.push(w.length);
    }
  };
  return { bytes: encode(encodeAll, null), ends };
}

/** `mvccpb.Event`: type 1, kv 2, prev_kv 3. */
function encodeEvent(w: Writer, event: Event, prevKv: Uint8Array | null): void {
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
