/**
 * Handles the progress requests of one client's Watch stream. The response is sent once every
 * watcher on the stream has received a progress response from the cluster.
 */

import type { Stop } from '../../base/ports.ts';
import type { Waits } from '../../client/waits.ts';
import type { WatchResponse } from '../../codec/gen/etcdserverpb.ts';
import type { Watcher } from './upstream-watch.ts';

/** The retry interval. A member ignores progress requests while a stream has an unsynced watch. */
const RETRY_MS = 100;
const ATTEMPTS_MAX = 50;

interface Client {
  readonly watchers: ReadonlyMap<number, Watcher>;
  /** Sends a progress request upstream. */
  requestProgress(): void;
  send(response: WatchResponse): void;
}

export class ProgressRequests {
  readonly #waits: Waits;
  readonly #client: Client;
  #unreported = new Set<Watcher>();
  /** The progress response with the lowest revision that a watcher has reported so far. */
  #lowest: WatchResponse | null = null;
  #stopRetrying: Stop | undefined;

  constructor(waits: Waits, client: Client) {
    this.#waits = waits;
    this.#client = client;
  }

  request(): void {
    // Join a request in flight. Restarting it would starve a client that requests progress faster
    // than its watchers report.
    if (this.#unreported.size === 0) this.#unreported = new Set(this.#client.watchers.values());
    this.#stopRetrying?.();
    if (this.#unreported.size > 0) this.#requestWithRetries(ATTEMPTS_MAX);
  }

  add(watcher: Watcher): void {
    if (this.#unreported.size > 0) this.#unreported.add(watcher);
  }

  report(watcher: Watcher, response: WatchResponse): void {
    const revision = revisionOf(response);
    // As in etcd, a stream gets no progress response while a watch's start revision is in the
    // future, so such a watcher stays in `#unreported`.
    if (!this.#unreported.has(watcher) || watcher.request.startRevision > revision + 1) return;
    if (this.#lowest === null || revision < revisionOf(this.#lowest)) this.#lowest = response;
    this.remove(watcher);
  }

  remove(watcher: Watcher): void {
    if (!this.#unreported.delete(watcher) || this.#unreported.size > 0) return;
    this.#stopRetrying?.();
    if (this.#lowest !== null) this.#respond(this.#lowest);
    this.#lowest = null;
  }

  #requestWithRetries(times: number): void {
    if (times > 1)
      this.#stopRetrying = this.#waits.after(RETRY_MS, () => this.#requestWithRetries(times - 1));
    this.#client.requestProgress();
  }

  /**
   * Sends the progress response, except to watchers that have seen a later revision: a client
   * resumes from the reported revision, and would get events twice.
   */
  #respond(response: WatchResponse): void {
    const { watchers, send } = this.#client;
    const idle = [...watchers].filter(([, { next }]) => next <= revisionOf(response) + 1);
    if (idle.length === watchers.size) send(response);
    else for (const [watchId] of idle) send({ ...response, watchId });
  }
}

function revisionOf({ header }: WatchResponse): number {
  return header?.revision ?? 0;
}
