import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { cpuMs } from '../../test/support/cpu-time.ts';
import { Gate, GatedRows, settle } from '../../test/support/gate.ts';
import { limits } from '../base/limits.ts';
import { finish, type Steps } from '../base/steps.ts';
import { type Key, keyFromText, NO_LEASE } from '../base/types.ts';
import type { Event } from './event.ts';
import { FROM_KEY } from './key-range.ts';
import { KvStore } from './store.ts';
import { WatchHub } from './watch-hub.ts';
import type { Watcher, WatchSink } from './watcher.ts';

const k = keyFromText;
const NONE = '' as Key;
const never = new AbortController().signal;
const noPause = () => Promise.resolve();

// These tests are about scans of the backend. indexed-history.test.ts covers the way through the index.
Object.assign(limits, { watchIndexWorkMax: -1 });

class Sink implements WatchSink {
  readonly seen: string[] = [];
  readonly headers: number[] = [];
  readonly ended: number[] = [];
  isFull = false;
  onDeliver: (watcher: Watcher) => void = () => {};

  deliver(watcher: Watcher, events: readonly Event[], revision: number): boolean {
    if (this.isFull) return false;
    for (const event of events) {
      this.seen.push(`${event.type === 'put' ? '+' : '-'}${event.key}@${event.revision}`);
    }
    this.headers.push(revision);
    this.onDeliver(watcher);
    return true;
  }

  compacted(_watcher: Watcher, compactRevision: number): void {
    this.ended.push(compactRevision);
  }

  failed(_watcher: Watcher, error: unknown): void {
    errors.push(error);
  }
}

let rows = new GatedRows();
let store: KvStore;
let hub: WatchHub;
let breath = new Gate();
let errors: unknown[] = [];
/** How far the clock advances each time it is read. */
let msPerLook = 0;
let nowMs = 0;
let sink = new Sink();

beforeEach(async () => {
  rows = new GatedRows();
  store = await KvStore.open(rows);
  breath = new Gate();
  errors = [];
  sink = new Sink();
  msPerLook = 0;
  hub = newHub();
});

function newHub(): WatchHub {
  return new WatchHub(store, {
    yieldToLoop: breath.pass,
    monotonic: () => {
      nowMs += msPerLook;
      return nowMs;
    },
  });
}

/** `+a` puts, `-a` deletes, `-a..` deletes from a on; all in one revision. */
function write(...changes: string[]): void {
  const txn = store.write();
  for (const change of changes) {
    const key = k(change.slice(1).replace('..', ''));
    if (change.startsWith('+')) txn.put(key, Buffer.from('v'), NO_LEASE);
    else finish(txn.deleteRange(key, change.endsWith('..') ? FROM_KEY : NONE, () => {}));
  }
  const { revision, events } = txn.end();
  if (events.length > 0) hub.publish(revision, events);
}

async function compact(revision: number): Promise<void> {
  expect(store.compact(revision)).toBeNull();
  await store.runCompaction(noPause, never);
}

