/** Responds to the progress requests of one client's Watch stream, once all its watchers report. */

import type { Stop } from '../base/ports.ts';
import type { Waits } from '../client/waits.ts';
import type { WatchResponse } from '../codec/gen/etcdserverpb.ts';
import type { Watcher } from './watch-groups.ts';

/** A member ignores the request while any client's watch is catching up, so it is repeated. */
const ASK_MS = 100;
const ASKS_MAX = 50;

interface Client {
  readonly watchers: ReadonlyMap<number, Watcher>;
  /** Sends a progress request upstream. */
  ask(): void;
  send(response: WatchResponse): void;
}

export class ProgressRequests {
  readonly #waits: Waits;
  readonly #client: Client;
  #unreported = new Set<Watcher>();
  /** The report with the lowest revision. */
  #lowest: WatchResponse | null = null;
  #stopAsking: Stop | undefined;

  constructor(waits: Waits, client: Client) {
    this.#waits = waits;
    this.#client = client;
  }

  request(): void {
    // Starting over would starve a client that asks faster than its watchers report.
    if (this.#unreported.size === 0) this.#unreported = new Set(this.#client.watchers.values());
    this.#stopAsking?.();
    if (this.#unreported.size > 0) this.#ask(ASKS_MAX);
  }

  add(watcher: Watcher): void {
    if (this.#unreported.size > 0) this.#unreported.add(watcher);
  }

  report(watcher: Watcher, response: WatchResponse): void {
    const revision = revisionOf(response);
    // As on a member, a watch that starts in the future holds the response back.
    if (!this.#unreported.has(watcher) || watcher.request.startRevision > revision + 1) return;
    if (this.#lowest === null || revision < revisionOf(this.#lowest)) this.#lowest = response;
    this.remove(watcher);
  }

  remove(watcher: Watcher): void {
    if (!this.#unreported.delete(watcher) || this.#unreported.size > 0) return;
    this.#stopAsking?.();
    if (this.#lowest !== null) this.#respond(this.#lowest);
    this.#lowest = null;
  }

  #ask(times: number): void {
    if (times > 1) this.#stopAsking = this.#waits.after(ASK_MS, () => this.#ask(times - 1));
    this.#client.ask();
  }

  /** A client resumes from the revision, so a watcher that has had a later one is left out. */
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
