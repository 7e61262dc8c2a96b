/**
 * Delivers to each watcher every event in its range from its start revision on: in order, exactly
 * once, and in whole revisions.
 *
 * A watcher is a cursor, `nextRevision`. It is live (etcd: synced) and gets events as they are
 * applied, catching up (etcd: unsynced) from history, or blocked by a full sink. A live watcher
 * also falls behind when delivery to all watchers takes too long. So a slow client costs only a
 * cursor, and no put waits for thousands of deliveries. A live watcher that falls behind holds its
 * history (`history-holds.ts`), unless its client has stopped reading.
 *
 * Lagging watchers are grouped by the span of revisions that they need next. Groups are served
 * round-robin, so a watcher far behind does not delay those that lag a little.
 *
 * A lagging watcher with few keys and events gets them through the key index. The others share
 * scans of the backend.
 *
 * Each read of history covers twice as many revisions as its watcher consumed since the last read.
 * So the cost of catching up is linear in the events, however few a sink takes at a time, and even
 * if other watchers push the read out of the cache.
 *
 * With an `OrderPolicy`, the hub imitates etcd: a live watcher gets each revision separately,
 * watchers are served in any order, and one that starts in the past waits for the next sync.
 *
 * Invariant: a live watcher has received all its events up to the store's revision, except between
 * `beginBatch` and `endBatch`. Streams, watch IDs, filters and responses belong to the caller.
 */

import { must } from '../base/assert.ts';
import { EtcdError } from '../base/errors.ts';
import { type Interval, IntervalTree } from '../base/interval-tree.ts';
import { limits } from '../base/limits.ts';
import type { OrderPolicy } from '../base/order-policy.ts';
import type { Steps } from '../base/steps.ts';
import type { Key, Revision } from '../base/types.ts';
import type { Event } from './event.ts';
import { EventsByKey } from './history.ts';
import { HistoryCache } from './history-cache.ts';
import { HistoryHolds, type Holder } from './history-holds.ts';
import { keyBounds } from './key-range.ts';
import { RecentEvents } from './recent-events.ts';
import type { KvStore } from './store.ts';

export interface WatchSink {
  /**
   * The approximate maximum bytes of events per `deliver` call while the watcher catches up. By
   * default, a call has all of the watcher's events from one read of the history.
   */
  readonly catchUpBytesMax?: number | undefined;
  /**
   * Whether the sink calls `WatchHub.stalled` once its client stops reading. Only then does a
   * blocked watcher hold its history.
   */
  readonly reportsStalls?: boolean;
  /**
   * Takes the events of whole revisions, in order; the array may be shared among watchers.
   * `revision` goes into the response header. It is that of the last event for a live watcher, and
   * otherwise the store's. A full sink takes nothing, returns false and later calls
   * `WatchHub.resume`. The sink may cancel the watcher.
   *
   * A sink with much work returns steps, the last of which takes or refuses the events. The hub may
   * abandon them, and does so if the watcher ends or the store is replaced.
   */
  deliver(watcher: Watcher, events: readonly Event[], revision: Revision): boolean | Steps<boolean>;
  /** The watcher was cancelled because the history that it needs is compacted. */
  compacted(watcher: Watcher, compactRevision: Revision): void;
  /**
   * The watcher was cancelled because `deliver` threw or history could not be read. Must not throw:
   * the hub may be in the middle of delivering to other watchers.
   */
  failed(watcher: Watcher, error: unknown): void;
}

export interface Watcher extends Holder {
  readonly range: Interval;
  readonly sink: WatchSink;
  /** The next revision to deliver. It is not advanced while the watcher is live. */
  nextRevision: Revision;
  /** `nextRevision` when history was last read for this watcher, or `NEVER_READ`. */
  readAtRevision: Revision;
  state: 'live' | 'catching-up' | 'blocked' | 'ended';
}

interface WatchHubOptions {
  readonly yieldToLoop: () => Promise<void>;
  readonly monotonic: () => number;
  readonly orderPolicy?: OrderPolicy | undefined;
}

const WATCHERS_PER_CLOCK_READ = 32;
/** A live watcher whose delivery takes more steps than this gets the events by catching up. */
const LIVE_STEPS_MAX = 32;
/** Even the shortest scan reads about this many rows, because the backend verifies whole ranges. */
const SCAN_ROWS_MIN = 512;
/** This much work on the key index costs a watcher no more than its lookup in a shared scan. */
const INDEX_WORK_MIN = 8;
/** These mirror etcd's `watchResyncPeriod` and `chanBufLen` (responses queued per stream). */
const ETCD_SYNC_MS = 100;
const ETCD_QUEUED_MAX = 128;
/** How much history stays cached while no watcher lags. */
const IDLE_HISTORY_BYTES_MAX = 1024 * 1024;
/**
 * The initial `readAtRevision`. The length of a history read grows with the watcher's distance from
 * that revision, so this value makes the first read as long as allowed.
 */