describe('a live watcher', () => {
  it('receives the events in its range, one delivery per revision', () => {
    hub.watch(k('b'), k('d'), 0, sink);
    write('+a');
    write('+b');
    write('+c', '+d', '+bb');
    write('-b', '-d');
    expect(sink.seen).toEqual(['+b@3', '+c@4', '+bb@4', '-b@5']);
    expect(sink.headers).toEqual([3, 4, 5]);
  });

  it('of a single key receives no events for adjacent keys', () => {
    hub.watch(k('b'), NONE, 0, sink);
    write('+b', '+ba', '+a');
    write('+b\x00');
    expect(sink.seen).toEqual(['+b@2']);
  });

  it('sees both changes of a key in one revision, in order', () => {
    const single = new Sink();
    hub.watch(k('b'), NONE, 0, single);
    hub.watch(k('a'), FROM_KEY, 0, sink);
    write('+b', '-a..');
    expect(sink.seen).toEqual(['+b@2', '-b@2']);
    expect(single.seen).toEqual(['+b@2', '-b@2']);
  });

  it('with a future start revision receives no earlier events', () => {
    hub.watch(k('a'), NONE, 4, sink);
    write('+a');
    write('+a');
    expect(sink.seen).toEqual([]);
    write('+a');
    write('+a');
    expect(sink.seen).toEqual(['+a@4', '+a@5']);
    expect(hub.laggingCount).toBe(0);
  });

  it('receives a batch in one delivery, with the revision of its last event', () => {
    hub.watch(k('a'), NONE, 0, sink);
    hub.beginBatch();
    write('+a');
    write('+a', '+b');
    write('+b');
    expect(sink.seen).toEqual([]);
    hub.endBatch();
    write('+a');
    expect(sink.seen).toEqual(['+a@2', '+a@3', '+a@5']);
    expect(sink.headers).toEqual([3, 5]);
  });

  it('receives a large batch in several deliveries', () => {
    hub.watch(k('a'), FROM_KEY, 0, sink);
    const key = 'a'.repeat(limits.watchBatchBytesMax / 2);
    hub.beginBatch();
    for (let i = 0; i < 5; i++) write(`+${key}`);
    hub.endBatch();
    expect(sink.headers).toEqual([3, 5, 6]);
  });

  it('later receives the events that it missed while its output buffer was full', async () => {
    const watcher = hub.watch(k('a'), NONE, 0, sink);
    sink.isFull = true;
    hub.beginBatch();
    write('+a');
    write('+a');
    hub.endBatch();
    sink.isFull = false;
    hub.resume(watcher);
    await breath.openUntilQuiet();
    expect(sink.seen).toEqual(['+a@2', '+a@3']);
  });

  it('whose start revision is inside a batch of writes receives no events from before that revision', async () => {
    hub.watch(k('a'), NONE, 3, sink);
    hub.beginBatch();
    write('+a');
    write('+a');
    hub.endBatch();
    await breath.openUntilQuiet();
    expect(sink.seen).toEqual(['+a@3']);
  });

  it('gets nothing after it was cancelled', () => {
    const watcher = hub.watch(k('a'), FROM_KEY, 0, sink);
    hub.cancel(watcher);
    hub.cancel(watcher);
    write('+a');
    expect(sink.seen).toEqual([]);
    expect(hub.watcherCount).toBe(0);
  });

  it('can be cancelled from the event callback of another watcher', () => {
    const other = new Sink();
    const second = { watcher: null as Watcher | null };
    sink.onDeliver = () => {
      if (second.watcher !== null) hub.cancel(second.watcher);
    };
    hub.watch(k('a'), NONE, 0, sink);
    second.watcher = hub.watch(k('a'), NONE, 0, other);
    write('+a');
    write('+a');
    expect(other.seen).toEqual([]);
    expect(sink.seen).toHaveLength(2);
    expect(hub.watcherCount).toBe(1);
  });
});

describe('many watchers', () => {
  it('are served in time slices, and share an event array per range', async () => {
    const lists: (readonly Event[])[] = [];
    const sinks = Array.from({ length: 100 }, () => new Sink());
    for (const each of sinks) {
      const { deliver } = each;
      each.deliver = (watcher, events, revision) => {
        lists.push(events);
        return deliver.call(each, watcher, events, revision);
      };
      hub.watch(k('a'), k('c'), 0, each);
    }
    const reached = (): number => sinks.filter(({ seen }) => seen.length > 0).length;
    msPerLook = limits.watchTurnMs / 2;
    write('+a');
    expect(reached()).toBe(63);
    write('+b', '+c');
    expect(hub.laggingCount).toBe(37);
    await breath.open();
    expect(reached()).toBeGreaterThan(63);
    expect(reached()).toBeLessThan(100);
    await breath.openUntilQuiet();
    for (const { seen } of sinks) expect(seen).toEqual(['+a@2', '+b@3']);
    expect(hub.laggingCount).toBe(0);
    expect(new Set(lists).size).toBeLessThan(50);
  });

  it('do not slow down adding or cancelling a watcher', () => {
    const watch = (i: number) => hub.watch(k(`${i}/`), k(`${i}0`), 0, sink);
    const watchers = Array.from({ length: 30_000 }, (_, i) => watch(i));
    const startedMs = cpuMs();
    const elapsedMs = () => cpuMs() - startedMs;
    // A linear scan per operation would take a minute.
    for (let i = 0; i < 3000 && elapsedMs() < 10_000; i++) {
      hub.cancel(watchers[i] as Watcher);
      write(`+${i}/`);
      watch(i);
      write(`+${i}/`);
    }
    expect(elapsedMs()).toBeLessThan(10_000);
    expect(sink.seen).toHaveLength(3000);
  });

  it('all catch up on a revision with very many events', async () => {
    const other = new Sink();
    hub.watch(k('a'), NONE, 0, sink);
    hub.watch(k('b'), FROM_KEY, 0, other);
    write(...Array.from({ length: limits.watchEventsAtOnceMax + 1 }, (_, i) => `+${i}`), '+a');
    expect(sink.seen).toEqual([]);
    await breath.openUntilQuiet();
    expect([sink.seen, other.seen]).toEqual([['+a@2'], []]);
    write('+a', '+b');
    expect([sink.seen, other.seen]).toEqual([['+a@2', '+a@3'], ['+b@3']]);
  });
});

