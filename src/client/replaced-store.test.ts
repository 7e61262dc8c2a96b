// The store behind an endpoint is replaced by one whose revision is already higher.
import { describe, expect, it, onTestFinished } from 'vitest';
import { startEtcd } from '../../test/support/kit.ts';
import { startRelay } from '../../test/support/relay.ts';
import { connect, type Etcd, RevisionRollbackError } from '../index.ts';

const ALL = { prefix: '' };

async function setUp() {
  const etcd = await startEtcd({ time: 'manual', seed: { 'n/a': 'old' } });
  const relay = await startRelay(etcd.clientUrls[0] ?? '');
  const root = connect(relay.url, { timeoutMs: 60_000 });
  const stores = [etcd];
  onTestFinished(async () => {
    await root.close();
    relay[Symbol.dispose]();
    for (const store of stores) await store.close();
  });
  return {
    etcd,
    relay,
    client: root.namespace('n/'),
    /** A copy has the same cluster id. */
    async another(kind: 'copy' | 'new'): Promise<Etcd> {
      const store = await (kind === 'copy' ? etcd.fork() : startEtcd({ initialClusterToken: 'b' }));
      stores.push(store);
      expect(store.clusterId === etcd.clusterId).toBe(kind === 'copy');
      return store;
    },
    async switchTo(store: Etcd): Promise<void> {
      for (let i = 0; i < 8; i++) await store.client.put('other', '');
      relay.redirect(store.clientUrls[0] ?? '');
    },
  };
}

describe.each(['copy', 'new'] as const)(
  'when the store behind an endpoint is replaced (replacement: %s),',
  (kind) => {
    it('a mirror reloads its keys and reports the differences as changes', async () => {
      const { client, another, switchTo } = await setUp();
      const store = await another(kind);
      await client.put('a', 'lost');
      const changes: string[] = [];
      const mirror = await client.mirror(ALL, {
        onChange: ({ type, key, value }) => changes.push(`${type} ${key} ${value}`),
      });
      await client.put('b', 'lost');
      await expect.poll(() => mirror.size).toBe(2);
      await store.client.put('n/a', 'new');
      await switchTo(store);
      await expect.poll(() => changes).toEqual(['put b lost', 'put a new', 'delete b ']);
      expect(mirror.entries()).toEqual([['a', 'new']]);
    });

    it('a watch throws RevisionRollbackError before it delivers any event of the new store', async () => {
      const { client, another, switchTo } = await setUp();
      const store = await another(kind);
      const watcher = client.watch(ALL);
      await watcher.ready();
      if (kind === 'copy') {
        await client.put('a', 'lost');
        await watcher.next();
      }
      for (const value of 'xyz') await store.client.put('n/a', value);
      await switchTo(store);
      await expect(watcher.next()).rejects.toBeInstanceOf(RevisionRollbackError);
      await expect(watcher.next()).rejects.toThrow('the store was replaced');
    });

    it("a lock holder's signal aborts, and a waiting lock() fails with LeaseEndedError", async () => {
      const { client, another, switchTo } = await setUp();
      const store = await another(kind);
      // Renewals are off, because they would detect the replacement too.
      const holder = await client.lock('job', { ttl: 6000 });
      const waiter = client.lock('job', { ttl: 6000 }).catch((error: unknown) => error);
      await expect.poll(() => client.count({ prefix: 'job/' })).toBe(2);
      await switchTo(store);
      expect(await waiter).toMatchObject({ name: 'LeaseEndedError' });
      await expect.poll(() => holder.signal.aborted).toBe(true);
    });

    it('an election observer reports the leader in the new store', async () => {
      const { etcd, client, another, switchTo } = await setUp();
      const store = await another(kind);
      await etcd.client.campaign('n/e', 'lost', { ttl: 6000 });
      await store.client.campaign('n/e', 'new', { ttl: 6000 });
      const leaders = client.observe('e');
      expect((await leaders.next()).value?.value).toBe('lost');
      const next = leaders.next();
      await client.get('a');
      await switchTo(store);
      expect((await next).value?.value).toBe('new');
    });
  },
);

it("a watch throws CompactedError if its store is replaced by one compacted past the watch's revision", async () => {
  const { client, another, switchTo } = await setUp();
  const store = await another('new');
  const watcher = client.watch(ALL);
  await watcher.ready();
  for (const value of 'abcd') await store.client.put('n/a', value);
  await store.client.compact(5);
  await switchTo(store);
  await expect(watcher.next()).rejects.toMatchObject({ name: 'CompactedError' });
});

it('a client that reconnects to the same store after an outage misses no event and keeps its lock', async () => {
  const { etcd, relay, client } = await setUp();
  const values: string[] = [];
  await client.mirror('a', { onChange: ({ value }) => values.push(value) });
  const lock = await client.lock('job', { ttl: 6000 });
  const watcher = client.watch('a');
  await watcher.ready();
  await client.put('a', '1');
  await watcher.next();
  relay.redirect(null);
  for (const value of '23') await etcd.client.put('n/a', value);
  relay.redirect(etcd.clientUrls[0] ?? '');
  for (const value of '23') expect((await watcher.next()).value?.value).toBe(value);
  await expect.poll(() => values).toEqual([...'123']);
  expect((await client.txn().if(lock.isHeld()).commit()).succeeded).toBe(true);
  expect(lock.signal.aborted).toBe(false);
});
