// When a snapshot replaces the store, each watcher gets every event exactly once, or is cancelled
// as compacted.
import { beforeEach, describe, expect, it } from 'vitest';
import { settle } from '../../test/support/gate.ts';
import { EtcdError } from '../base/errors.ts';
import type { RowRange } from '../base/ports.ts';
import { type Key, keyFromText, NO_LEASE, type Revision, type RowKey } from '../base/types.ts';
import { MemoryEngine } from '../storage/memory-engine.ts';
import { RowTable } from '../storage/rows.ts';
import type { Event } from './event.ts';
import { FROM_KEY } from './key-range.ts';
import { KvStore } from './store.ts';
import { WatchHub } from './watch-hub.ts';
import type { Watcher, WatchSink } from './watcher.ts';

const k = keyFromText;
const NONE = '' as Key;
const ALL_ROWS = { from: '"' as RowKey, to: '\xff' as RowKey, limit: 1_000_000 };
const never = new AbortController().signal;
const noPause = () => Promise.resolve();
const KEYS = 400;

/** A store with its rows and watchers; `interrupt` runs once, before the next read of rows. */
class Side {
  readonly engine = new MemoryEngine();
  rows!: RowTable;
  store!: KvStore;
  hub!: WatchHub;
  interrupt: (() => Promise<void>) | null = null;
  readonly failures: unknown[] = [];

  static async open(): Promise<Side> {
    const side = new Side();
    side.rows = await RowTable.open(side.engine);
    const scan = side.rows.scan.bind(side.rows);
    let pages = 0;
    side.rows.scan = async (range: RowRange) => {
      const { interrupt } = side;
      // Let the first page come from the old store.
      if (interrupt !== null && ++pages > 1) {
        side.interrupt = null;
        await interrupt();
      }
      return scan(range);
    };
    side.store = await KvStore.open(side.rows);
    side.hub = new WatchHub(side.store, { yieldToLoop: noPause, monotonic: () => 0 });
    return side;
  }

  put(key: string, value = 'v'): Revision {
    const txn = this.store.write();
    txn.put(k(key), Buffer.from(value), NO_LEASE);
    const { revision, events } = txn.end();
    this.hub.publish(revision, events);
    return revision;
  }

  remove(key: string): void {
    const txn = this.store.write();
    txn.delete(k(key));
    const { revision, events } = txn.end();
    if (events.length > 0) this.hub.publish(revision, events);
  }

  async compact(revision: Revision): Promise<void> {
    expect(this.store.compact(revision)).toBeNull();
    await this.store.runCompaction(noPause, never);
  }

  /** Replaces this side's content with the other's, as installing a snapshot does. */
  async become(other: Side): Promise<void> {
    await other.rows.flush([]);
    const replacement = await this.engine.beginReplacement();
    await replacement.write(await other.engine.scan(ALL_ROWS));
    const rows = await this.rows.over(replacement);
    const store = await KvStore.open(rows, { former: this.store });
    await replacement.commit(() => {
      this.rows = rows;
      this.store = store;
      this.hub.follow(store);
    });
  }
}

let behind: Side;
let ahead: Side;

const key = (i: number): string => `key${1000 + i}`;

beforeEach(async () => {
  behind = await Side.open();
  ahead = await Side.open();
  for (const side of [behind, ahead]) {
    for (let i = 0; i < KEYS; i++) side.put(key(i), `value ${(i * 7) % KEYS}`);
    for (let i = 0; i < KEYS; i += 9) side.put(key(i), 'second');
    for (let i = 0; i < KEYS; i += 5) side.remove(key(i));
  }
  for (let i = 0; i < KEYS; i += 2) ahead.put(key(i), 'later');
  for (let i = 0; i < KEYS; i += 3) ahead.remove(key(i));
});