describe('a live watcher that the hub makes lag', () => {
  /** Writes revision 2, which is too large to deliver at once, and compacts two revisions later. */
  function compactBehindLargeRevision(): void {
    write(...Array.from({ length: limits.watchEventsAtOnceMax }, (_, i) => `+${i}`), '+a');
    write('+a');
    write('+a');
    expect(store.compact(4)).toBeNull();
    void store.runCompaction(noPause, never);
  }

  it('keeps its history from a compaction, unlike a watcher that starts in the past', async () => {
    const late = new Sink();
    hub.watch(k('a'), NONE, 0, sink);
    compactBehindLargeRevision();
    hub.watch(k('a'), NONE, 2, late);
    await breath.openUntilQuiet();
    expect([sink.seen, sink.ended]).toEqual([['+a@2', '+a@3', '+a@4'], []]);
    expect([late.seen, late.ended]).toEqual([[], [4]]);
    await store.whenCompacted(never);
  });

  it('keeps it if the turn ended before its delivery', async () => {
    const sinks = Array.from({ length: 100 }, () => new Sink());
    for (const each of sinks) hub.watch(k('a'), NONE, 0, each);
    msPerLook = limits.watchTurnMs;
    write('+a');
    write('+a');
    expect(hub.laggingCount).toBeGreaterThan(0);
    expect(store.compact(3)).toBeNull();
    await breath.openUntilQuiet();
    for (const { seen } of sinks) expect(seen).toEqual(['+a@2', '+a@3']);
  });

  it.each<[string, (watcher: Watcher) => unknown]>([
    ['it is cancelled', (watcher) => hub.cancel(watcher)],
    ['a snapshot replaces the store', async () => hub.follow(await KvStore.open(new GatedRows()))],
    [
      'it is blocked by a sink that holds nothing meanwhile',
      () => {
        sink.isFull = true;
        return breath.openUntilQuiet();
      },
    ],
    [
      'its time is up',
      () => {
        nowMs += limits.watchHoldMsMax;
        hub.tick();
      },
    ],
  ])('delays the deletion of rows until %s', async (_, end) => {
    const watcher = hub.watch(k('a'), NONE, 0, sink);
    compactBehindLargeRevision();
    nowMs += limits.watchHoldMsMax - 1;
    hub.tick();
    await settle();
    expect(store.compactionPending).toBe(true);
    await end(watcher);
    await settle();
    expect(store.compactionPending).toBe(false);
  });

  it('holds only the history that it has not passed yet', async () => {
    Object.assign(sink, { catchUpBytesMax: 1, holdsWhileBlocked: true });
    sink.onDeliver = () => {
      sink.isFull = sink.seen.length === 2;
    };
    hub.watch(k('a'), NONE, 0, sink);
    write(...Array.from({ length: limits.watchEventsAtOnceMax }, (_, i) => `+${i}`), '+a');
    write('+a');
    write('+a');
    await breath.openUntilQuiet();
    expect([sink.seen, hub.laggingCount]).toEqual([['+a@2', '+a@3'], 1]);
    hub.tick();
    await compact(3);
    expect(store.compact(4)).toBeNull();
    void store.runCompaction(noPause, never);
    await settle();
    expect(store.compactionPending).toBe(true);
  });
});

