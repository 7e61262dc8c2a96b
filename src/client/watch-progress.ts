/**
 * Progress requests on one watch stream. A response claims that every watch of the stream has had
 * all events up to its revision, and is passed on only to the watches of which that holds.
 *
 * etcd: early releases of 3.4 and 3.5 respond at once, ahead of events that they still owe. Their
 * response is held until those stop coming. That is evidence and not proof, so no watch ever skips
 * a revision because of a response.
 */

import type { WatchCreateRequest, WatchRequest, WatchResponse } from '../codec/gen/etcdserverpb.ts';
import { deadlineError } from './errors.ts';
import { WATCH_DEFAULTS } from './events.ts';
import type { OpenStream, Streamer } from './requester.ts';
import { streamMethods } from './rpc.ts';

/** Longer than the 100 ms after which etcd serves the watches that are behind. */
const ROUND_MS = 150;
const QUIET_ROUNDS = 2;
/** Limit: a request that the server ignored counts as unanswered forever. */
const UNANSWERED_MAX = 8;
const PROGRESS = { requestUnion: { case: 'progressRequest', value: {} } } as const;

interface Watch {
  readonly request: Partial<WatchCreateRequest>;
  readonly next: number;
}

export interface WatchedStream<W> {
  readonly call: OpenStream<WatchRequest>;
  readonly signal: AbortSignal;
  readonly watches: ReadonlyMap<number, W>;
  deliver(watch: W, response: WatchResponse): void;
}

export class WatchProgress<W extends Watch> {
  readonly #connection: Streamer;
  readonly #stream: WatchedStream<W>;
  /** How many more responses may be older than the watch. */
  readonly #doubts = new WeakMap<W, number>();
  #unanswered = 0;
  #respondsEarly: boolean | undefined;
  #isBusy = false;
  #isDue = false;

  constructor(connection: Streamer, stream: WatchedStream<W>) {
    this.#connection = connection;
    this.#stream = stream;
  }

  request(): void {
    if (this.#isBusy) this.#isDue = true;
    else if (this.#respondsEarly === undefined) this.#run(() => this.#identify());
    else {
      this.#unanswered = Math.min(this.#unanswered + 1, UNANSWERED_MAX);
      this.#stream.call.send(PROGRESS);
    }
  }

  /** etcd: in every release, `created` can overtake the response to an earlier request. */
  created(watch: W): void {
    if (this.#unanswered > 0) this.#doubts.set(watch, this.#unanswered);
  }

  receive(response: WatchResponse): void {
    this.#unanswered = Math.max(0, this.#unanswered - 1);
    const all = [...this.#stream.watches];
    const covered = all.filter(([, watch]) => !this.#spendDoubt(watch));
    if (covered.length < all.length) this.request();
    if (this.#respondsEarly !== true) this.#deliver(covered, response);
    else if (this.#isBusy) this.#isDue = true;
    else this.#run(() => this.#deliverWhenQuiet(covered, response));
  }

  #spendDoubt(watch: W): boolean {
    const doubts = this.#doubts.get(watch) ?? 0;
    if (doubts > 0) this.#doubts.set(watch, doubts - 1);
    return doubts > 0;
  }

  /** If the work fails, the request stays unanswered, which etcd's contract allows. */
  #run(work: () => Promise<void>): void {
    this.#isBusy = true;
    const finish = (asksAgain: boolean): void => {
      this.#isBusy = false;
      this.#isDue = false;
      if (asksAgain) this.request();
    };
    work().then(
      () => finish(this.#isDue),
      () => finish(false),
    );
  }

  async #identify(): Promise<void> {
    const [watch] = this.#stream.watches.values();
    if (watch === undefined) return;
    this.#respondsEarly = await this.#probe(watch);
    this.#isDue = true;
  }

  async #deliverWhenQuiet(watches: readonly [number, W][], response: WatchResponse): Promise<void> {
    const revision = response.header?.revision ?? 0;
    let behind = watches.map(([, watch]) => watch);
    for (let quiet = 0; quiet < QUIET_ROUNDS; ) {
      behind = behind.filter(({ next }) => next <= revision);
      const before = behind.map(({ next }) => next);
      if (behind[0] === undefined) break;
      await this.#connection.waits.pause(ROUND_MS, this.#stream.signal);
      await this.#probe(behind[0]);
      quiet = behind.every(({ next }, i) => next === before[i]) ? quiet + 1 : 0;
    }
    this.#deliver(watches, response);
  }

  #deliver(watches: readonly [number, W][], response: WatchResponse): void {
    for (const [id, watch] of watches) {
      const isOpen = !this.#stream.signal.aborted && this.#stream.watches.get(id) === watch;
      if (isOpen) this.#stream.deliver(watch, response);
    }
  }

  /**
   * Asks for progress on an empty stream, where only a server that responds early does, and then
   * creates a watch. etcd does not create one while it is reading events for those that are behind.
   */
  #probe({ request }: W): Promise<boolean> {
    const { waits, timeoutMs } = this.#connection;
    const { call, signal } = this.#stream;
    const done = new AbortController();
    const options = { endpoint: call.endpoint, metadata: call.credentials, signal: done.signal };
    const value = { ...WATCH_DEFAULTS, ...request, startRevision: 0 };
    let isEarly = false;
    const probing = waits.wait<boolean>(
      { signal, deadline: waits.now() + timeoutMs },
      (resolve, reject) => {
        const message = ({ created }: WatchResponse): void => {
          if (created) resolve(isEarly);
          else isEarly = true;
        };
        const end = (error: unknown): void => reject(error ?? deadlineError());
        this.#connection
          .open(streamMethods.watch, { message, end, canMove: () => false }, options)
          .then((probe) => {
            probe.send(PROGRESS);
            probe.send({ requestUnion: { case: 'createRequest', value } });
          }, reject);
        return undefined;
      },
    );
    return probing.finally(() => done.abort());
  }
}
