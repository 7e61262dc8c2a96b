import { runInNewContext } from 'node:vm';
import { expect, it, onTestFinished, vi } from 'vitest';
import { startEtcd } from '../../test/support/kit.ts';
import { startRelay } from '../../test/support/relay.ts';
import type { Key } from '../base/types.ts';
import {
  type ConnectOptions,
  connect,
  type EtcdClient,
  type EtcdOptions,
  key,
  RevisionRollbackError,
} from '../index.ts';
import { seededRandom } from '../platform/random.ts';
import { keyOf, keyTextOf } from './kv/pairs.ts';

const ROOT = { username: 'root', password: 'secret' };
const ALL = { prefix: '' };

/** A member with a direct client, and a client that reaches it through a relay. */
async function setUp(options: EtcdOptions = {}, login: ConnectOptions = {}) {
  const etcd = await startEtcd({ bcryptCost: 4, ...options });
  const [url = ''] = etcd.clientUrls;
  const relay = await startRelay(url);
  const [direct, client] = [connect(url, login), connect(relay.url, login)];
  onTestFinished(async () => {
    await Promise.all([direct.close(), client.close()]);
    relay[Symbol.dispose]();
    await etcd.close();
  });
  if (login === ROOT) {
    await direct.auth.addUser('root', 'secret');
    await direct.auth.grantRole('root', 'root');
    await direct.auth.enable();
  }
  return { url, relay, direct, client };
}

it('the client fails over reads, watches and lease renewals from a frozen endpoint', async () => {
  const { url, relay, direct, client } = await setUp();
  const watcher = client.watch('a');
  await watcher.ready();
  const lease = await client.lease(60);
  client.setEndpoints([relay.url, url]);
  relay.freeze();
  await direct.put('a', '1');
  const [value, event] = await Promise.all([client.get('a'), watcher.next(), lease.renew()]);
  expect([value, event.value?.value, client.endpoints[0]]).toEqual(['1', '1', url]);
  await using fresh = connect([relay.url, url]);
  await fresh.put('a', '2');
});

it('the client does not fail over from a healthy endpoint during a slow call', async () => {
  const { url, relay, direct, client } = await setUp();
  const lock = await direct.lock('job');
  await client.get('a');
  client.setEndpoints([relay.url, url]);
  const { id } = await client.lease(60);
  const waiting = client.rpc.lock({ name: 'job', lease: id });
  await expect(direct.lock('job', { timeoutMs: 700 })).rejects.toThrow('deadline');
  await lock.release();
  expect((await waiting).key).toContain('job/');
});

const timeoutMs = 50;
it.each<[string, (client: EtcdClient) => Promise<unknown>]>([
  ['a login', (client) => client.get('a', { timeoutMs })],
  ['a watch', (client) => client.watch('a', { timeoutMs }).ready()],
  ['a snapshot', (client) => client.maintenance.snapshot({ timeoutMs }).next()],
  ['an observer', (client) => client.observe('a', { timeoutMs }).next()],
  ['a lock', (client) => client.lock('a', { timeoutMs })],
  ['a mirror', (client) => client.mirror('a', { timeoutMs })],
])(
  "%s fails with DEADLINE_EXCEEDED at the call's timeout if the server is frozen",
  async (_, call) => {
    const { relay, client } = await setUp({}, { ...ROOT, timeoutMs: 3_600_000 });
    relay.freeze();
    await expect(call(client)).rejects.toMatchObject({ code: 'DEADLINE_EXCEEDED' });
  },
);

