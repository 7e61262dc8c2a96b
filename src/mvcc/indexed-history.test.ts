// The key index gives a watcher the same events as a scan of the backend.
import { expect, it, vi } from 'vitest';
import { must } from '../base/assert.ts';
import { EtcdError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { finish } from '../base/steps.ts';
import { EMPTY_KEY, type Key, NO_LEASE } from '../base/types.ts';
import { seededRandom } from '../platform/random.ts';
import { MemoryEngine } from '../storage/memory-engine.ts';
import { RowTable } from '../storage/rows.ts';
import type { Event } from './event.ts';
import { HistoryCache } from './history-cache.ts';
import { recordRowKey, tombstoneRowKey } from './record.ts';
import { KvStore } from './store.ts';
import { WatchHub } from './watch-hub.ts';

const ALL = { from: '', to: '' };
const ANY_WORK = Number.POSITIVE_INFINITY;
const noPause = async (): Promise<void> => {};
const textOf = ({ type, key, revision, kv }: Event): string =>
  `${type} ${key}@${revision} ${Buffer.from(kv).toString('hex')}`;

async function open() {
  const rows = await RowTable.open(new MemoryEngine());
  return { rows, store: await KvStore.open(rows) };
}

function put(store: KvStore, key: string, bytes = 1): void {
  const txn = store.write();
  txn.put(key as Key, Buffer.alloc(bytes), NO_LEASE);
  txn.end();
}

it.each([1, 2, 3, 4, 5])('both ways agree under random changes, with seed %i', async (seed) => {
  const random = seededRandom(seed + Number(process.env['SEED'] ?? 0));
  const anyKey = () => String(random.below(8)) as Key;
  let { rows, store } = await open();
  let compared = 0;
  for (let step = 0; step < 400; step++) {
    if (random.below(8) === 0) store.compact(Math.max(1, store.revision - random.below(4)));
    if (random.below(4) === 0) await store.runCompaction(noPause, new AbortController().signal);
    if (random.below(4) === 0) await rows.flush(store.checkpointRows());
    // A restart and a snapshot both build the index from the rows.
    if (random.below(8) === 0) store = await KvStore.open(rows);
    const txn = store.write();
    for (let i = random.below(4); i >= 0; i--) {
      if (random.below(3) > 0) txn.put(anyKey(), Buffer.from(`${step}`), NO_LEASE);
      else finish(txn.deleteRange(anyKey(), random.below(2) ? anyKey() : EMPTY_KEY, () => {}));
    }
    // The transaction is still open, so neither way may show it.
    const from = Math.max(1, store.compactRevision, store.revision - random.below(12));
    const range = { from: anyKey(), to: random.below(2) ? anyKey() : '' };
    const scanned = await store.eventsBetween(from, store.revision);
    if (scanned instanceof EtcdError) throw scanned;
    const expected = scanned.events.filter(
      ({ key }) => key >= range.from && key < (range.to || '9'),
    );
    const { events, next } = must(store.fewEventsIn(range, from, ANY_WORK), 'no limit applies');
    expect([events.map(textOf), next]).toEqual([expected.map(textOf), scanned.next]);
    compared += events.length;
    txn.end();
  }
  expect(compared).toBeGreaterThan(500);
});

it('the index gives up beyond its limits on work and bytes', async () => {
  const { store } = await open();
  for (let i = 0; i < 3; i++) put(store, 'a', limits.watchCatchUpBytesMax / 2);
  expect(store.fewEventsIn(ALL, 3, ANY_WORK)?.events).toHaveLength(2);
  expect(store.fewEventsIn(ALL, 3, 5)).toBeNull();
  expect(store.fewEventsIn(ALL, 2, ANY_WORK)).toBeNull();
});

it.each([
  ['put', recordRowKey(2, 0)],
  ['deletion', tombstoneRowKey(3, 0)],
])('the index leaves the lost row of a %s to the scan, which verifies digests', async (_, lost) => {
  const { rows, store } = await open();
  put(store, 'a');
  const txn = store.write();
  txn.delete('a' as Key);
  txn.end();
  expect(store.fewEventsIn(ALL, 2, ANY_WORK)?.events).toHaveLength(2);
  rows.delete(lost);
  expect(store.fewEventsIn(ALL, 2, ANY_WORK)).toBeNull();
});

it.each([
  ['one quiet watcher looks up only its own rows', 1, { scans: 0, lookups: 30 }],
  ['many watchers share one scan', 500, { scans: 3, lookups: 0 }],
])('on a busy store, %s', async (_, count, expected) => {
  const { rows, store } = await open();
  for (let i = 0; i < 3000; i++) put(store, i % 100 === 0 ? 'rare' : 'hot');
  const scans = vi.spyOn(store, 'eventsBetween').mock;
  const lookups = vi.spyOn(rows, 'get').mock;
  const hub = new WatchHub(store, { yieldToLoop: noPause, monotonic: () => 0 });
  const sink = { deliver: () => true, compacted: () => {}, failed: () => {} };
  for (let i = 0; i < count; i++) hub.watch('rare' as Key, EMPTY_KEY, 2, sink);
  await expect.poll(() => hub.laggingCount).toBe(0);
  expect(hub.eventsSent).toBe(30 * count);
  expect({ scans: scans.calls.length, lookups: lookups.calls.length }).toEqual(expected);
});

it('watchers share a read through the index only if they want the same events', async () => {
  const { store } = await open();
  for (const key of ['a', 'b', 'a']) put(store, key);
  const reads = vi.spyOn(store, 'fewEventsIn').mock.calls;
  const hub = new WatchHub(store, { yieldToLoop: noPause, monotonic: () => 0 });
  const catchUp = async (key: string, from: number) => {
    const revisions: number[] = [];
    const deliver = (_: unknown, events: readonly Event[]) =>
      revisions.push(...events.map(({ revision }) => revision)) > 0;
    const sink = { deliver, compacted: () => {}, failed: () => {} };
    const watcher = hub.watch(key as Key, EMPTY_KEY, from, sink);
    await expect.poll(() => hub.laggingCount).toBe(0);
    hub.cancel(watcher);
    return { revisions, reads: reads.length };
  };
  expect(await catchUp('a', 2)).toEqual({ revisions: [2, 4], reads: 1 });
  expect(await catchUp('a', 2)).toEqual({ revisions: [2, 4], reads: 1 });
  expect(await catchUp('b', 2)).toEqual({ revisions: [3], reads: 2 });
  expect(await catchUp('a', 3)).toEqual({ revisions: [4], reads: 3 });
  expect(await catchUp('a', 2)).toEqual({ revisions: [2, 4], reads: 4 });
  put(store, 'a');
  expect(await catchUp('a', 2)).toEqual({ revisions: [2, 4, 5], reads: 5 });
});

it('the last read through the index counts towards the size of the history cache', async () => {
  const { store } = await open();
  put(store, 'a', 10_000);
  const cache = new HistoryCache();
  const read = vi.fn(() => store.fewEventsIn(ALL, 2, ANY_WORK));
  for (const bytesMax of [20_000, 5000, 5000]) {
    cache.ofRange(ALL, { from: 2, to: 2 }, read);
    cache.shrink(bytesMax);
  }
  expect(read).toHaveBeenCalledTimes(2);
});
