/**
 * Serves one client's Watch stream in the proxy. It authorizes watches, assigns their IDs, sends
 * their events and progress, and pauses them while the client reads too slowly.
 */

import { errors } from '../../base/errors.ts';
import { WatcherQueue } from '../../base/flow/watcher-queue.ts';
import { limits } from '../../base/limits.ts';
import { ClientError } from '../../client/errors.ts';
import { NO_END } from '../../client/kv/pairs.ts';
import { isInconclusive } from '../../client/transport/retry.ts';
import { NO_WATCH_ID } from '../../client/watch/watch-mux.ts';
import {
  decodeResponseHeader,
  decodeWatchRequest,
  type ResponseHeader,
  type WatchCreateRequest,
  type WatchResponse,
} from '../../codec/gen/etcdserverpb.ts';
import { decode } from '../../codec/wire.ts';
import { yieldToLoop } from '../../platform/clock.ts';
import { statusText } from '../commands/status-text.ts';
import type { Downstream } from './downstream.ts';
import { type EventChunk, responseOf } from './event-chunks.ts';
import { ProgressRequests } from './progress-requests.ts';
import type { Upstream } from './upstream.ts';
import type { Source, Watcher, WatchGroups } from './watch-groups.ts';

export class WatchStream {
  readonly #client: Downstream;
  readonly #upstream: Upstream;
  readonly #groups: WatchGroups;
  readonly #source: Source;
  readonly #watchers = new Map<number, Watcher>();
  /** Watchers detached from their groups until the client has read its buffered responses. */
  readonly #blocked = new Set<Watcher>();
  readonly #queue: WatcherQueue<Watcher>;
  readonly #progress: ProgressRequests;
  #header: ResponseHeader = decode(decodeResponseHeader, new Uint8Array(0));
  #nextId = 0;
  /** The largest response that is part of the client's current backlog. */
  #largestBytes = 0;

  constructor(client: Downstream, upstream: Upstream, groups: WatchGroups) {
    this.#client = client;
    this.#upstream = upstream;
    this.#groups = groups;
    this.#source = groups.sourceFor(client.metadata['token']);
    this.#progress = new ProgressRequests(upstream.connection.waits, {
      watchers: this.#watchers,
      requestProgress: () => groups.requestProgress(this.#source),
      send: (response) => this.#send(response),
    });
    client.signal.addEventListener('abort', () => {
      for (const id of this.#watchers.keys()) this.#forget(id);
    });
    client.account.kind = 'watch';
    const resume = (watcher: Watcher): void => groups.attach(watcher, watcher.next - 1);
    this.#queue = new WatcherQueue(client.account, resume);
    client.onDrain = () => {
      groups.resume(this.#source);
      for (const watcher of this.#blocked) resume(watcher);
      this.#blocked.clear();
    };
  }

  /** Handles requests until the client half-closes. As in etcd, its watches keep running. */
  async serve(): Promise<void> {
    for (;;) {
      await yieldToLoop();
      const [bytes] = await this.#client.read(1);
      if (bytes === undefined) return;
      const request = decode(decodeWatchRequest, bytes).requestUnion;
      if (request?.case === 'createRequest') await this.#create(request.value);
      else if (request?.case === 'progressRequest') this.#progress.request();
      else if (request !== null && this.#watchers.has(request.value.watchId)) {
        this.#send({ watchId: request.value.watchId, canceled: true });
        this.#forget(request.value.watchId);
      }
    }
  }

  async #create(given: WatchCreateRequest): Promise<void> {
    const request = { ...given, key: given.key || NO_END };
    const cancelReason = (await this.#denial(request)) ?? this.#problem(request);
    if (this.#client.signal.aborted) return;
    if (cancelReason !== null) {
      return this.#send({ watchId: NO_WATCH_ID, created: true, canceled: true, cancelReason });
    }
    while (this.#watchers.has(this.#nextId)) this.#nextId++;
    const watchId = request.watchId || this.#nextId++;
    const watcher: Watcher = {
      source: this.#source,
      request,
      next: request.startRevision,
      deliver: (response, chunks) => this.#deliver(watcher, watchId, response, chunks),
      report: (response) => {
        if (!this.#client.isFull) this.#progress.report(watcher, response);
      },
      fail: (error) => this.#client.end(error),
    };
    this.#watchers.set(watchId, watcher);
    this.#progress.add(watcher);
    this.#groups.attach(watcher, this.#header.revision);
    const revision = request.startRevision === 0 ? watcher.next - 1 : this.#header.revision;
    this.#send({ header: { ...this.#header, revision }, watchId, created: true });
  }

  async #denial(request: WatchCreateRequest): Promise<string | null> {
    try {
      this.#header = await this.#upstream.authorize(this.#client.metadata, request);
      return null;
    } catch (error) {
      if (!(error instanceof ClientError) || isInconclusive(error)) throw error;
      return statusText(error);
    }
  }

  #problem({ key, rangeEnd, startRevision, watchId }: WatchCreateRequest): string | null {
    if (startRevision < 0) return errors.compacted.message;
    if (rangeEnd !== '' && rangeEnd !== NO_END && key >= rangeEnd)
      return 'mvcc: watcher range is empty';
    if (this.#watchers.size >= limits.watchesPerStreamMax)
      return 'grpc-proxy: too many watches on one stream';
    const isTaken = watchId !== 0 && this.#watchers.has(watchId);
    return isTaken ? 'mvcc: duplicate watch ID provided on the WatchStream' : null;
  }

  #deliver(
    watcher: Watcher,
    watchId: number,
    response: WatchResponse,
    chunks: readonly EventChunk[],
  ): boolean {
    const { header, canceled } = response;
    const turnBytes = this.#queue.leave(watcher);
    const bytes = chunks.reduce((sum, chunk) => sum + chunk.bytes.length, 0);
    if (canceled) {
      this.#send({ ...response, watchId });
      this.#forget(watchId);
    } else if (this.#mustDetach()) {
      this.#blocked.add(watcher);
      return false;
    } else if (!this.#client.account.admit(bytes, turnBytes)) {
      this.#queue.wait(watcher, bytes);
      return false;
    } else if (chunks.length > 0) {
      this.#largestBytes = Math.max(bytes, this.#client.isFull ? this.#largestBytes : 0);
      const parts = watcher.request.fragment ? chunks.map((chunk) => [chunk]) : [chunks];
      for (const part of parts)
        this.#send({ header, watchId, fragment: part !== parts.at(-1) }, part);
    } else if (watcher.request.progressNotify) this.#send({ header, watchId });
    if (this.#client.isFull) this.#groups.pause(this.#source);
    return true;
  }

  /**
   * Whether the client is too slow for a source that cannot be paused. One large response fills the
   * stream of even the fastest client, so it does not count.
   */
  #mustDetach(): boolean {
    return this.#client.excessBytes > this.#largestBytes && !this.#groups.pause(this.#source);
  }

  /**
   * Removes a watcher, which may release a progress response that was waiting for it. Send the
   * watcher's cancellation first, so that the client does not apply that progress to it.
   */
  #forget(id: number): void {
    const watcher = this.#watchers.get(id);
    if (watcher === undefined) return;
    this.#groups.detach(watcher);
    this.#blocked.delete(watcher);
    this.#queue.leave(watcher);
    this.#watchers.delete(id);
    this.#progress.remove(watcher);
  }

  #send(fields: Partial<WatchResponse>, chunks: readonly EventChunk[] = []): void {
    this.#client.send(responseOf({ header: this.#header, ...fields }, chunks));
  }
}
