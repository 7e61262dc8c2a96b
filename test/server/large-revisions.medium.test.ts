/** A large revision reaches a watcher whole and in order, while other work takes its turns. */

import { request } from 'node:http';
import { createInterface } from 'node:readline';
import { expect, it, onTestFinished, vi } from 'vitest';
import { AuthStore } from '../../src/auth/auth-store.ts';
import { must } from '../../src/base/assert.ts';
import { limits } from '../../src/base/limits.ts';
import { eventParts } from '../../src/client/watch/events.ts';
import { keyOf } from '../../src/codec/key-value.ts';
import { Reader, Writer } from '../../src/codec/wire.ts';
import { connect, type Etcd, op } from '../../src/index.ts';
import { KvStore } from '../../src/mvcc/store.ts';
import { startEtcd } from '../support/kit.ts';
import { mustPost } from '../support/post.ts';
import { startProxy } from '../support/proxies.ts';

// A turn ends after one step, however fast the machine is.
Object.assign(limits, { turnMsMax: 0, watchTurnMs: 0, longWorkMsPerTurn: 0 });

const MANY = { count: 21_000, bytes: 400 };
const LARGE = { count: 400, bytes: 100_000 };

async function filled({ count, bytes }: typeof MANY) {
  const keys = Array.from({ length: count }, (_, i) => `k/${String(i).padStart(5, '0')}`);
  const seed = Object.fromEntries(keys.map((key) => [key, key.padEnd(bytes, '.')]));
  const etcd = await startEtcd({ seed, callLogSize: 0 });
  onTestFinished(() => etcd.close());
  onTestFinished(() => void vi.restoreAllMocks());
  return { etcd, keys, seed };
}

/** Returns a function that gives the most calls of a spy within one turn of the event loop. */
function perTurn({ calls }: { calls: readonly unknown[] }): () => number {
  let most = 0;
  let before = 0;
  const look = (): void => {
    most = Math.max(most, calls.length - before);
    before = calls.length;
    next = setImmediate(look);
  };
  let next = setImmediate(look);
  onTestFinished(() => clearImmediate(next));
  return () => most;
}

/** Watches `k/` with `prev_kv` over the JSON gateway. The result reads the next response. */
async function watch({ clientUrls }: Etcd, fragment: boolean) {
  const create_request = { key: btoa('k/'), range_end: btoa('k0'), prev_kv: true, fragment };
  const input = await new Promise<NodeJS.ReadableStream>((resolve) => {
    const call = request(`${clientUrls[0]}/v3/watch`, { method: 'POST' }, resolve);
    call.end(JSON.stringify({ create_request }));
  });
  const lines = createInterface({ input })[Symbol.asyncIterator]();
  const next = async () => JSON.parse((await lines.next()).value as string).result;
  expect(await next()).toMatchObject({ created: true });
  return next;
}

type JsonEvent = { kv: { key: string }; prev_kv?: { value: string } };

it.each([
  ['many keys', MANY, false],
  ['many keys, in fragments,', MANY, true],
  ['large values', LARGE, false],
  ['large values, in fragments,', LARGE, true],
])('the deletion of %s is read and converted over many turns', async (_, size, fragment) => {
  const { etcd, keys, seed } = await filled(size);
  const next = await watch(etcd, fragment);
  const reads = perTurn(vi.spyOn(KvStore.prototype, 'pair').mock);
  const conversions = perTurn(vi.spyOn(Reader.prototype, 'base64').mock);
  await etcd.client.delete({ prefix: 'k/' });
  const responses = [await next()];
  while (responses.at(-1).fragment) responses.push(await next());
  await etcd.client.put('k/later', '');
  expect((await next()).events).toMatchObject([{ kv: { key: btoa('k/later') } }]);

  const events: JsonEvent[] = responses.flatMap((response) => response.events);
  expect(responses.length > 1).toBe(fragment);
  expect(events.map(({ kv }) => atob(kv.key))).toEqual(keys);
  expect(events.every(({ kv, prev_kv }) => atob(prev_kv?.value ?? '') === seed[atob(kv.key)])).toBe(
    true,
  );
  expect(reads()).toBeGreaterThan(0);
  expect(reads()).toBeLessThan(size.count / 2);
  // Each event has two keys and a value in base64.
  expect(conversions()).toBeLessThan(1.5 * size.count);
});

it('a compaction during the encoding takes no previous value away', async () => {
  const { etcd } = await filled(MANY);
  const next = await watch(etcd, false);
  const { pair } = KvStore.prototype;
  let compacting: Promise<unknown> | undefined;
  let readsAfter = 0;
  vi.spyOn(KvStore.prototype, 'pair').mockImplementation(function (this: KvStore, ...args) {
    compacting ??= etcd.client.rpc.compact({ revision: this.revision, physical: true });
    if (this.compactRevision > 0) readsAfter++;
    return pair.apply(this, args);
  });
  await etcd.client.delete({ prefix: 'k/' });
  const events: JsonEvent[] = (await next()).events;
  expect(events.filter(({ prev_kv }) => prev_kv).length).toBe(MANY.count);
  expect(readsAfter).toBeGreaterThan(0);
  await must(compacting, 'the encoding has begun');
});

