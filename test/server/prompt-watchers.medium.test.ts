/** A watcher that reads gets every event, and one that does not read costs the others little. */

import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { ResponseMemory } from '../../src/base/flow/response-memory.ts';
import { limits } from '../../src/base/limits.ts';
import { type Etcd, startEtcd } from '../../src/index.ts';
import { WatchHub } from '../../src/mvcc/watch-hub.ts';
import { startProxy } from '../support/proxies.ts';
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
  const etcd = await startEtcd({ seed, callLogSize: 0, bcryptCost: 4, ...options });
  onTestFinished(() => etcd.close());
  onTestFinished(() => void vi.restoreAllMocks());
  return { etcd, url: etcd.clientUrls[0] ?? '' };
}

async function proxyOf(url: string): Promise<string> {
  const proxy = await startProxy('grpc-proxy', `--endpoints=${url}`);
  onTestFinished(async () => proxy[Symbol.asyncDispose]());
  return proxy.url;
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

  it.each(['real', 'manual'] as const)(
    'finishes a compaction in %s time although a client does not read',
    async (time) => {
      const { etcd, url } = await filled(4000, { time });
      const [prompt, paused] = [await watchOverGrpc(url, KEYS), await watchOverGrpc(url, KEYS)];
      paused.pause();
      await etcd.client.put('k/0', 'the last event that the paused client reads');
      const stalls = vi.spyOn(WatchHub.prototype, 'stalled');
      await deleteAndCompact(etcd, true);
      expect(stalls).toHaveBeenCalledTimes(1);
      await expectEvents(prompt, 4004);
      paused.resume();
      await eventually(() => paused.ended !== null);
      expect([paused.events.length, paused.ended]).toEqual([4001, 'compacted']);
    },
  );
});

describe('grpc-proxy', () => {
  /** Starts two watches with one token, and lets it expire. */
  async function withExpiredToken() {
    const { etcd, url } = await filled(2000, { time: 'manual', auth: true, authTokenTtl: 5 });
    const { token } = await etcd.client.rpc.authenticate({ name: 'root', password: 'root' });
    const proxy = await proxyOf(url);
    const created = vi.spyOn(WatchHub.prototype, 'watch').mock;
    const first = await watchOverGrpc(proxy, { ...KEYS, token });
    const second = await watchOverGrpc(proxy, { ...KEYS, token });
    await etcd.client.put('k/0', 'both watches have reached the member');
    for (const watch of [first, second]) await expectEvents(watch, 1);
    await etcd.advance('10s');
    expect((await watchOverGrpc(proxy, { ...KEYS, token })).ended).toBe('cancelled');
    return { etcd, first, second, created };
  }

  it('keeps a watch with an expired token across a large revision and a compaction', async () => {
    const { etcd, first } = await withExpiredToken();
    await deleteAndCompact(etcd);
    await expectEvents(first, 2004);
  });

  it('leaves the backlog of a paused client with a token at the member, and delays no other client', async () => {
    const { etcd, first, second, created } = await withExpiredToken();
    first.pause();
    // These exceed the flow-control window between the member and the proxy.
    for (let i = 0; i < 100; i++) await etcd.client.put('k/0', 'v'.repeat(30 * KIB));
    await expectEvents(second, 101);
    expect(created.results.map(({ value }) => value.state).sort()).toEqual(['blocked', 'live']);
    first.resume();
    await expectEvents(first, 101);
  });

  it('detaches a paused client with a token if too many streams are paused', async () => {
    const { proxyPausedStreamsMax } = limits;
    Object.assign(limits, { proxyPausedStreamsMax: 1 });
    onTestFinished(() => void Object.assign(limits, { proxyPausedStreamsMax }));
    const { etcd, first, second, created } = await withExpiredToken();
    for (const watch of [first, second]) watch.pause();
    for (let i = 0; i < 10; i++) await etcd.client.put('k/0', 'v'.repeat(10 * KIB));
    await eventually(() => created.results.some(({ value }) => value.state === 'ended'));
    for (const watch of [first, second]) watch.resume();
    await eventually(() =>
      [first, second].every(({ events, ended }) => ended || events.length > 10),
    );
    const ends = [first, second].flatMap(({ ended }) => ended ?? []);
    expect(ends).toEqual([expect.stringContaining('gRPC status 14')]);
  });

  it('does not detach a client without a token because of one large response', async () => {
    const { etcd, url } = await filled(2000);
    const proxy = await proxyOf(url);
    const [prompt, late] = [await watchOverGrpc(proxy, KEYS), await watchOverGrpc(proxy, KEYS)];
    late.pause();
    await etcd.client.put('k/0', 'the watch has reached the member');
    await expectEvents(late, 1);
    await deleteAndCompact(etcd);
    await expectEvents(prompt, 2004);
    late.resume();
    await expectEvents(late, 2004);
  });
});