it('the client logs in again for watch and snapshot streams after its token is revoked', async () => {
  const { url, relay, direct, client } = await setUp({}, ROOT);
  const revokeTokens = () => direct.auth.changePassword('root', 'secret');
  const watchers = [];
  // More generations of tokens than the client keeps streams for.
  for (let i = 0; i < 10; i++) {
    watchers.push(client.watch('a'));
    await watchers[i]?.ready();
    await revokeTokens();
  }
  relay.redirect(url);
  await direct.put('a', '1');
  for (const watcher of watchers) expect((await watcher.next()).value?.value).toBe('1');
  await revokeTokens();
  expect((await client.maintenance.snapshot().next()).done).toBe(false);
  await revokeTokens();
  const raw = client.rpc.watch([{ requestUnion: { case: 'createRequest', value: { key: 'a' } } }]);
  expect((await raw.next()).value).toMatchObject({ created: true, canceled: false });
});

it('watches share one stream, and a watch that is not read does not block the others', async () => {
  const { client } = await setUp({ maxConcurrentStreams: 4 });
  const unread = client.watch('big');
  const watchers = Array.from({ length: 20 }, (_, i) => client.watch(`k${i}`));
  await Promise.all(watchers.map((watcher) => watcher.ready()));
  for (let i = 0; i < 7; i++) await client.put('big', Buffer.alloc(1 << 20));
  await watchers[0]?.close();
  await client.put('k19', 'x');
  expect((await watchers[19]?.next())?.value?.key).toBe('k19');
  for (let i = 1; i <= 7; i++) expect((await unread.next()).value?.version).toBe(i);
});

it('after a compaction during an outage, a mirror catches up and only a deleted lock is reported lost', async () => {
  const { url, relay, direct, client } = await setUp({ seed: { a: '1', b: '1', c: '1' } });
  const [kept, lost] = [await client.lock('kept'), await client.lock('lost')];
  const changes: string[] = [];
  const mirror = await client.mirror(
    { from: 'a', to: 'd' },
    { onChange: (event) => changes.push(`${event.type} ${event.key}`) },
  );
  relay.redirect(null);
  await direct.delete(lost.key);
  await direct.delete('a');
  await direct.compact((await direct.put('b', '2')).revision);
  relay.redirect(url);
  await expect.poll(() => changes).toEqual(['put b', 'delete a']);
  await expect.poll(() => lost.signal.aborted).toBe(true);
  await direct.put('c', '3');
  await expect.poll(() => Object.fromEntries(mirror.entries())).toEqual({ b: '2', c: '3' });
  expect(kept.signal.aborted).toBe(false);
});

it("a watch fails and a mirror reloads when the store's revision goes backwards", async () => {
  const { relay, client } = await setUp();
  const restored = await setUp({ seed: { old: '1' } });
  for (const name of 'abc') await client.put(name, '');
  const mirror = await client.mirror(ALL);
  const watcher = client.watch('a');
  await watcher.ready();
  relay.redirect(restored.url);
  await expect(watcher.next()).rejects.toBeInstanceOf(RevisionRollbackError);
  await expect.poll(() => mirror.entries()).toEqual([['old', '1']]);
});

it('the client syncs its endpoints from the member list', async () => {
  const { url, relay } = await setUp();
  await using client = connect(relay.url, { syncIntervalMs: 20 });
  const watcher = client.watch('a');
  await watcher.ready();
  await expect.poll(() => client.endpoints).toEqual([url]);
  relay.freeze();
  await client.put('a', '1');
  expect((await watcher.next()).value?.value).toBe('1');
});

it('the client does not overflow timers with a long TTL or timeout', async () => {
  const { client } = await setUp();
  using warn = vi.spyOn(process, 'emitWarning');
  const lease = await client.lease(9_000_000_000);
  await client.put('a', '1', { lease, timeoutMs: 2 ** 40 });
  expect(lease.signal.aborted).toBe(false);
  expect(warn).not.toHaveBeenCalled();
});

it('the client is unaffected by fake timers and a fake Date', async () => {
  const { url, relay, client } = await setUp();
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const lock = await client.lock('job');
  expect(vi.getTimerCount()).toBe(0);
  const put = client.put('a', '1');
  vi.advanceTimersByTime(3_600_000);
  await put;
  relay.redirect(url);
  expect([await client.get('a'), lock.signal.aborted]).toEqual(['1', false]);
});