describe('an unsynced watcher', () => {
  it('is not delayed by another that is far behind', async () => {
    const far = new Sink();
    const length = 5 * limits.watchCatchUpRevisionsMax;
    for (let i = 0; i < length; i++) write('+a');
    hub.watch(k('a'), NONE, 2, far);
    hub.watch(k('a'), NONE, length, sink);
    for (let i = 0; i < 2; i++) await breath.open();
    expect(sink.seen).toEqual([`+a@${length}`, `+a@${length + 1}`]);
    expect(far.seen).toHaveLength(limits.watchCatchUpRevisionsMax);
    await breath.openUntilQuiet();
    expect(far.seen).toHaveLength(length);
  });

  it.each(['memory', 'engine'])('receives history from %s, then live events', async (source) => {
    write('+a');
    write('+b');
    write('+a');
    if (source === 'engine') hub = newHub();
    hub.watch(k('a'), NONE, 2, sink);
    expect(sink.seen).toEqual([]);
    await breath.openUntilQuiet();
    expect(sink.seen).toEqual(['+a@2', '+a@4']);
    expect(sink.headers).toEqual([4]);
    write('+a');
    expect(sink.seen).toEqual(['+a@2', '+a@4', '+a@5']);
  });

  it('misses no concurrent writes while it catches up', async () => {
    write('+a');
    hub = newHub();
    hub.watch(k('a'), NONE, 2, sink);
    write('+a');
    await breath.open();
    write('+a');
    await breath.openUntilQuiet();
    write('+a');
    expect(sink.seen).toEqual(['+a@2', '+a@3', '+a@4', '+a@5']);
  });

  it('misses nothing if it is added during a read of newer history', async () => {
    for (let i = 0; i < 5; i++) write('+a');
    hub = newHub();
    const older = new Sink();
    rows.gate = new Gate();
    hub.watch(k('a'), NONE, 5, sink);
    await breath.open();
    expect(rows.gate.count).toBe(1);
    hub.watch(k('a'), NONE, 2, older);
    for (let i = 0; i < 10; i++) {
      await rows.gate.openUntilQuiet();
      await breath.openUntilQuiet();
    }
    expect(sink.seen).toEqual(['+a@5', '+a@6']);
    expect(older.seen).toEqual(['+a@2', '+a@3', '+a@4', '+a@5', '+a@6']);
  });

  it('stays cancelled when its sink cancels it at the first delivery', async () => {
    write('+a');
    write('+a');
    sink.onDeliver = (watcher) => hub.cancel(watcher);
    hub.watch(k('a'), NONE, 2, sink);
    await breath.openUntilQuiet();
    write('+a');
    expect(sink.seen).toEqual(['+a@2', '+a@3']);
    expect([hub.watcherCount, hub.laggingCount]).toEqual([0, 0]);
    expect(errors).toEqual([]);
  });

  it('is cancelled if its start revision is compacted', async () => {
    for (let i = 0; i < 5; i++) write('+a');
    await compact(4);
    hub.watch(k('a'), NONE, 3, sink);
    const atMark = new Sink();
    hub.watch(k('a'), NONE, 4, atMark);
    await breath.openUntilQuiet();
    expect(sink.ended).toEqual([4]);
    expect(sink.seen).toEqual([]);
    expect(atMark.ended).toEqual([]);
    expect(atMark.seen).toEqual(['+a@4', '+a@5', '+a@6']);
    expect(hub.watcherCount).toBe(1);
  });

  it('is cancelled if its revisions are compacted while they are being read', async () => {
    for (let i = 0; i < 5; i++) write('+a');
    hub = newHub();
    rows.gate = new Gate();
    hub.watch(k('a'), NONE, 3, sink);
    await breath.open();
    expect(rows.gate.count).toBe(1);
    expect(store.compact(5)).toBeNull();
    await rows.gate.openUntilQuiet();
    await breath.openUntilQuiet();
    expect(sink.seen).toEqual([]);
    expect(sink.ended).toEqual([5]);
  });

  it('reports a backend read error to its sink', async () => {
    write('+a');
    hub = newHub();
    const broken = new Error('disk');
    rows.scan = () => Promise.reject(broken);
    hub.watch(k('a'), NONE, 2, sink);
    await breath.openUntilQuiet();
    expect(errors).toEqual([broken]);
  });

  it('stops catching up when the hub is closed', async () => {
    write('+a');
    hub = newHub();
    rows.gate = new Gate();
    hub.watch(k('a'), NONE, 2, sink);
    await breath.open();
    let isClosed = false;
    const closing = hub.close().then(() => {
      isClosed = true;
    });
    await settle();
    expect(isClosed).toBe(false);
    for (let i = 0; i < 3; i++) {
      await rows.gate.openUntilQuiet();
      await breath.openUntilQuiet();
    }
    await closing;
    expect(breath.count + rows.gate.count).toBe(0);
  });
});