describe('watchers when a snapshot replaces the store', () => {
  class Sink implements WatchSink {
    readonly seen: string[] = [];
    readonly ended: Revision[] = [];
    hasRoom = true;

    deliver(_watcher: Watcher, events: readonly Event[]): boolean {
      if (!this.hasRoom) return false;
      for (const event of events) this.seen.push(`${event.type} ${event.key}@${event.revision}`);
      return true;
    }

    compacted(_watcher: Watcher, compactRevision: Revision): void {
      this.ended.push(compactRevision);
    }

    failed(_watcher: Watcher, error: unknown): void {
      behind.failures.push(error);
    }
  }

  const history = async (
    from: Revision,
    only: string | null = null,
  ): Promise<readonly string[]> => {
    const found = await ahead.store.eventsBetween(from, ahead.store.revision, 1_000_000);
    if (found instanceof EtcdError) throw found;
    return found.events
      .filter((event) => only === null || event.key === only)
      .map((event) => `${event.type} ${event.key}@${event.revision}`);
  };

  const quiet = async (): Promise<void> => {
    while (behind.hub.laggingCount > 0) await settle();
    expect(behind.failures).toEqual([]);
  };

  it('receive the events that they missed from the snapshot, and then live events', async () => {
    const [one, all, single, future] = [new Sink(), new Sink(), new Sink(), new Sink()];
    behind.hub.watch(k('key'), FROM_KEY, 0, one);
    behind.hub.watch(k('key'), FROM_KEY, 2, all);
    behind.hub.watch(k(key(2)), NONE, 0, single);
    const start = ahead.store.revision + 2;
    behind.hub.watch(k('key'), FROM_KEY, start, future);
    await settle();
    const from = behind.store.revision + 1;
    await behind.become(ahead);
    await quiet();
    for (const side of [behind, ahead]) {
      side.put('key not for one who starts later');
      side.put(key(2));
    }
    expect(one.seen).toEqual(await history(from));
    expect(all.seen).toEqual(await history(2));
    expect(single.seen).toEqual(await history(from, key(2)));
    expect(future.seen).toEqual(await history(start));
    expect(future.seen).toHaveLength(1);
    expect(behind.hub.watcherCount).toBe(4);
  });

  it('continue a catch-up that was in progress', async () => {
    const all = new Sink();
    // Nothing recent in memory, so that history is read from rows.
    behind.hub = new WatchHub(behind.store, { yieldToLoop: noPause, monotonic: () => 0 });
    behind.interrupt = () => behind.become(ahead);
    behind.hub.watch(k('key'), FROM_KEY, 2, all);
    await quiet();
    expect(behind.interrupt).toBeNull();
    expect(all.seen).toEqual(await history(2));
  });

  it('are cancelled as compacted if the snapshot lacks their revisions', async () => {
    const [live, blocked] = [new Sink(), new Sink()];
    behind.hub.watch(k('key'), FROM_KEY, 0, live);
    blocked.hasRoom = false;
    const waiting = behind.hub.watch(k('key'), FROM_KEY, 2, blocked);
    await settle();
    await ahead.compact(behind.store.revision + 2);
    await behind.become(ahead);
    await settle();
    expect(live.ended).toEqual([ahead.store.compactRevision]);
    expect(live.seen).toEqual([]);
    expect(behind.hub.watcherCount).toBe(1);
    blocked.hasRoom = true;
    behind.hub.resume(waiting);
    await quiet();
    expect(blocked.ended).toEqual([ahead.store.compactRevision]);
    expect(blocked.seen).toEqual([]);
  });

  it('get no duplicates if the snapshot has no new revisions', async () => {
    const sink = new Sink();
    behind.hub.watch(k('key'), FROM_KEY, 0, sink);
    await ahead.become(behind);
    await behind.become(ahead);
    const { revision } = behind.store;
    behind.put(key(1));
    await quiet();
    behind.put(key(1));
    expect(sink.seen).toEqual([`put ${key(1)}@${revision + 1}`, `put ${key(1)}@${revision + 2}`]);
  });
});
