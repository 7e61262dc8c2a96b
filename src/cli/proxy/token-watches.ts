/**
 * The watches of one client's stream that has a token. Each has its own watch at the member, on an
 * upstream stream that serves no other client.
 *
 * Invariant: a watch that the client knows of is created again only if that stream is lost, since
 * the token may have expired. So it is never shared or detached, and a slow client pauses the stream.
 */

import type { Stop } from '../../base/ports.ts';
import { WatchMux } from '../../client/watch/watch-mux.ts';
import type { Upstream } from './upstream.ts';
import {
  forward,
  revisionOf,
  UpstreamWatch,
  upstreamFailure,
  type Watcher,
} from './upstream-watch.ts';

export class TokenWatches {
  readonly #upstream: Upstream;
  readonly #mux: WatchMux;
  readonly #watches = new Map<Watcher, UpstreamWatch>();

  constructor(upstream: Upstream, token: string) {
    this.#upstream = upstream;
    this.#mux = new WatchMux(upstream.tokenConnection, { metadata: { token } });
  }

  /**
   * Creates the watch at the member, which has reached `revision`. `respond` is called before any
   * event, with null or with the member's reason for refusing it.
   */
  create(watcher: Watcher, revision: number, respond: (refusal: string | null) => void): void {
    // etcd ignores progress requests on a stream with a watch that starts at the next revision,
    // unless the watch leaves its start open.
    const startRevision = watcher.next === revision + 1 ? 0 : watcher.next;
    const request = { ...watcher.request, startRevision };
    const failed = (reason: string): void => watcher.fail(upstreamFailure(reason));
    let isCreated = false;
    const watch = new UpstreamWatch(this.#upstream, this.#mux, request, {
      created: (response) => {
        const current = revisionOf(response);
        watcher.next ||= current + 1;
        isCreated = startRevision > 0 || watcher.next > current;
        if (isCreated) return respond(null);
        // A write has come in between, so the watch must name its start after all.
        this.create(watcher, current, respond);
        watch.cancel();
      },
      events: (response, chunks) => forward(watcher, response, chunks),
      report: (response) => watcher.report(response),
      canceled: (response) => watcher.deliver(response, []),
      refused: (reason) => (isCreated ? failed(reason) : respond(reason)),
      failed,
    });
    this.#watches.set(watcher, watch);
  }

  detach(watcher: Watcher): void {
    this.#watches.get(watcher)?.cancel();
    this.#watches.delete(watcher);
  }

  requestProgress(): void {
    this.#mux.requestProgress();
  }

  /** Stops reading from the member until the returned function is called. */
  pause(): Stop {
    return this.#mux.pause();
  }
}
