// A hub that imitates etcd's timing still delivers each event once and in order.
import { expect, it } from 'vitest';
import { HandClock } from '../../test/support/hand-clock.ts';
import { MemoryRows } from '../../test/support/memory-rows.ts';
import { OrderPolicy } from '../base/order-policy.ts';
import { EMPTY_KEY, keyFromText, NO_LEASE } from '../base/types.ts';
import { seededRandom } from '../platform/random.ts';
import { KvStore } from './store.ts';
import { WatchHub } from './watch-hub.ts';

const KEY = keyFromText('k');

async function setUp() {
  const clock = new HandClock();
  const store = await KvStore.open(new MemoryRows());
  const orderPolicy = new OrderPolicy(clock, () => seededRandom(1));
  const hub = new WatchHub(store, {
    orderPolicy,
    monotonic: clock.monotonic,
    yieldToLoop: async () => undefined,
  });
  const write = (count: number) => {
    hub.beginBatch();
    for (let i = 0; i < count; i++) {
      const txn = store.write();
      txn.put(KEY, Buffer.of(), NO_LEASE);
      const { revision, events } = txn.end();
      hub.publish(revision, events);
    }
    hub.endBatch();
  };
  const watch = (from: number) => {
    const batches: number[][] = [];
    const watcher = hub.watch(KEY, EMPTY_KEY, from, {
      deliver: (_, events) => batches.push(events.map(({ revision }) => revision)) > 0,
      compacted: () => expect.unreachable(),
      failed: () => expect.unreachable(),
    });
    return { batches, cancel: () => hub.cancel(watcher) };
  };
  return { clock, hub, write, watch };
}

it("when imitating etcd's timing, the hub delivers live revisions one by one, and history after a delay", async () => {
  const { clock, write, watch } = await setUp();
  write(1);
  const watches = [0, 4, 2, 2].map(watch);
  watches[3]?.cancel();
  write(2);
  await clock.settle();
  expect(watches.map(({ batches }) => batches)).toEqual([[[3], [4]], [[4]], [], []]);
  expect(clock.timerCount).toBe(1);
  await clock.advance(100);
  expect(watches.slice(2).map(({ batches }) => batches)).toEqual([[[2, 3, 4]], []]);
});

it("when imitating etcd's timing, the hub delivers 129 revisions of a burst at once, and the rest 100 ms later", async () => {
  const { clock, hub, write, watch } = await setUp();
  const { batches } = watch(0);
  for (const first of [2, 142]) {
    write(140);
    expect([batches.length, hub.laggingCount]).toEqual([129, 1]);
    await clock.advance(100);
    expect(batches.splice(0).flat()).toEqual(Array.from({ length: 140 }, (_, i) => first + i));
  }
  expect([hub.eventsSent, hub.laggingCount]).toEqual([280, 0]);
});
