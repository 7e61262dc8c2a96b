/**
 * Coalesces watches: watchers with the same source, range and options share one upstream watch.
 *
 * Invariant: a group's `next` revision is at most that of each of its watchers. The response to a
 * progress request advances no `next`, since it can overtake events
 * (client/watch/watch-progress.ts).
 */

import { Code, EtcdError } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import type { Stop } from '../../base/ports.ts';
import { finish } from '../../base/steps.ts';
import type { Subscription } from '../../client/requester.ts';
import { NEVER } from '../../client/waits.ts';
import { eventRevision } from '../../client/watch/events.ts';
import { NO_WATCH_ID, WatchMux } from '../../client/watch/watch-mux.ts';
import type { WatchCreateRequest, WatchResponse } from '../../codec/gen/etcdserverpb.ts';
import { inTurns } from '../../platform/clock.ts';
import { chunksFrom, chunksOf, type EventChunk } from './event-chunks.ts';
import type { Upstream } from './upstream.ts';

/** Identifies an upstream Watch stream, which is open while it has watchers. */
export interface Source {
  readonly id: number;
  readonly token: string | undefined;
}

export interface Watcher {
  readonly source: Source;
  readonly request: WatchCreateRequest;
  /** The first revision that the watcher has not seen. */
  next: number;
  /**
   * Sends events, progress or a cancellation. Returns false if the client's buffer is full, and the
   * watcher is then detached. `chunks` replace the events of `response`.
   */
  deliver(response: WatchResponse, chunks: readonly EventChunk[]): boolean;
  /** Receives the response to a progress request, which another client may have sent. */
  report(response: WatchResponse): void;
  fail(error: EtcdError): void;
}

interface Group {
  readonly key: string;
  readonly source: Source;
  readonly watchers: Set<Watcher>;
  readonly subscription: Subscription;
  next: number;
  /** Whether events have arrived that the watchers have yet to get. */
  isEncoding: boolean;
}

const ANONYMOUS: Source = { id: 0, token: undefined };

export class WatchGroups {
  eventsCoalesced = 0;
  readonly #upstream: Upstream;
  /**
   * The groups, keyed by source, range and options. Groups with the same key are at different
   * revisions, and merge when one catches up with another.
   */
  readonly #groups = new Map<string, Set<Group>>();
  readonly #groupOf = new Map<Watcher, Group>();
  readonly #bySource = new Map<Source, { readonly mux: WatchMux; groups: number }>();
  /** The sources that are paused for their clients, each with the function that resumes it. */
  readonly #paused = new Map<Source, Stop>();
  #groupCount = 0;
  #lastSourceId = 0;

  constructor(upstream: Upstream) {
    this.#upstream = upstream;
  }

  get watchersCoalesced(): number {
    return this.#groupOf.size - this.#groupCount;
  }