it('the client accepts byte arrays and abort signals from another JavaScript realm', async () => {
  const { client } = await setUp();
  const bytes: Uint8Array = runInNewContext('Uint8Array.of(97)');
  const foreign = Object.assign(new EventTarget(), { aborted: false });
  const signal = foreign as unknown as AbortSignal;
  await client.put(bytes, bytes, { signal });
  expect(await client.history(bytes, { signal })).toMatchObject([{ key: 'a', value: 'a' }]);
  const next = client.watch(bytes, { signal }).next();
  foreign.aborted = true;
  foreign.dispatchEvent(new Event('abort'));
  await expect(next).rejects.toMatchObject({ name: 'AbortError' });
});

it('the client converts any key to text and back', () => {
  const random = seededRandom(1);
  const parts = [...'a\0\x80\xb2\xbf\xc2\xe0\xed\xf0\xf4\xff', keyOf('é'), keyOf('💀')];
  for (let i = 0; i < 2000; i++) {
    const name = Array.from({ length: 6 }, () => parts[random.below(parts.length)]).join('');
    expect(keyOf(keyTextOf(name as Key))).toBe(name);
  }
  const edges = '\x7f\x80\u07ff\u0800\ud7ff\ue000\uffff\u{10000}\u{10080}\u{10ffff}';
  const invalid = [
    'c1bf',
    'e09fbf',
    'eda080',
    'edb280',
    'f08fbfbf',
    'f4908080',
    'f58080',
    'f09f92',
  ];
  for (const hex of invalid) {
    const bytes = Buffer.from(hex, 'hex');
    const key = keyOf(Buffer.concat([Buffer.from(edges), bytes]));
    const text = edges + String.fromCharCode(...Array.from(bytes, (byte) => 0xdc00 + byte));
    expect(keyTextOf(key), hex).toBe(text);
    expect(keyOf(text), hex).toBe(key);
  }
  expect(keyTextOf(keyOf('\ufeffé€💀'))).toBe('\ufeffé€💀');
});

it.each<[string, (client: EtcdClient) => unknown]>([
  ['rpc.put.value must be text or bytes', ({ rpc }) => rpc.put({ value: 5 as never })],
  ['one character per byte', ({ rpc }) => rpc.put({ key: 'ключ' })],
  ["not 'range_end'", ({ rpc }) => rpc.range({ range_end: 'a' } as never)],
  ['no option limit', (client) => client.delete(ALL, { limit: 1 } as never)],
  ['limit must be', (client) => client.keys(ALL, { limit: 1.5 })],
  ['timeoutMs must be', (client) => client.get('a', { timeoutMs: '5s' as never })],
  ['a comparison must be', () => key('a').version('>=' as never, 1)],
  ['permission type must be', ({ auth }) => auth.grantPermission('r', 'rw' as never, 'a')],
  ['cannot be stored as JSON', (client) => client.putJson('a', undefined)],
])('the client rejects an invalid argument with "%s"', async (message, call) => {
  await using client = connect('http://127.0.0.1:1');
  await expect(async () => call(client)).rejects.toThrow(message);
});

it('the client accepts negative limits, revisions and versions', async () => {
  await using etcd = await startEtcd({ seed: { a: '1' } });
  const { client } = etcd;
  expect(await client.keys(ALL, { limit: -1, revision: -1 })).toEqual(['a']);
  expect((await client.txn().if(key('b').version('>', -1)).commit()).succeeded).toBe(true);
});

it('the client takes undefined for an unused option, and refuses a revision as text or null', async () => {
  await using etcd = await startEtcd({ seed: { a: '1' } });
  const { client } = etcd;
  for (const revision of ['2', null] as never[])
    await expect(client.get('a', { revision })).rejects.toThrow('revision must be an integer');
  const target = { ...ALL, limit: undefined };
  expect(await client.keys(target, { pageSize: -1 })).toEqual(['a']);
  expect((await client.delete('a', { limit: undefined } as never)).deleted).toBe(1);
});