const NEVER_READ = Number.NEGATIVE_INFINITY;

export class WatchHub {
  #store: KvStore;
  readonly #options: WatchHubOptions;
  /** Live watchers, grouped by key range. */
  #live = new IntervalTree<Set<Watcher>>();
  /**
   * Lagging watchers, grouped by the span of revisions that they need next. The first group is
   * served next. Cancelled watchers are dropped when their group is served.
   */
  readonly #lagging = new Map<number, Set<Watcher>>();
  /**
   * These two fields imitate etcd's delivery, and are used only with an `OrderPolicy`. `#unsynced`
   * has the watchers that wait for the next periodic sync. `#queued` counts the responses that each
   * watcher got in the current batch.
   */
  readonly #unsynced = new Set<Watcher>();
  readonly #queued = new Map<Watcher, number>();
  readonly #recent = new RecentEvents(limits.watchRecentBytesMax);
  #history = new HistoryCache();
  #holds: HistoryHolds;
  #catchUp: Promise<void> | null = null;
  /** The events buffered between `beginBatch` and `endBatch`; otherwise null. */
  #batch: Event[] | null = null;
  #batchBytes = 0;
  #closed = false;
  #count = 0;
  #liveCount = 0;
  #eventsSent = 0;

  constructor(store: KvStore, options: WatchHubOptions) {
    this.#store = store;
    this.#options = options;
    this.#holds = new HistoryHolds(store);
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

  /** Adds a watcher. A `startRevision` of 0 starts at the next revision. */
  watch(key: Key, rangeEnd: Key, startRevision: Revision, sink: WatchSink): Watcher {
    const { from, to } = keyBounds(key, rangeEnd);
    const watcher: Watcher = {
      range: { from, to: to ?? '' },
      sink,
      nextRevision: startRevision === 0 ? this.#store.revision + 1 : startRevision,
      readAtRevision: NEVER_READ,
      state: 'catching-up',
      isHeld: false,
    };
    this.#count++;
    const { orderPolicy } = this.#options;
    if (orderPolicy && watcher.nextRevision <= this.#store.revision)
      this.#awaitSync(watcher, orderPolicy);
    else this.#place(watcher);
    return watcher;
  }

  cancel(watcher: Watcher): void {
    if (watcher.state === 'ended') return;
    if (watcher.state === 'live') this.#leaveLive(watcher);
    this.#holds.delete(watcher);
    watcher.state = 'ended';
    this.#count--;
  }

  /** Unblocks a watcher once its full sink can take events again. */
  resume(watcher: Watcher): void {
    if (watcher.state === 'blocked') this.#place(watcher);
  }

  /** Lets compactions delete the history of a watcher whose client has stopped reading. */
  stalled(watcher: Watcher): void {
    this.#holds.delete(watcher);
  }

  /** Frees the history that lagging watchers have passed, or held for too long. Call it often. */
  tick(): void {
    this.#holds.tick(this.#options.monotonic());
  }

  /**
   * Publishes the events of one revision as they become visible. They are delivered immediately, or
   * batched after `beginBatch`. If there are very many, watchers get them by catching up instead.
   */
  publish(revision: Revision, events: readonly Event[]): void {
    // Cache no events while there are no watchers. Medium-lived objects are the most expensive to
    // garbage collect, and a new watcher can read the backend instead.
    if (this.#count === 0) return this.#recent.clear();
    this.#recent.add(revision, events, this.#options.monotonic());
    if (this.#liveCount === 0) return;
    if (events.length > limits.watchEventsAtOnceMax) {
      this.deliverGathered();
      return this.#allFallBehind(revision);
    }
    const { orderPolicy } = this.#options;
    if (orderPolicy) return this.#deliverAsEtcd(revision, events, orderPolicy);
    const gathered = this.#batch;
    if (gathered === null) return this.#deliver(events);
    for (const event of events) {
      gathered.push(event);
      this.#batchBytes += event.kv.length;
    }
    if (this.#batchBytes >= limits.watchBatchBytesMax) this.deliverGathered();
  }

  /**
   * Batches published events until `endBatch`. In between, the caller must not await, add a watcher
   * or query a watcher's progress.
   */
  beginBatch(): void {
    this.#batch = [];
  }

  endBatch(): void {
    this.deliverGathered();
    this.#batch = null;
    if (this.#queued.size > 0) this.#queued.clear();
  }

  /** Delivers the events batched so far, for example before a compaction drops their `prev_kv`. */
  deliverGathered(): void {
    const events = this.#batch ?? [];
    if (events.length === 0) return;
    this.#batch = [];
    this.#batchBytes = 0;
    this.#deliver(events);
  }

  /**
   * Delivers the events of the newest revisions to live watchers. It stops after a few
   * milliseconds, and the remaining watchers catch up later.
   */
  #deliver(events: readonly Event[]): void {
    const endsMs = this.#options.monotonic() + limits.watchTurnMs;
    let reached = 0;
    let isOver = false;
    for (const [watchers, own] of this.#affectedWatchers(events)) {
      const first = must(own[0], 'a matched watcher has events').revision;
      const revision = must(own.at(-1), 'and so a last one').revision;
      for (const watcher of watchers) {
        // The watcher starts at a future revision.
        if (watcher.nextRevision > revision) continue;
        // Read the clock rarely, because reading it is expensive compared with one delivery.
        isOver ||= ++reached % WATCHERS_PER_CLOCK_READ === 0 && this.#options.monotonic() >= endsMs;
        // If time is up, or the watcher's start revision is in the middle of these events, let the
        // watcher catch up later. Catching up skips the events before its start revision.
        if (isOver || watcher.nextRevision > first) {
          this.#fallBehind(watcher, Math.max(watcher.nextRevision, first));
        } else {
          this.#deliverLive(watcher, own, { first, revision });
          // A delivery that was abandoned has used up the turn.
          isOver = watcher.state === 'catching-up';
        }
      }
    }
  }

  #deliverAsEtcd(revision: Revision, events: readonly Event[], orderPolicy: OrderPolicy): void {
    const deliveries = [...this.#affectedWatchers(events)].flatMap(([watchers, own]) =>
      [...watchers].map((watcher) => ({ watcher, own })),
    );
    for (const { watcher, own } of orderPolicy.shuffled('map', deliveries)) {
      if (watcher.state !== 'live' || watcher.nextRevision > revision) continue;
      const queued = this.#queued.get(watcher) ?? 0;
      if (queued > ETCD_QUEUED_MAX) {
        // etcd: when a burst fills the stream's response channel, the watcher becomes unsynced.
        this.#leaveLive(watcher);
        watcher.nextRevision = revision;
        this.#awaitSync(watcher, orderPolicy);
      } else {
        this.#queued.set(watcher, queued + 1);
        this.#deliverLive(watcher, own, { first: revision, revision });
      }
    }
  }

  #awaitSync(watcher: Watcher, orderPolicy: OrderPolicy): void {
    watcher.state = 'catching-up';
    if (this.#unsynced.add(watcher).size > 1) return;
    orderPolicy.within('sync', ETCD_SYNC_MS, () => {
      const watchers = orderPolicy.shuffled('map', this.#unsynced);
      this.#unsynced.clear();
      for (const each of watchers) if (!hasEnded(each)) this.#place(each);
    });
  }

  /** Publishes a revision with too many events to keep. Watchers read it from the backend. */
  skipEvents(revision: Revision): void {
    this.deliverGathered();
    this.#recent.clear();
    this.#allFallBehind(revision);
  }

  /**
   * Switches to a store that is further along the same history, as after a snapshot. The revisions
   * in between were not published, so all watchers catch up. Those that need compacted revisions
   * are cancelled.
   */
  follow(store: KvStore): void {
    const { revision } = this.#store;
    this.#store = store;
    this.#history = new HistoryCache();
    this.#recent.clear();
    this.#allFallBehind(revision + 1);
    // The holds are on the former store, and the new one may lack their revisions.
    this.#holds.clear();
    this.#holds = new HistoryHolds(store);
  }

  /** Stops catching up. Resolves when history is no longer being read. */
  async close(): Promise<void> {
    this.#closed = true;
    await this.#catchUp;
  }

  /** Pairs each affected group of live watchers with the events in its range. */
  #affectedWatchers(events: readonly Event[]): Iterable<[Set<Watcher>, readonly Event[]]> {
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
    let isTaken: boolean | null;
    try {
      const taking = watcher.sink.deliver(watcher, events, revision);
      isTaken = typeof taking === 'boolean' ? taking : finishSoon(taking);
    } catch (error) {
      return this.#fail(watcher, error);
    }
    if (isTaken === null) this.#fallBehind(watcher, first);
    else if (isTaken) this.#eventsSent += events.length;
    else if (!hasEnded(watcher)) {
      this.#leaveLive(watcher);
      watcher.nextRevision = first;
      watcher.state = 'blocked';
      if (watcher.sink.reportsStalls) this.#holds.add(watcher, this.#options.monotonic());
    }
  }

  #fail(watcher: Watcher, error: unknown): void {
    this.cancel(watcher);
    watcher.sink.failed(watcher, error);
  }

  /** Makes a watcher live if it is up to date, and otherwise queues it to catch up. */
  #place(watcher: Watcher): void {
    if (watcher.nextRevision > this.#store.revision) return this.#goLive(watcher);
    watcher.state = 'catching-up';
    const span = Math.floor(watcher.nextRevision / limits.watchCatchUpRevisionsMax);
    const group = this.#lagging.get(span);
    if (group === undefined) this.#lagging.set(span, new Set([watcher]));
    else group.add(watcher);
    this.#startCatchUp();
  }

  #goLive(watcher: Watcher): void {
    this.#holds.delete(watcher);
    watcher.state = 'live';
    watcher.readAtRevision = NEVER_READ;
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
    this.#holds.add(watcher, this.#options.monotonic());
    this.#place(watcher);
  }

  #allFallBehind(nextRevision: Revision): void {
    const live = this.#live.values();
    this.#live = new IntervalTree();
    this.#liveCount = 0;
    const nowMs = this.#options.monotonic();
    for (const watchers of live) {
      for (const watcher of watchers) {
        watcher.nextRevision = Math.max(watcher.nextRevision, nextRevision);
        this.#holds.add(watcher, nowMs);
        this.#place(watcher);
      }
    }
  }

  #startCatchUp(): void {
    if (this.#catchUp !== null || this.#closed) return;
    this.#catchUp = this.#catchUpAll();
  }

  /** Serves the lagging groups in turn, until every watcher is live or blocked. */
  async #catchUpAll(): Promise<void> {
    // Yield first, so that the response to the create request precedes any event.
    await this.#options.yieldToLoop();
    for (const [span, group] of this.#lagging) {
      if (this.#closed) break;
      this.#lagging.delete(span);
      try {
        await this.#advance(group);
      } catch (error) {
        for (const watcher of group) {
          if (watcher.state === 'catching-up') this.#fail(watcher, error);
        }
      }
      await this.#options.yieldToLoop();
    }
    if (this.laggingCount === 0) this.#history.shrink(IDLE_HISTORY_BYTES_MAX);
    // Reset `#catchUp` synchronously. If it were reset when the promise settles, a watcher that
    // fell behind just before then would not start a new catch-up loop.
    this.#catchUp = null;
  }

  /** Delivers a group's next batch of history. Watchers added meanwhile wait for the next round. */
  async #advance(group: Set<Watcher>): Promise<void> {
    const needed = this.#neededBy(group);
    if (needed === null) return;
    const { from, count } = needed;
    const recent = this.#recent.between(from, Math.min(from + count - 1, this.#store.revision));
    const cached = recent === null ? this.#history.find(from) : null;
    if (recent === null && cached === null) {
      await this.#inTurns(this.#serveFromIndex(group));
      if (this.#closed || this.#neededBy(group) === null) return;
    }
    const events = recent ? new EventsByKey(recent) : (cached ?? (await this.#read(from, count)));
    await this.#inTurns(this.#serve(group, from, events, cached === null));
  }

  /** Runs `steps` until they are done or the hub is closed, and yields when a turn is used up. */
  async #inTurns(steps: Steps<void>): Promise<void> {
    const { monotonic, yieldToLoop } = this.#options;
    let endsMs = monotonic() + limits.watchTurnMs;
    while (!this.#closed && steps.next().done !== true) {
      if (monotonic() < endsMs) continue;
      await yieldToLoop();
      endsMs = monotonic() + limits.watchTurnMs;
    }
    steps.return();
  }

  /**
   * Serves the watchers that have few events, and removes them from `group`. Each watcher may spend
   * its share of what a scan would cost the group, and only before its first scan.
   */
  *#serveFromIndex(group: Set<Watcher>): Steps<void> {
    const { size } = group;
    for (const watcher of group) {
      yield;
      const store = this.#store;
      const { state, range, nextRevision, readAtRevision } = watcher;
      if (state !== 'catching-up' || readAtRevision !== NEVER_READ) continue;
      if (nextRevision < store.compactRevision) continue;
      const share = (store.revision - nextRevision + SCAN_ROWS_MIN) / size;
      const workMax = Math.min(Math.max(share, INDEX_WORK_MIN), limits.watchIndexWorkMax);
      const history = store.fewEventsIn(range, nextRevision, workMax);
      if (history === null) continue;
      group.delete(watcher);
      // If the sink takes only a part, a scan reads the rest, so that no row is looked up repeatedly.
      watcher.readAtRevision = nextRevision;
      yield* this.#deliverHistory(watcher, new EventsByKey(history));
    }
  }

  /** Serves `group` with the `events` from revision `from` on. `isFresh` is false for cached ones. */
  *#serve(
    group: ReadonlySet<Watcher>,
    from: Revision,
    events: EventsByKey | null,
    isFresh: boolean,
  ): Steps<void> {
    for (const watcher of group) {
      yield;
      const { state, nextRevision } = watcher;
      if (state !== 'catching-up') continue;
      const isCovered = events !== null && from <= nextRevision && nextRevision < events.next;
      if (isCovered && isFresh) watcher.readAtRevision = nextRevision;
      if (isCovered) yield* this.#deliverHistory(watcher, events);
      else this.#place(watcher);
    }
  }