  /**
   * Returns the source for a client's stream. Clients without a token share one. A stream with a
   * token gets its own, which it can pause: once the token has expired, a watch that was cancelled
   * upstream could not be created again.
   */
  sourceFor(token: string | undefined): Source {
    return token === undefined ? ANONYMOUS : { id: ++this.#lastSourceId, token };
  }

  /** Pauses `source` until `resume`. Returns false if it is shared, or too many are paused. */
  pause(source: Source): boolean {
    if (this.#paused.has(source)) return true;
    const stream = this.#bySource.get(source);
    if (source === ANONYMOUS || stream === undefined) return false;
    if (this.#paused.size >= limits.proxyPausedStreamsMax) return false;
    this.#paused.set(source, stream.mux.pause());
    return true;
  }

  resume(source: Source): void {
    this.#paused.get(source)?.();
    this.#paused.delete(source);
  }

  /**
   * Adds the watcher to a group. `revision` must not exceed the cluster's current revision. A
   * watcher whose `next` revision is 0 gets only new events.
   */
  attach(watcher: Watcher, revision: number): void {
    const { key, rangeEnd, filters, prevKv } = watcher.request;
    const shared = { key, rangeEnd, filters, prevKv, progressNotify: true };
    const name = JSON.stringify([watcher.source.id, shared]);
    const newestFirst = [...(this.#groups.get(name) ?? [])].sort((a, b) => b.next - a.next);
    watcher.next ||= Math.max(revision + 1, newestFirst[0]?.next ?? 0);
    const group =
      newestFirst.find(({ next }) => next <= watcher.next) ??
      // Start no later than `revision`, because etcd ignores progress requests on a stream with a
      // watch that starts in the future.
      this.#open(name, watcher.source, shared, Math.max(1, Math.min(watcher.next, revision)));
    this.#join(group, watcher);
  }

  detach(watcher: Watcher): void {
    const group = this.#groupOf.get(watcher);
    if (group === undefined) return;
    this.#groupOf.delete(watcher);
    group.watchers.delete(watcher);
    if (group.watchers.size > 0) return;
    group.subscription.cancel();
    this.#groupCount--;
    const siblings = this.#groups.get(group.key);
    siblings?.delete(group);
    if (siblings?.size === 0) this.#groups.delete(group.key);
    const stream = this.#bySource.get(group.source);
    if (stream === undefined || --stream.groups > 0) return;
    this.#bySource.delete(group.source);
    this.resume(group.source);
  }

  requestProgress(source: Source): void {
    this.#bySource.get(source)?.mux.requestProgress();
  }

  #join(group: Group, watcher: Watcher): void {
    group.watchers.add(watcher);
    this.#groupOf.set(watcher, group);
  }

  #open(key: string, source: Source, request: Partial<WatchCreateRequest>, next: number): Group {
    const { connection, prefix } = this.#upstream;
    const { token } = source;
    const metadata = token === undefined ? {} : { token };
    const stream = this.#bySource.get(source) ?? {
      mux: new WatchMux(connection, { metadata }),
      groups: 0,
    };
    this.#bySource.set(source, stream);
    stream.groups++;
    const sink = {
      message: (response: WatchResponse) => this.#receive(group, response),
      fail: (error: unknown) => this.#fail(group, this.#upstream.statusOf(error).message),
    };
    const subscription = stream.mux.watch(
      { ...(prefix?.range(request) ?? request), startRevision: next },
      sink,
      { timeoutMs: NEVER },
    );
    const group: Group = {
      key,
      source,
      watchers: new Set(),
      subscription,
      next,
      isEncoding: false,
    };
    this.#groups.set(key, (this.#groups.get(key) ?? new Set<Group>()).add(group));
    this.#groupCount++;
    return group;
  }

  #receive(group: Group, response: WatchResponse): void {
    const { created, canceled, compactRevision } = response;
    if (created && canceled) return this.#fail(group, response.cancelReason);
    if (created) return;
    if (!canceled && response.watchId === NO_WATCH_ID) {
      if (!group.isEncoding) for (const watcher of group.watchers) watcher.report(response);
      return;
    }
    if (!canceled) return this.#encode(group, response);
    for (const watcher of this.#dissolve(group)) {
      // If compaction cancelled the group's watch, a watcher that needs no compacted revision moves
      // to another group. All other watchers get the cancellation.
      if (compactRevision > 0 && watcher.next >= compactRevision)
        this.attach(watcher, compactRevision);
      else watcher.deliver(response, []);
    }
  }

  /** Broadcasts a response. Many events take several turns, during which its source is paused. */
  #encode(group: Group, response: WatchResponse): void {
    const steps = chunksOf(response.events, this.#upstream.prefix?.event);
    if (response.events.length <= limits.txnEventsMax) {
      return this.#broadcast(group, response, finish(steps));
    }
    const resume = this.#bySource.get(group.source)?.mux.pause();
    group.isEncoding = true;
    inTurns(steps)
      .then((chunks) => {
        if (group.watchers.size > 0) this.#broadcast(group, response, chunks);
      })
      .catch((error: unknown) => this.#fail(group, this.#upstream.statusOf(error).message))
      .finally(() => {
        group.isEncoding = false;
        resume?.();
      });
  }

  #broadcast(group: Group, response: WatchResponse, chunks: readonly EventChunk[]): void {
    const { events } = response;
    const revision = revisionOf(response);
    const from = events[0] === undefined ? revision : eventRevision(events[0]);
    group.next = Math.max(group.next, revision + 1);
    this.eventsCoalesced += events.length * (group.watchers.size - 1);
    for (const watcher of group.watchers) {
      const isSeen = (events.length === 0 ? revision + 1 : revision) < watcher.next;
      if (isSeen) continue;
      const own = watcher.next > from ? chunksFrom(chunks, watcher.next) : chunks;
      if (watcher.deliver(response, own)) watcher.next = group.next;
      else this.detach(watcher);
    }
    for (const other of this.#groups.get(group.key) ?? []) {
      if (other === group || other.next !== group.next) continue;
      for (const watcher of this.#dissolve(group)) this.#join(other, watcher);
    }
  }

  /**
   * Fails a group's watchers with UNAVAILABLE, which makes their clients reconnect. Each client
   * then gets the underlying error or logs in again.
   */
  #fail(group: Group, reason: string): void {
    const error = new EtcdError(Code.UNAVAILABLE, `grpc-proxy: upstream watch failed (${reason})`);
    for (const watcher of this.#dissolve(group)) watcher.fail(error);
  }

  #dissolve(group: Group): readonly Watcher[] {
    const watchers = [...group.watchers];
    for (const watcher of watchers) this.detach(watcher);
    return watchers;
  }
}

/** The revision up to which a response accounts for all events. */
function revisionOf({ events, header }: WatchResponse): number {
  const last = events.at(-1);
  return last === undefined ? (header?.revision ?? 0) : eventRevision(last);
}
