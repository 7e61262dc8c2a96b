import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { MemoryRows } from '../../test/support/memory-rows.ts';
import { EtcdError, errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { finish } from '../base/steps.ts';
import { keyFromText, NO_LEASE } from '../base/types.ts';
import { deleteEvent, type Event, eventBytes } from './event.ts';
import { EventsByKey } from './history.ts';
import { HistoryCache } from './history-cache.ts';
import { FROM_KEY } from './key-range.ts';
import { KvStore } from './store.ts';

const k = keyFromText;
const never = new AbortController().signal;

function write(store: KvStore, change: (txn: ReturnType<KvStore['write']>) => void) {
  const txn = store.write();
  change(txn);
  return txn.end().events;
}

const put = (store: KvStore, key: string, value = 'v') =>
  write(store, (txn) => txn.put(k(key), Buffer.from(value), NO_LEASE));

async function history(store: KvStore, from: number, to: number, revisionsMax?: number) {
  const result = await store.eventsBetween(from, to, revisionsMax);
  if (result instanceof EtcdError) throw result;
  return result;
}

describe('reading the event history', () => {
  it('returns the same events that the writes published', async () => {
    const store = await KvStore.open(new MemoryRows());
    const published: Event[] = [];
    published.push(...put(store, 'a'), ...put(store, 'b'));
    published.push(
      ...write(store, (txn) => {
        txn.put(k('c'), Buffer.from('x'), NO_LEASE);
        finish(txn.deleteRange(k('a'), FROM_KEY, () => {}));
      }),
    );
    published.push(...put(store, 'a'));
    expect(await history(store, 2, 5)).toEqual({ events: published, next: 6 });
    const some = published.filter((event) => event.revision === 3 || event.revision === 4);
    expect(await history(store, 3, 4)).toEqual({ events: some, next: 5 });
  });

  it('is paginated at revision boundaries and returns the next revision', async () => {
    const store = await KvStore.open(new MemoryRows());
    for (let i = 0; i < 4; i++) {
      write(store, (txn) => {
        for (let key = 0; key < 200; key++) txn.put(k(`${key}`), Buffer.from('v'), NO_LEASE);
      });
    }
    const first = await history(store, 2, 5, 3);
    expect(first.events).toHaveLength(600);
    expect(first.next).toBe(5);
    const second = await history(store, first.next, 5, 3);
    expect(second.events).toHaveLength(200);
    expect(second.next).toBe(6);
  });

  it('reads a large revision in growing pages, however few revisions are wanted', async () => {
    const rows = new MemoryRows();
    const store = await KvStore.open(rows);
    for (let i = 0; i < 2; i++) {
      write(store, (txn) => {
        for (let key = 0; key < 1000; key++) txn.put(k(`${key}`), Buffer.from('v'), NO_LEASE);
      });
    }
    const scans = vi.spyOn(rows, 'scan').mock;
    expect((await history(store, 2, 3, 1)).events).toHaveLength(1000);
    expect(scans.calls.length).toBeLessThanOrEqual(10);
    const pages = await Promise.all(scans.results.map(({ value }) => value));
    expect(pages.flat().length).toBeLessThan(1500);
  });

  it('stops at the byte limit, but never inside a revision', async () => {
    const store = await KvStore.open(new MemoryRows());
    const half = 'x'.repeat(limits.watchCatchUpBytesMax / 2);
    for (let i = 0; i < 3; i++) {
      write(store, (txn) => {
        for (const key of ['a', 'b', 'c']) txn.put(k(key), Buffer.from(half), NO_LEASE);
      });
    }
    const { events, next } = await history(store, 2, 4);
    expect(events).toHaveLength(3);
    expect(next).toBe(3);
  });

  it('succeeds from the compacted revision on, and fails for an earlier revision', async () => {
    const store = await KvStore.open(new MemoryRows());
    for (let i = 0; i < 5; i++) put(store, 'a');
    put(store, 'b');
    expect(store.compact(4)).toBeNull();
    await store.runCompaction(() => Promise.resolve(), never);
    const { events } = await history(store, 4, 7);
    expect(events.map((event) => event.revision)).toEqual([4, 5, 6, 7]);
    expect(await store.eventsBetween(3, 7)).toBe(errors.compacted);
  });

  it('fails with the compacted error if its revisions are compacted during the read', async () => {
    const store = await KvStore.open(new MemoryRows());
    for (let i = 0; i < 5; i++) put(store, 'a');
    const reading = store.eventsBetween(2, 6);
    expect(store.compact(5)).toBeNull();
    expect(await reading).toBe(errors.compacted);
  });

  it('returns a delete event at the compacted revision', async () => {
    const store = await KvStore.open(new MemoryRows());
    put(store, 'a');
    const deleted = write(store, (txn) => txn.delete(k('a')));
    expect(store.compact(3)).toBeNull();
    await store.runCompaction(() => Promise.resolve(), never);
    expect((await history(store, 3, 3)).events).toEqual(deleted);
  });
});

it('EventsByKey finds a range without scanning all events', () => {
  const key = (i: number) => k(`${String(i).padStart(5, '0')}/a`);
  const all = Array.from({ length: 10_000 }, (_, i) => deleteEvent(key(i), i));
  let looks = 0;
  const events = new Proxy(all, {
    get(target, name) {
      if (typeof name === 'string' && /^\d+$/.test(name)) looks++;
      return Reflect.get(target, name);
    },
  });
  const byKey = new EventsByKey({ events, next: all.length });
  finish(byKey.within({ from: k('z'), to: k('') }, 0));
  looks = 0;
  const found = finish(byKey.within({ from: k('00500/'), to: k('005020') }, 501)).events;
  expect(found.map(({ revision }) => revision)).toEqual([501, 502]);
  expect(looks).toBeLessThan(50);
});

it('EventsByKey ends a batch at the first revision boundary after the size limit is reached', () => {
  const events = [2, 2, 2, 5, 7].map((revision, i) => deleteEvent(k(`${i}`), revision));
  const byKey = new EventsByKey({ events, next: 9 });
  const all = { from: k(''), to: k('') };
  expect(finish(byKey.within(all, 1, 1))).toEqual({ events: events.slice(0, 3), next: 5 });
  expect(finish(byKey.within(all, 1))).toEqual({ events, next: 9 });
  expect(finish(byKey.within(all, 6, 1))).toEqual({ events: events.slice(4), next: 9 });
});

it('EventsByKey reads each event only a few times when it returns small batches', () => {
  const all = Array.from({ length: 2000 }, (_, i) => deleteEvent(k(`${i % 2}/${i % 7}`), i));
  let looks = 0;
  const events = new Proxy(all, {
    get(target, name) {
      if (typeof name === 'string' && /^\d+$/.test(name)) looks++;
      return Reflect.get(target, name);
    },
  });
  const byKey = new EventsByKey({ events, next: all.length });
  finish(byKey.within({ from: k('z'), to: k('') }, 0));
  looks = 0;
  const found = [];
  for (let from = 0; from < all.length;) {
    const batch = finish(byKey.within({ from: k('1/'), to: k('10') }, from, 2000));
    found.push(...batch.events);
    from = batch.next;
  }
  expect(found).toEqual(all.filter(({ key }) => key.startsWith('1/')));
  expect(looks).toBeLessThan(10 * all.length);
});

it.each([
  ['in key order', (i: number) => i],
  ['in key order but for the last', (i: number) => (i + 1) % 40],
  ['in key order within each step', (i: number) => i % 4],
  ['scattered', (i: number) => (i * 7) % 30],
])('EventsByKey finds the events of any range in steps if they are %s', (_, keyAt) => {
  const { stepEventsMax } = limits;
  onTestFinished(() => void Object.assign(limits, { stepEventsMax }));
  Object.assign(limits, { stepEventsMax: 4 });
  const all = Array.from({ length: 40 }, (_, i) => deleteEvent(k(`${10 + keyAt(i)}`), i >> 2));
  const byKey = new EventsByKey({ events: all, next: 10 });
  // An abandoned lookup must leave nothing half done for the next one.
  byKey.within({ from: '', to: '' }, 0).next();
  for (const [from, to] of [
    ['10', '11'],
    ['12', '15'],
    ['12', '30'],
    ['20', ''],
  ] as const) {
    for (const start of [0, 3]) {
      byKey.within({ from, to }, start).next();
      const { events, next } = finish(byKey.within({ from, to }, start));
      const isWanted = ({ key, revision }: Event) =>
        revision >= start && key >= from && key < (to || '99');
      expect([events.map((event) => all.indexOf(event)), next]).toEqual([
        all.flatMap((event, i) => (isWanted(event) ? [i] : [])),
        10,
      ]);
    }
  }
});

it('a full history cache evicts the least recently used read, and still serves one that is too large', () => {
  const { watchHistoryBytesMax } = limits;
  onTestFinished(() => void Object.assign(limits, { watchHistoryBytesMax }));
  Object.assign(limits, { watchHistoryBytesMax: 3 * eventBytes(deleteEvent(k('a'), 1)) });
  const cache = new HistoryCache();
  const add = (from: number, length: number) => {
    const events = Array.from({ length }, (_, i) => deleteEvent(k('a'), from + i));
    const read = cache.add(from, { events, next: from + length });
    expect(finish(read.within({ from: '', to: '' }, from)).events).toEqual(events);
  };
  for (const from of [1, 2, 3]) add(from, 1);
  cache.find(1);
  add(4, 1);
  add(5, 4);
  expect([1, 2, 3, 4, 5].filter((from) => cache.find(from) !== null)).toEqual([1, 3, 4]);
});
