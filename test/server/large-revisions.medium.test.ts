/** A large revision reaches a watcher whole and in order, while other work takes its turns. */

import { request } from 'node:http';
import { createInterface } from 'node:readline';
import { expect, it, onTestFinished, vi } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { limits } from '../../src/base/limits.ts';
import { Reader } from '../../src/codec/wire.ts';
import { type Etcd, startEtcd } from '../../src/index.ts';
import { KvStore } from '../../src/mvcc/store.ts';

// A turn ends after one step, however fast the machine is.
Object.assign(limits, { watchTurnMs: 0, longWorkMsPerTurn: 0 });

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
  const next = async () => JSON.parse((await lines.next()).value).result;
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
