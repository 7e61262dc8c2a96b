/** A watcher that reads gets every event, and one that does not read costs the others little. */

import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { ConnectionAccount, ResponseMemory } from '../../src/base/flow/response-memory.ts';
import { limits } from '../../src/base/limits.ts';
import { connect, type Etcd } from '../../src/index.ts';
import { startEtcd } from '../support/kit.ts';
import { eventually } from '../support/until.ts';
import { type SeenWatch, watchOverGrpc, watchOverJson } from '../support/watch-streams.ts';

const KIB = 1024;
const KEYS = { from: 'k/', to: 'k0', prevKv: true };

// The deletion of 4000 keys is about 200 KiB of protobuf, and 700 KiB of JSON.
Object.assign(limits, {
  txnEventsMax: 1000,
  stepBytesMax: 16 * KIB,
  streamBufferedBytesMax: 16 * KIB,
  jsonAtOnceBytesMax: 64 * KIB,
  responseClasses: [
    [32 * KIB, 256 * KIB],
    [512 * KIB, 1024 * KIB],
    [Number.POSITIVE_INFINITY, 512 * KIB],
  ],
});

async function filled(count: number, options: Parameters<typeof startEtcd>[0] = {}) {
  const seed = Object.fromEntries(Array.from({ length: count }, (_, i) => [`k/${i}`, 'value']));
  const etcd = await startEtcd({ seed, callLogSize: 0, ...options });
  onTestFinished(() => etcd.close());
  onTestFinished(() => void vi.restoreAllMocks());
  return { etcd, url: etcd.clientUrls[0] ?? '' };
}

/** Deletes all keys, writes three times, and compacts to the current revision. */
async function deleteAndCompact({ client }: Etcd, physical = false): Promise<void> {
  let { revision } = await client.delete({ prefix: 'k/' });
  for (const value of '123') ({ revision } = await client.put('k/later', value));
  await client.rpc.compact({ revision, physical });
}

async function expectEvents(watch: SeenWatch, count: number): Promise<void> {
  await eventually(() => watch.events.length >= count || watch.ended !== null);
  expect([watch.events.length, watch.ended]).toEqual([count, null]);
}

describe('a member', () => {
  it('lets JSON watchers wait for the memory that their lines will take', async () => {
    const { etcd, url } = await filled(4000);
    const ids = [1, 2, 3, 4, 5, 6, 7, 8];
    const watches = await Promise.all(
      ids.map((watchId) => watchOverJson(url, { ...KEYS, watchId })),
    );
    const ticks = vi.spyOn(ResponseMemory.prototype, 'tick').mock;
    await eventually(() => ticks.contexts.length > 0);
    const memory = ticks.contexts[0] as ResponseMemory;
    let mostBytes = 0;
    await deleteAndCompact(etcd);
    await eventually(() => {
      mostBytes = Math.max(mostBytes, memory.bytes);
      return watches.every(({ events, ended }) => events.length > 4000 || ended !== null);
    });
    for (const watch of watches) await expectEvents(watch, 4003);
    // The budget admits one line, which counts twice at the moment when its conversion ends.
    expect(mostBytes).toBeGreaterThan(700 * KIB);
    expect(mostBytes).toBeLessThan(3 * 700 * KIB);
    await eventually(() => memory.bytes === 0);
  });

  it('keeps an observer that waits for memory across a compaction', async () => {
    const { etcd, url } = await filled(1);
    const ticks = vi.spyOn(ResponseMemory.prototype, 'tick').mock;
    await eventually(() => ticks.contexts.length > 0);
    const memory = ticks.contexts[0] as ResponseMemory;
    await using client = connect(url);
    const leaders = client.rpc.observe([{ name: 'k' }]);
    await leaders.next();
    const other = new ConnectionAccount(memory, { peer: '', destroy: () => undefined });
    const sizeClass = memory.classOf(100 * KIB, 'read');
    sizeClass.charge(other, sizeClass.bytesMax);
    await etcd.client.put('k/0', 'v'.repeat(100 * KIB));
    await eventually(() => memory.waiting === 1);
    await etcd.client.put('k/0', 'second');
    const { revision } = await etcd.client.put('k/0', 'third');
    await etcd.client.rpc.compact({ revision });
    sizeClass.charge(other, -sizeClass.bytesMax);
    for (const at of [revision - 2, revision - 1, revision])
      expect((await leaders.next()).value?.header?.revision).toBe(at);
    await eventually(() => memory.bytes === 0);
  });

  it.each(['real', 'manual'] as const)(
    'finishes a compaction in %s time although a client does not read',
    async (time) => {
      const { etcd, url } = await filled(4000, { time });
      const [prompt, paused] = [await watchOverGrpc(url, KEYS), await watchOverGrpc(url, KEYS)];
      paused.pause();
      await etcd.client.put('k/0', 'the last event that the paused client reads');
      await deleteAndCompact(etcd, true);
      await expectEvents(prompt, 4004);
      paused.resume();
      await eventually(() => paused.ended !== null);
      expect([paused.events.length, paused.ended]).toEqual([4001, 'compacted']);
    },
  );
});