describe('a watcher whose output buffer is full', () => {
  it('causes no catch-up work until it resumes, and then receives every missed event', async () => {
    const watcher = hub.watch(k('a'), NONE, 0, sink);
    sink.isFull = true;
    write('+a');
    write('+a');
    write('+b');
    expect(hub.laggingCount).toBe(1);
    expect(breath.count).toBe(0);
    sink.isFull = false;
    hub.resume(watcher);
    hub.resume(watcher);
    await breath.openUntilQuiet();
    expect(sink.seen).toEqual(['+a@2', '+a@3']);
    write('+a');
    expect(sink.seen).toEqual(['+a@2', '+a@3', '+a@5']);
    expect(hub.laggingCount).toBe(0);
  });

  it('is cancelled on resuming if the revisions that it missed have been compacted', async () => {
    const watcher = hub.watch(k('a'), NONE, 0, sink);
    sink.isFull = true;
    for (let i = 0; i < 4; i++) write('+a');
    await compact(4);
    expect(sink.ended).toEqual([]);
    hub.resume(watcher);
    await breath.openUntilQuiet();
    expect(sink.ended).toEqual([4]);
    expect(sink.seen).toEqual([]);
    expect(hub.watcherCount).toBe(0);
  });

  it('can be resumed just as the catch-up loop exits', async () => {
    const watcher = hub.watch(k('a'), NONE, 0, sink);
    const other = new Sink();
    sink.isFull = true;
    write('+a');
    sink.isFull = false;
    hub.watch(k('a'), NONE, 2, other);
    await breath.open();
    // Resume within the microtasks that follow the loop's last yield.
    const last = breath.open();
    queueMicrotask(() => queueMicrotask(() => hub.resume(watcher)));
    await last;
    await breath.openUntilQuiet();
    expect(sink.seen).toEqual(['+a@2']);
  });
});

describe('watchers that resume one after the other', () => {
  async function resume(from: number): Promise<Sink> {
    const own = new Sink();
    hub.watch(k('a'), NONE, from, own);
    await breath.openUntilQuiet();
    return own;
  }

  it('reuse a large history read, which stays cached only while a watcher is blocked', async () => {
    const reads = vi.spyOn(store, 'eventsBetween');
    const txn = store.write();
    txn.put(k('a'), Buffer.alloc(limits.watchCatchUpBytesMax), NO_LEASE);
    txn.end();
    sink.isFull = true;
    const watcher = hub.watch(k('a'), NONE, 2, sink);
    await breath.openUntilQuiet();
    sink.isFull = false;
    hub.resume(watcher);
    await breath.openUntilQuiet();
    expect([sink.seen, reads.mock.calls.length]).toEqual([['+a@2'], 1]);
    expect([(await resume(2)).seen, reads.mock.calls.length]).toEqual([['+a@2'], 2]);
  });

  it('share one backend read, yet each gets its own events or compaction error', async () => {
    const reads = vi.spyOn(store, 'eventsBetween');
    for (let i = 0; i < 3; i++) write('+a');
    expect((await resume(3)).seen).toEqual(['+a@3', '+a@4']);
    write('+a');
    expect((await resume(3)).seen).toEqual(['+a@3', '+a@4', '+a@5']);
    expect((await resume(4)).seen).toEqual(['+a@4', '+a@5']);
    expect(reads).toHaveBeenCalledTimes(1);
    expect((await resume(2)).seen).toEqual(['+a@2', '+a@3', '+a@4', '+a@5']);
    await compact(4);
    expect(await resume(3)).toMatchObject({ seen: [], ended: [4] });
  });
});

