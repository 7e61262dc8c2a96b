/**
 * Brings changes to watchers: every change in its range from its start revision on, whole revisions
 * in order, none lost and none twice.
 *
 * A watcher is a cursor, `nextRevision`, that is either live (it gets each change as it is applied)
 * or catching up (it reads history until it has reached the present). A live watcher falls back to
 * catching up when its sink has no room, or when there are too many to reach all of them at once.
 * So a slow client costs a cursor and nothing else, and no put waits for thousands of deliveries.
 *
 * Those who catch up do so in groups, by the stretch of history that they need next. The groups
 * take turns, so that one who needs old history does not hold up those who lag a little.
 *
 * Invariant: a live watcher has been given everything below the store's current revision + 1.
 * It knows nothing of streams, ids, filters or responses.
 */

import { must } from '../base/assert.ts';
import { EtcdError } from '../base/errors.ts';
import { type Interval, IntervalTree } from '../base/interval-tree.ts';
import { limits } from '../base/limits.ts';
import type { Key, Revision } from '../base/types.ts';
import type { Event } from './event.ts';
import { EventsByKey } from './history.ts';
import { keyBounds } from './key-range.ts';
import { bytesOf, RecentEvents } from './recent-events.ts';
import type { KvStore } from './store.ts';

/** Where a watcher's events go. */
export interface WatchSink {
  /**
   * Events of whole revisions, in order. `revision` goes into the header: that of the last of them
   * when live, the store's when catching up. False: no room, nothing was taken, try again on
   * `resume`. It may cancel the watcher. Watchers of the same range are often given the same array.
   */
  deliver(watcher: Watcher, events: readonly Event[], revision: Revision): boolean;
  /** The history that the watcher still needed is gone; it gets nothing more. */
  compacted(watcher: Watcher, compactRevision: Revision): void;
  /**
   * `deliver` has thrown, or history could not be read; it gets nothing more. The hub may be in the
   * middle of an entry that concerns others too, so this must not throw.
   */
  failed(watcher: Watcher, error: unknown): void;
}

export interface Watcher {
  readonly range: Interval;
  readonly sink: WatchSink;
  /** While it is live, what it was when it became so. */
  nextRevision: Revision;
  state: 'live' | 'catching-up' | 'blocked' | 'ended';
}

export interface WatchHubOptions {
  /** Lets other work run between slices of a long one. */
  readonly breathe: () => Promise<void>;
  readonly monotonic: () => number;
}

/** Watchers that are reached between two looks at the clock. */
const WATCHERS_PER_LOOK = 32;
/** Limit: of the last backend read that is kept while a watcher lags, and while none does. */
const LAST_READ_BYTES_MAX = 2 * limits.watchCatchUpBytesMax;
const IDLE_READ_BYTES_MAX = 1024 * 1024;

