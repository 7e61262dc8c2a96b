/**
 * Random watchers on a random history: joining anywhere, blocking, resuming and leaving at any
 * moment, with compactions, and with every read of history stretched out between other events.
 */

import { describe, expect, it, vi } from 'vitest';
import { Gate, GatedRows } from '../../test/support/gate.ts';
import { limits } from '../base/limits.ts';
import type { Random } from '../base/ports.ts';
import { finish, type Steps } from '../base/steps.ts';
import { type Key, NO_LEASE, type Revision } from '../base/types.ts';
import { seededRandom } from '../platform/random.ts';
import type { Event } from './event.ts';
import { FROM_KEY } from './key-range.ts';
import { KvStore } from './store.ts';
import { WatchHub } from './watch-hub.ts';
import type { Watcher, WatchSink } from './watcher.ts';

const KEYS = ['a', 'a\x00', 'ab', 'b', 'ba', 'c', '\xff'] as Key[];
const ENDS = ['' as Key, '' as Key, FROM_KEY, ...KEYS];
const never = new AbortController().signal;

// With small leaves, the model's few keys fill several.
vi.mock('./leaf.ts', async (original) => ({ ...(await original<object>()), LEAF_KEYS_MAX: 4 }));

// Small limits, so that a short history needs many batches and some revisions are too large.
Object.assign(limits, { watchCatchUpRevisionsMax: 10, watchEventsAtOnceMax: 5 });

/** Failed expectations thrown inside deliveries. */
const failures: unknown[] = [];

function* afterSteps(count: number, take: () => boolean): Steps<boolean> {
  for (let i = 0; i < count; i++) yield;
  return take();
}

class Client implements WatchSink {
  readonly key: Key;
  readonly rangeEnd: Key;
  readonly start: Revision;
  readonly events: Event[] = [];
  watcher: Watcher | null = null;
  isFull = false;
  cancelled = false;
  compactedAt: Revision | null = null;
  /** The client cancels its watcher once it has received this many events. */
  leavesAfter = Number.POSITIVE_INFINITY;
  /** The number of steps that each delivery takes. */
  steps = 0;
  readonly #hub: WatchHub;

  constructor(hub: WatchHub, where: { key: Key; rangeEnd: Key }, start: Revision) {
    this.#hub = hub;
    this.key = where.key;
    this.rangeEnd = where.rangeEnd;
    this.start = start;
  }

  deliver(watcher: Watcher, events: readonly Event[], revision: Revision) {
    const take = () => this.#take(watcher, events, revision);
    return this.steps === 0 ? take() : afterSteps(this.steps, take);
  }

  #take(watcher: Watcher, events: readonly Event[], revision: Revision): boolean {
    expect(this.cancelled || this.compactedAt !== null).toBe(false);
    if (this.isFull) return false;
    expect(events.length).toBeGreaterThan(0);
    const last = this.events.at(-1);
    // What belongs to one revision comes in one delivery.
    if (last !== undefined) expect(events[0]?.revision).toBeGreaterThan(last.revision);
    expect(revision).toBeGreaterThanOrEqual(events.at(-1)?.revision ?? 0);
    this.events.push(...events);
    if (this.events.length >= this.leavesAfter) this.leave(watcher);
    return true;
  }

  compacted(watcher: Watcher, compactRevision: Revision): void {
    expect(this.cancelled).toBe(false);
    expect(watcher.nextRevision).toBeLessThan(compactRevision);
    this.compactedAt = compactRevision;
  }

  failed(_watcher: Watcher, error: unknown): void {
    failures.push(error);
  }

  leave(watcher: Watcher): void {
    this.cancelled = true;
    this.#hub.cancel(watcher);
  }

  contains(key: Key): boolean {
    if (this.rangeEnd === '') return key === this.key;
    return key >= this.key && (this.rangeEnd === FROM_KEY || key < this.rangeEnd);
  }
}

class Bench {
  readonly random: Random;
  readonly rows: GatedRows;
  readonly store: KvStore;
  readonly hub: WatchHub;
  readonly breath = new Gate();
  readonly reads = new Gate();
  readonly history: Event[] = [];
  readonly clients: Client[] = [];
  nowMs = 0;

  constructor(random: Random, rows: GatedRows, store: KvStore) {
    this.random = random;
    this.rows = rows;
    this.store = store;
    this.hub = this.newHub();
    rows.gate = this.reads;
  }

  newHub(): WatchHub {
    return new WatchHub(this.store, {
      yieldToLoop: this.breath.pass,
      // Sometimes the time slice ends before all watchers are served.
      monotonic: () => {
        this.nowMs += this.random.below(4);
        return this.nowMs;
      },
    });
  }

  pick<T>(items: readonly T[]): T | undefined {
    return items[this.random.below(Math.max(1, items.length))];
  }