describe('watchers that catch up in small batches from different revisions', () => {
  const REVISIONS = 3000;

  it.each([
    ['fit into the cache', limits.watchHistoryBytesMax, 2, 1],
    ['evict each other', 0, 2, 3],
    ['are many', 0, 30, 4],
  ])(
    'load each event from the store only a few times if they %s',
    async (_, cacheBytes, count, factor) => {
      const { watchHistoryBytesMax } = limits;
      Object.assign(limits, { watchHistoryBytesMax: cacheBytes });
      onTestFinished(() => void Object.assign(limits, { watchHistoryBytesMax }));
      for (let i = 0; i < REVISIONS; i++) write('+a');
      const reads = vi.spyOn(store, 'eventsBetween');
      hub = new WatchHub(store, { yieldToLoop: noPause, monotonic: () => 0 });
      const starts = Array.from({ length: count }, (_, i) => 2 + (i * REVISIONS) / count);
      const sinks = starts.map((from) => {
        const own = Object.assign(new Sink(), { catchUpBytesMax: 2000 });
        hub.watch(k('a'), NONE, from, own);
        return own;
      });
      await expect.poll(() => hub.laggingCount, { timeout: 20_000 }).toBe(0);
      const all = Array.from({ length: REVISIONS }, (_, i) => `+a@${i + 2}`);
      expect(sinks.map(({ seen }) => seen)).toEqual(starts.map((from) => all.slice(from - 2)));
      const read = reads.mock.settledResults.reduce(
        (sum, { value }) => sum + value.events.length,
        0,
      );
      expect(read).toBeLessThanOrEqual(factor * sinks.flatMap(({ seen }) => seen).length);
    },
  );
});

it('a watcher whose cached history was dropped rereads it in batches that start small and double', async () => {
  for (let i = 0; i < 20; i++) write('+a');
  sink.isFull = true;
  const watcher = hub.watch(k('a'), NONE, 10, sink);
  await breath.openUntilQuiet();
  hub.follow(store);
  const read = vi.spyOn(store, 'eventsBetween');
  sink.isFull = false;
  hub.resume(watcher);
  await breath.openUntilQuiet();
  expect(sink.seen).toHaveLength(12);
  expect(read.mock.calls.map(([, , count]) => count)).toEqual([2, 4, 8]);
});

describe('a delivery of many steps', () => {
  /** Watches `a`, and runs `meanwhile` in the first delivery of the catch-up that a write causes. */
  async function catchUp(meanwhile: () => void): Promise<void> {
    const during = vi.fn().mockReturnValueOnce(null).mockImplementationOnce(meanwhile);
    hub.watch(k('a'), NONE, 0, {
      *deliver(watcher, events, revision): Steps<boolean> {
        during();
        for (let step = 0; step < 40; step++) yield;
        return sink.deliver(watcher, events, revision);
      },
      compacted: (watcher, revision) => sink.compacted(watcher, revision),
      failed: (watcher, error) => sink.failed(watcher, error),
    });
    write('+a');
    await breath.openUntilQuiet();
  }

  it('fails its watcher if it throws', async () => {
    const broken = new Error('broken');
    await catchUp(() => {
      throw broken;
    });
    expect([errors, sink.seen, hub.watcherCount]).toEqual([[broken], [], 0]);
  });

  it('starts over if a snapshot replaces the store', async () => {
    const next = await KvStore.open(new GatedRows());
    for (const key of ['a', 'a']) {
      const txn = next.write();
      txn.put(k(key), Buffer.from('v'), NO_LEASE);
      txn.end();
    }
    await catchUp(() => hub.follow(next));
    expect([sink.seen, sink.headers, hub.laggingCount]).toEqual([['+a@2', '+a@3'], [3], 0]);
  });
});