  async #read(from: Revision, count: number): Promise<EventsByKey | null> {
    const store = this.#store;
    const history = await store.eventsBetween(
      from,
      store.revision,
      count,
      this.#holds.covers(from),
    );
    // Discard the read if a snapshot replaced the store meanwhile. If the revisions were compacted,
    // the next round cancels the watchers that need them.
    if (history instanceof EtcdError || store !== this.#store) return null;
    return this.#history.add(from, history);
  }

  /**
   * Cancels the watchers that need a compacted revision without holding it, and returns the
   * revisions to read for the others. The first remaining watcher determines the read's length.
   * The read is extended backwards by up to that length, so that watchers slightly further behind
   * can share it.
   */
  #neededBy(group: ReadonlySet<Watcher>): { from: Revision; count: number } | null {
    const { compactRevision } = this.#store;
    let first: Revision | null = null;
    let from = 0;
    let reach = 0;
    for (const watcher of group) {
      const { state, nextRevision, readAtRevision } = watcher;
      if (state !== 'catching-up') continue;
      if (nextRevision < compactRevision && !watcher.isHeld) {
        this.cancel(watcher);
        watcher.sink.compacted(watcher, compactRevision);
      } else if (first === null) {
        first = nextRevision;
        from = nextRevision;
        reach = 2 * Math.max(1, nextRevision - readAtRevision);
      } else if (nextRevision < from && nextRevision >= first - reach) {
        from = nextRevision;
      }
    }
    if (first === null) return null;
    return { from, count: Math.min(first - from + reach, limits.watchCatchUpRevisionsMax) };
  }

  /** Delivers a watcher's next batch, and places it again unless it is then blocked or cancelled. */
  *#deliverHistory(watcher: Watcher, events: EventsByKey): Steps<void> {
    const store = this.#store;
    const steps = this.#offerHistory(watcher, events);
    try {
      while (!hasEnded(watcher) && store === this.#store && steps.next().done !== true) yield;
    } catch (error) {
      this.#fail(watcher, error);
    } finally {
      steps.return();
    }
    if (watcher.state === 'catching-up') this.#place(watcher);
  }

  *#offerHistory(watcher: Watcher, events: EventsByKey): Steps<void> {
    const { range, nextRevision, sink } = watcher;
    const { events: own, next } = yield* events.within(range, nextRevision, sink.catchUpBytesMax);
    const [first] = own;
    if (first !== undefined) {
      const taking = sink.deliver(watcher, own, this.#store.revision);
      const isTaken = typeof taking === 'boolean' ? taking : yield* taking;
      // The sink may have cancelled the watcher during `deliver`.
      if (hasEnded(watcher)) return;
      if (!isTaken) {
        watcher.nextRevision = first.revision;
        watcher.state = 'blocked';
        if (!sink.reportsStalls) this.#holds.delete(watcher);
        return;
      }
      this.#eventsSent += own.length;
    }
    watcher.nextRevision = Math.max(watcher.nextRevision, next);
  }
}

/** Runs a delivery to a live watcher. Abandons it and returns null if it has too many steps. */
function finishSoon(steps: Steps<boolean>): boolean | null {
  for (let count = 0; count < LIVE_STEPS_MAX; count++) {
    const step = steps.next();
    if (step.done === true) return step.value;
  }
  steps.return(false);
  return null;
}

function hasEnded({ state }: Watcher): boolean {
  return state === 'ended';
}