it('a watch that is cancelled during the encoding does not keep a compaction waiting', async () => {
  const { etcd } = await filled(MANY);
  const abort = new AbortController();
  await etcd.client.watch({ prefix: 'k/' }, { previous: true, signal: abort.signal }).ready();
  const reads = vi.spyOn(KvStore.prototype, 'pair').mockImplementationOnce(() => {
    abort.abort();
    return null;
  }).mock;
  const { revision } = await etcd.client.delete({ prefix: 'k/' });
  await expect.poll(() => abort.signal.aborted).toBe(true);
  await etcd.client.rpc.compact({ revision, physical: true });
  expect(reads.calls.length).toBeLessThan(MANY.count);
});

it.each(['', 'k/'])(
  'a proxy with the namespace "%s" encodes a large revision for all watchers together, over many turns',
  async (namespace) => {
    const { etcd, keys } = await filled(MANY);
    const flags = [`--endpoints=${etcd.clientUrls[0]}`, `--namespace=${namespace}`];
    await using proxy = await startProxy('grpc-proxy', ...flags);
    await using client = connect(proxy.url);
    const value = { key: '\0', rangeEnd: '\0', prevKv: true };
    const streams = [1, 2, 3].map(() =>
      client.rpc.watch([{ requestUnion: { case: 'createRequest', value } }]),
    );
    for (const stream of streams)
      expect((await stream.next()).value).toMatchObject({ created: true });
    // The member writes events field by field, so only the proxy writes lists of them.
    const { encoded } = Writer.prototype;
    const calls: unknown[] = [];
    vi.spyOn(Writer.prototype, 'encoded').mockImplementation(function (this: Writer, tag, items) {
      calls.push(...items);
      encoded.call(this, tag, items);
    });
    const most = perTurn({ calls });
    await etcd.client.delete({ prefix: 'k/' });
    await expect.poll(() => calls.length, { interval: 1 }).toBeGreaterThan(0);
    await etcd.client.put('k/later', '');

    for (const stream of streams) {
      const next = async () =>
        (await stream.next()).value?.events.map(
          (event) => namespace + keyOf(eventParts(event).pair),
        );
      expect(await next()).toEqual(keys);
      expect(await next()).toEqual(['k/later']);
    }
    expect(most()).toBeLessThan(MANY.count / 2);
    // Watchers whose buffers were full resume one revision early, which encodes it again.
    expect(calls.length).toBeLessThan(streams.length * MANY.count);
  },
);

/** Attaches `keys` to a lease, in transactions of 100 puts. */
async function attach({ client }: Etcd, lease: bigint, keys: readonly string[]): Promise<void> {
  for (let first = 0; first < keys.length; first += 100)
    await client.rpc.txn(putsOf(keys.slice(first, first + 100), lease));
}

function putsOf(keys: readonly string[], lease: bigint) {
  return { success: keys.map((key) => op.put(key, '', { lease }).request) };
}

it("a user's permission on a lease's keys is checked once for a request, over many turns", async () => {
  const count = 5000;
  await using etcd = await startEtcd({ bcryptCost: 4, callLogSize: 0 });
  const { rpc } = etcd.client;
  const { id } = await rpc.leaseGrant({ ttl: 1000 });
  const keys = Array.from({ length: count }, (_, i) => `k/${i}`);
  await attach(etcd, id, keys);
  const puts = putsOf(keys.slice(0, 100), id);
  for (const name of ['root', 'app']) {
    await rpc.roleAdd({ name });
    await rpc.userAdd({ name, password: 'secret' });
    await rpc.userGrantRole({ user: name, role: name });
  }
  await rpc.roleGrantPermission({ name: 'app', perm: { permType: 2, key: 'k/', rangeEnd: 'k0' } });
  await rpc.authEnable();
  await using app = connect(etcd.clientUrls, { username: 'app', password: 'secret' });
  await using root = connect(etcd.clientUrls, { username: 'root', password: 'secret' });
  onTestFinished(() => void vi.restoreAllMocks());
  const checks = vi.spyOn(AuthStore.prototype, 'check').mock;
  const most = perTurn(checks);

  await app.rpc.txn(puts);
  expect(checks.calls.length).toBe(count + 100);
  expect((await app.rpc.leaseTimeToLive({ id, keys: true })).keys).toHaveLength(count);
  await root.put('private', '', { lease: id });
  await expect(app.rpc.txn(puts)).rejects.toThrow('permission denied');
  await expect(app.rpc.leaseTimeToLive({ id, keys: true })).rejects.toThrow('permission denied');
  await expect(app.rpc.leaseRevoke({ id })).rejects.toThrow('permission denied');
  expect(most()).toBeLessThan(count / 2);
});

it("a lease's keys are encoded over many turns, for gRPC and the gateway", async () => {
  await using etcd = await startEtcd({ callLogSize: 0 });
  const { id } = await etcd.client.rpc.leaseGrant({ ttl: 1000 });
  const keys = Array.from({ length: 4000 }, (_, i) => `${i}`.padEnd(i % 100 ? 500 : 5000, '.'));
  await attach(etcd, id, keys);
  await using client = connect(etcd.clientUrls);
  onTestFinished(() => void vi.restoreAllMocks());
  const most = perTurn(vi.spyOn(Writer.prototype, 'uint32').mock);
  expect((await client.rpc.leaseTimeToLive({ id, keys: true })).keys).toEqual(keys);
  const json = await mustPost(etcd, 'lease/timetolive', { ID: `${id}`, keys: true });
  expect(json.keys.map(atob)).toEqual(keys);
  // Each key has a tag and a length.
  expect(most()).toBeLessThan(keys.length);
});
