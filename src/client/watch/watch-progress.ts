/**
 * Handles progress requests on one watch stream. A progress response claims that every watch has
 * received all events up to its revision, so it is delivered only to watches that really have.
 *
 * etcd: early releases of 3.4 and 3.5 respond immediately, ahead of pending events. Their response
 * is held back until events stop arriving. That is a heuristic, so a response to a progress request
 * never advances the revision from which a watch resumes.
 */

import type {
  WatchCreateRequest,
  WatchRequest,
  WatchResponse,
} from '../../codec/gen/etcdserverpb.ts';
import { deadlineError } from '../errors.ts';
import type { OpenStream, Streamer } from '../requester.ts';
import { streamMethods } from '../rpc.ts';
import { WATCH_DEFAULTS } from './events.ts';

/**
 * The wait between checks for pending events. It exceeds the 100 ms interval at which etcd sends
 * events to unsynced watchers.
 */
const ROUND_MS = 150;
const QUIET_ROUNDS = 2;
/** Caps the count of outstanding requests, because the server ignores some and never responds. */
const UNANSWERED_MAX = 8;
const PROGRESS = { requestUnion: { case: 'progressRequest', value: {} } } as const;

interface Watch {
  readonly request: Partial<WatchCreateRequest>;
  readonly next: number;
}

interface WatchedStream<W> {
  readonly call: OpenStream<WatchRequest>;
  readonly signal: AbortSignal;
  readonly watches: ReadonlyMap<number, W>;
  deliver(watch: W, response: WatchResponse): void;
}

export class WatchProgress<W extends Watch> {
  readonly #connection: Streamer;
  readonly #stream: WatchedStream<W>;
  /** For each watch, how many upcoming progress responses may predate its creation. */
  readonly #staleResponses = new WeakMap<W, number>();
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
    else if (this.#respondsEarly === undefined) this.#run(() => this.#detectEarlyResponses());
    else {
      this.#unanswered = Math.min(this.#unanswered + 1, UNANSWERED_MAX);
      this.#stream.call.send(PROGRESS);
    }
  }

  /**
   * Makes a new watch skip the responses to earlier progress requests, which do not cover it. etcd:
   * every release may send those responses after the watch's `created` response.
   */
  created(watch: W): void {
    if (this.#unanswered > 0) this.#staleResponses.set(watch, this.#unanswered);
  }

  receive(response: WatchResponse): void {
    this.#unanswered = Math.max(0, this.#unanswered - 1);
    const all = [...this.#stream.watches];
    const covered = all.filter(([, watch]) => !this.#consumeStaleResponse(watch));
    if (covered.length < all.length) this.request();
    if (this.#respondsEarly !== true) this.#deliver(covered, response);
    else if (this.#isBusy) this.#isDue = true;
    else this.#run(() => this.#deliverWhenQuiet(covered, response));
  }

  #consumeStaleResponse(watch: W): boolean {
    const remaining = this.#staleResponses.get(watch) ?? 0;
    if (remaining > 0) this.#staleResponses.set(watch, remaining - 1);
    return remaining > 0;
  }

  /**
   * Runs `work`, and defers new progress requests until it finishes. If it fails, the pending
   * requests get no response, which etcd's API allows.
   */
  #run(work: () => Promise<void>): void {
    this.#isBusy = true;
    const finish = (requestsAgain: boolean): void => {
      this.#isBusy = false;
      this.#isDue = false;
      if (requestsAgain) this.request();
    };
    work().then(
      () => finish(this.#isDue),
      () => finish(false),
    );
  }

  async #detectEarlyResponses(): Promise<void> {
    const [watch] = this.#stream.watches.values();
    if (watch === undefined) return;
    this.#respondsEarly = await this.#probe(watch);
    this.#isDue = true;
  }

  async #deliverWhenQuiet(watches: readonly [number, W][], response: WatchResponse): Promise<void> {
    const revision = response.header?.revision ?? 0;
    let behind = watches.map(([, watch]) => watch);
    for (let quiet = 0; quiet < QUIET_ROUNDS;) {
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
   * Returns whether the server sends progress responses ahead of pending events. Only such a server
   * responds to a progress request on a stream without watches, so the probe sends one on a new
   * stream. It then creates a watch and awaits `created`, which etcd delays while syncing watchers.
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