export class WatchHub {
  #store: KvStore;
  readonly #options: WatchHubOptions;
  /** Live watchers, together with others of the same range. */
  #live = new IntervalTree<Set<Watcher>>();
  /**
   * Watchers that catch up, by the stretch of revisions that they need next; the first group is
   * served next. Who was cancelled is dropped when its group is served.
   */
  readonly #behind = new Map<number, Set<Watcher>>();
  readonly #recent = new RecentEvents(limits.watchRecentBytesMax);
  /** For a watcher that had no room for it, and the next that resumes from the same revision. */
  #lastRead: {
    readonly from: Revision;
    readonly events: EventsByKey;
    readonly bytes: number;
  } | null = null;
  #catchUp: Promise<void> | null = null;
  /** Between `gather` and `release`. */
  #gathered: Event[] | null = null;
  #gatheredBytes = 0;
  #closed = false;
  #count = 0;
  #liveCount = 0;
  #eventsSent = 0;

  constructor(store: KvStore, options: WatchHubOptions) {
    this.#store = store;
    this.#options = options;
  }

  get watcherCount(): number {
    return this.#count;
  }

  get laggingCount(): number {
    return this.#count - this.#liveCount;
  }

  get eventsSent(): number {
    return this.#eventsSent;
  }

  /** `startRevision` 0: from the next change on. */
  watch(key: Key, rangeEnd: Key, startRevision: Revision, sink: WatchSink): Watcher {
    const { from, to } = keyBounds(key, rangeEnd);
    const watcher: Watcher = {
      range: { from, to: to ?? '' },
      sink,
      nextRevision: startRevision === 0 ? this.#store.revision + 1 : startRevision,
      state: 'catching-up',
    };
    this.#count++;
    this.#place(watcher);
    return watcher;
  }

  cancel(watcher: Watcher): void {
    if (watcher.state === 'ended') return;
    if (watcher.state === 'live') this.#leaveLive(watcher);
    watcher.state = 'ended';
    this.#count--;
  }

  /** A sink has room again for a watcher that it could not take events for. */
  resume(watcher: Watcher): void {
    if (watcher.state === 'blocked') this.#place(watcher);
  }

  /**
   * The changes of one revision, at the moment when they become visible. They are delivered at
   * once, or with others where `gather` was called.
   */
  publish(revision: Revision, events: readonly Event[]): void {
    // What is kept for a while is what costs V8 most, and the first watcher can read history.
    if (this.#count === 0) return this.#recent.clear();
    this.#recent.add(revision, events, this.#options.monotonic());
    if (this.#liveCount === 0) return;
    if (events.length > limits.watchEventsAtOnceMax) {
      this.deliverGathered();
      return this.#allFallBehind(revision);
    }
    const gathered = this.#gathered;
    if (gathered === null) return this.#deliver(events);
    for (const event of events) {
      gathered.push(event);
      this.#gatheredBytes += event.kv.length;
    }
    if (this.#gatheredBytes >= limits.watchGatheredBytesMax) this.deliverGathered();
  }

  /**
   * What is published until `release` may reach each watcher as one list. In between there is no
   * wait, and nobody comes or asks how far a watcher is.
   */
  gather(): void {
    this.#gathered = [];
  }

  release(): void {
    this.deliverGathered();
    this.#gathered = null;
  }

  /** What was gathered so far, for those who also need the history that is about to go. */
  deliverGathered(): void {
    const events = this.#gathered ?? [];
    if (events.length === 0) return;
    this.#gathered = [];
    this.#gatheredBytes = 0;
    this.#deliver(events);
  }

  /**
   * Events of whole revisions, the last there are. It takes some milliseconds at most, however many
   * events and watchers there are: who is not reached catches up.
   */
  #deliver(events: readonly Event[]): void {
    const endsMs = this.#options.monotonic() + limits.watchTurnMs;
    let reached = 0;
    let isOver = false;
    for (const [watchers, own] of this.#concerned(events)) {
      const first = must(own[0], 'who is concerned has events').revision;
      const revision = must(own.at(-1), 'and so a last one').revision;
      for (const watcher of watchers) {
        // A start in the future: what happens until then is not for this watcher.
        if (watcher.nextRevision > revision) continue;
        // Looking at the clock costs a good part of what a delivery does.
        isOver ||= ++reached % WATCHERS_PER_LOOK === 0 && this.#options.monotonic() >= endsMs;
        // The start may also lie between the revisions; history tells them apart.
        if (isOver || watcher.nextRevision > first) {
          this.#fallBehind(watcher, Math.max(watcher.nextRevision, first));
        } else this.#deliverLive(watcher, own, { first, revision });
      }
    }
  }

  /** The same for a revision with too many changes to keep: everybody reads it from history. */
  publishUnread(revision: Revision): void {
    this.deliverGathered();
    this.#recent.clear();
    this.#allFallBehind(revision);
  }

  /**
   * From here on changes come from another store, which has the same history and is ahead: what has
   * happened between was not published. Everybody catches up; who needs what is compacted there is
   * told so.
   */
  follow(store: KvStore): void {
    const { revision } = this.#store;
    this.#store = store;
    this.#lastRead = null;
    this.#recent.clear();
    this.#allFallBehind(revision + 1);
  }

  /** No watcher is told anything any more. Resolves when history is no longer read. */
  async close(): Promise<void> {
    this.#closed = true;
    await this.#catchUp;
  }

  /** Live watchers that share a range, and what changed in it. */
  #concerned(events: readonly Event[]): Iterable<[Set<Watcher>, readonly Event[]]> {
    const [first] = events;
    if (events.length === 1 && first !== undefined) {
      return this.#live.at(first.key).map((watchers) => [watchers, events]);
    }
    const found = new Map<Set<Watcher>, Event[]>();
    for (const event of events) {
      for (const watchers of this.#live.at(event.key)) {
        const own = found.get(watchers);
        if (own === undefined) found.set(watchers, [event]);
        else own.push(event);
      }
    }
    return found;
  }

  #deliverLive(
    watcher: Watcher,
    events: readonly Event[],
    { first, revision }: { readonly first: Revision; readonly revision: Revision },
  ): void {
    if (this.#give(watcher, events, revision)) {
      this.#eventsSent += events.length;
    } else if (!hasEnded(watcher)) {
      this.#leaveLive(watcher);
      watcher.nextRevision = first;
      watcher.state = 'blocked';
    }
  }

  #give(watcher: Watcher, events: readonly Event[], revision: Revision): boolean {
    try {
      return watcher.sink.deliver(watcher, events, revision);
    } catch (error) {
      this.#fail(watcher, error);
      return true;
    }
  }

  #fail(watcher: Watcher, error: unknown): void {
    this.cancel(watcher);
    watcher.sink.failed(watcher, error);
  }

  /** To the live ones, or to those who need the same stretch of history next. */
  #place(watcher: Watcher): void {
    if (watcher.nextRevision > this.#store.revision) return this.#goLive(watcher);
    watcher.state = 'catching-up';
    const stretch = Math.floor(watcher.nextRevision / limits.watchCatchUpRevisionsMax);
    const group = this.#behind.get(stretch);
    if (group === undefined) this.#behind.set(stretch, new Set([watcher]));
    else group.add(watcher);
    this.#startCatchUp();
  }

  #goLive(watcher: Watcher): void {
    watcher.state = 'live';
    this.#liveCount++;
    const watchers = this.#live.get(watcher.range);
    if (watchers === null) this.#live.add(watcher.range, new Set([watcher]));
    else watchers.add(watcher);
  }

  #leaveLive(watcher: Watcher): void {
    this.#liveCount--;
    const watchers = this.#live.get(watcher.range);
    watchers?.delete(watcher);
    if (watchers?.size === 0) this.#live.delete(watcher.range);
  }

  #fallBehind(watcher: Watcher, nextRevision: Revision): void {
    this.#leaveLive(watcher);
    watcher.nextRevision = nextRevision;
    this.#place(watcher);
  }

  #allFallBehind(nextRevision: Revision): void {
    const live = this.#live.values();
    this.#live = new IntervalTree();
    this.#liveCount = 0;
    for (const watchers of live) {
      for (const watcher of watchers) {
        watcher.nextRevision = Math.max(watcher.nextRevision, nextRevision);
        this.#place(watcher);
      }
    }
  }

  #startCatchUp(): void {
    if (this.#catchUp !== null || this.#closed) return;
    this.#catchUp = this.#catchUpAll();
  }

  /** One group after the other reads a stretch of history, until nobody lags unblocked. */
  async #catchUpAll(): Promise<void> {
    // The answer to the creation goes out before any event.
    await this.#options.breathe();
    for (const [stretch, group] of this.#behind) {
      if (this.#closed) break;
      this.#behind.delete(stretch);
      try {
        await this.#advance(group);
      } catch (error) {
        for (const watcher of group) {
          if (watcher.state === 'catching-up') this.#fail(watcher, error);
        }
      }
      await this.#options.breathe();
    }
    const isLarge = (this.#lastRead?.bytes ?? 0) > IDLE_READ_BYTES_MAX;
    if (isLarge && this.laggingCount === 0) this.#lastRead = null;
    // Not when the promise settles, which is later: who lags from now on must start anew.
    this.#catchUp = null;
  }

  /** Gives a group its next stretch of history. Who joins meanwhile waits for the next round. */
  async #advance(group: ReadonlySet<Watcher>): Promise<void> {
    const from = this.#oldestNeeded(group);
    if (from === null) return;
    const events = this.#inMemory(from) ?? (await this.#read(from));
    let endsMs = this.#options.monotonic() + limits.watchTurnMs;
    for (const watcher of group) {
      if (this.#options.monotonic() >= endsMs) {
        await this.#options.breathe();
        endsMs = this.#options.monotonic() + limits.watchTurnMs;
      }
      if (this.#closed) return;
      if (watcher.state !== 'catching-up') continue;
      if (events === null || this.#deliverHistory(watcher, events)) this.#place(watcher);
    }
  }

  #inMemory(from: Revision): EventsByKey | null {
    const recent = this.#recent.between(from, this.#store.revision);
    if (recent !== null) return new EventsByKey(recent);
    const last = this.#lastRead;
    return last !== null && last.from <= from && from < last.events.next ? last.events : null;
  }

  async #read(from: Revision): Promise<EventsByKey | null> {
    const store = this.#store;
    const history = await store.eventsBetween(from, store.revision);
    // Compacted meanwhile: the next round ends those that needed it. Or the store was replaced, and
    // with it the rows that were read.
    if (history instanceof EtcdError || store !== this.#store) return null;
    const events = new EventsByKey(history);
    const bytes = bytesOf(history.events);
    this.#lastRead = bytes <= LAST_READ_BYTES_MAX ? { from, events, bytes } : null;
    return events;
  }

  /** `null` when nobody is left: who needs what is compacted is ended. */
  #oldestNeeded(group: ReadonlySet<Watcher>): Revision | null {
    const { compactRevision } = this.#store;
    let oldest: Revision | null = null;
    for (const watcher of group) {
      const { state, nextRevision } = watcher;
      if (state !== 'catching-up') continue;
      if (nextRevision < compactRevision) {
        this.cancel(watcher);
        watcher.sink.compacted(watcher, compactRevision);
      } else if (oldest === null || nextRevision < oldest) {
        oldest = nextRevision;
      }
    }
    return oldest;
  }

  /** False when the watcher has no room, or has ended. */
  #deliverHistory(watcher: Watcher, events: EventsByKey): boolean {
    const own = events.within(watcher.range, watcher.nextRevision);
    const [first] = own;
    if (first !== undefined) {
      const isTaken = this.#give(watcher, own, this.#store.revision);
      // A sink may cancel its watcher as soon as it has seen what it wanted.
      if (hasEnded(watcher)) return false;
      if (!isTaken) {
        watcher.nextRevision = first.revision;
        watcher.state = 'blocked';
        return false;
      }
      this.#eventsSent += own.length;
    }
    watcher.nextRevision = Math.max(watcher.nextRevision, events.next);
    return true;
  }
}

function hasEnded({ state }: Watcher): boolean {
  return state === 'ended';
}