  write(publish: boolean): void {
    const txn = this.store.write();
    for (let i = this.random.below(4); i >= 0; i--) {
      const key = this.pick(KEYS) as Key;
      if (this.random.below(3) > 0) txn.put(key, Buffer.from('v'), NO_LEASE);
      else finish(txn.deleteRange(key, this.pick(ENDS) as Key, () => {}));
    }
    const { revision, events } = txn.end();
    this.history.push(...events);
    if (!publish || events.length === 0) return;
    if (this.random.below(8) === 0) this.hub.skipEvents(revision);
    else this.hub.publish(revision, events);
  }

  /** Publishes one revision, or a batch as when several entries are applied together. */
  writeSome(): void {
    if (this.random.below(3) > 0) return this.write(true);
    this.hub.beginBatch();
    for (let i = this.random.below(5); i >= 0; i--) this.write(true);
    this.hub.endBatch();
  }

  join(): void {
    const { random, store } = this;
    const where = { key: this.pick(KEYS) as Key, rangeEnd: this.pick(ENDS) as Key };
    const asked = random.below(3) === 0 ? 0 : 1 + random.below(store.revision + 6);
    const client = new Client(this.hub, where, asked === 0 ? store.revision + 1 : asked);
    if (random.below(5) === 0) client.leavesAfter = 1 + random.below(5);
    client.steps = this.pick([0, 0, 0, 3, 40]) ?? 0;
    client.isFull = random.below(5) === 0;
    client.watcher = this.hub.watch(where.key, where.rangeEnd, asked, client);
    this.clients.push(client);
  }

  resume(client: Client): void {
    client.isFull = false;
    if (client.watcher !== null) this.hub.resume(client.watcher);
  }

  async step(): Promise<void> {
    const client = this.pick(this.clients);
    const dice = this.random.below(40);
    if (dice < 12) this.writeSome();
    else if (dice < 18) this.join();
    else if (dice < 26) await this.breath.open();
    else if (dice < 34) await this.reads.open();
    else if (dice === 34) this.compact();
    else if (client === undefined || client.watcher === null) return;
    else if (dice === 35 && !client.cancelled) client.leave(client.watcher);
    else if (dice < 38) client.isFull = true;
    else this.resume(client);
  }

  compact(): void {
    const { random, store } = this;
    store.compact(Math.max(1, store.revision - random.below(20)));
    // Its reads and deletions go on in between the next steps.
    this.compacting = store.runCompaction(() => Promise.resolve(), never);
  }

  compacting: Promise<void> = Promise.resolve();

  async finish(): Promise<void> {
    for (const client of this.clients) this.resume(client);
    for (let i = 0; i < 3; i++) {
      await this.breath.openUntilQuiet();
      await this.reads.openUntilQuiet();
    }
    while (this.breath.count + this.reads.count > 0) {
      await this.breath.openUntilQuiet();
      await this.reads.openUntilQuiet();
    }
    await this.compacting;
  }

  check(client: Client): void {
    const all = this.history.filter(
      ({ key, revision }) => revision >= client.start && client.contains(key),
    );
    const got = this.#lasting(client.events);
    const expected = this.#lasting(all);
    const isWhole = !client.cancelled && client.compactedAt === null;
    expect(got.map(nameOf)).toEqual(
      expected.slice(0, isWhole ? expected.length : got.length).map(nameOf),
    );
    expect(client.watcher?.state).toBe(isWhole ? 'live' : 'ended');
  }

  /** Drops events superseded within their own revision, which a compaction may remove. */
  #lasting(events: readonly Event[]): Event[] {
    const last = new Map(events.map((event) => [`${event.key}@${event.revision}`, event]));
    return events.filter(
      (event) =>
        event.revision > this.store.compactRevision ||
        last.get(`${event.key}@${event.revision}`) === event,
    );
  }
}

const nameOf = ({ type, key, revision }: Event): string => `${type} ${key}@${revision}`;

describe.each(Array.from({ length: 30 }, (_, i) => i + 1))('with random seed %d,', (seed) => {
  it('every watcher gets exactly the history of its range', async () => {
    // The index serves no watcher, some of them, or nearly all.
    Object.assign(limits, { watchIndexWorkMax: [-1, 20, 2000][seed % 3] });
    const random = seededRandom(seed);
    const rows = new GatedRows();
    const store = await KvStore.open(rows, { compactionBatchLimit: 7 });
    const bench = new Bench(random, rows, store);
    // Some history that only the engine knows.
    for (let i = random.below(30); i > 0; i--) bench.write(false);
    for (let i = 0; i < 500; i++) await bench.step();
    await bench.finish();
    expect(failures.splice(0)).toEqual([]);
    for (const client of bench.clients) bench.check(client);
    expect(bench.hub.laggingCount).toBe(0);
    const live = bench.clients.filter(({ watcher }) => watcher?.state === 'live');
    expect(bench.hub.watcherCount).toBe(live.length);
    for (const { watcher } of live) if (watcher !== null) bench.hub.cancel(watcher);
    expect(bench.hub.watcherCount).toBe(0);
  });
});
