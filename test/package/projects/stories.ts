// What people write tests about, as projects do that have installed the package:
// test/package/projects.slow.test.ts compiles this file there and runs it in their test runners.
import assert from 'node:assert/strict';
import {
  type Etcd,
  type EtcdClient,
  type EtcdOptions,
  key,
  op,
  startCluster,
} from '../../../src/index.ts';

export interface Story {
  readonly name: string;
  readonly options: EtcdOptions;
  run(fixture: { readonly etcd: Etcd; readonly client: EtcdClient }): Promise<void>;
}

export const stories: readonly Story[] = [
  {
    name: 'a service registry',
    options: { seed: { 'service/old': '10.0.0.9' } },
    async run({ client }) {
      const lease = await client.lease(10);
      await client.put('service/a', '10.0.0.1', { lease });
      assert.deepEqual(await client.getAll({ prefix: 'service/' }), {
        'service/a': '10.0.0.1',
        'service/old': '10.0.0.9',
      });
      await lease.revoke();
      assert.equal(await client.get('service/a'), null);
    },
  },
  {
    name: 'a leader election',
    options: {},
    async run({ client }) {
      const first = await client.campaign('jobs', 'worker 1');
      const next = client.campaign('jobs', 'worker 2');
      assert.equal((await client.leader('jobs'))?.value, 'worker 1');
      await first.release();
      const second = await next;
      assert.equal((await client.leader('jobs'))?.value, 'worker 2');
      assert.ok(second.revision > first.revision);
      await second.release();
    },
  },
  {
    name: 'a cache that is kept by a watch',
    options: { seed: { 'flag/a': 'on' } },
    async run({ client }) {
      const cache = new Map(Object.entries(await client.getAll({ prefix: 'flag/' })));
      const watcher = client.watch({ prefix: 'flag/' });
      await watcher.ready();
      await client.put('flag/b', 'off');
      await client.delete('flag/a');
      await client.put('flag/end', '');
      for await (const event of watcher) {
        if (event.key === 'flag/end') break;
        if (event.type === 'put') cache.set(event.key, event.value);
        else cache.delete(event.key);
      }
      assert.deepEqual([...cache], [['flag/b', 'off']]);
    },
  },
  {
    name: 'a lock',
    options: {},
    async run({ client }) {
      let inside = 0;
      const work = async (): Promise<void> => {
        const lock = await client.lock('backup');
        assert.equal(++inside, 1);
        const count = Number((await client.get('runs')) ?? 0);
        const written = await client
          .txn()
          .if(lock.isHeld(), count === 0 ? key('runs').isMissing() : key('runs').exists())
          .do(op.put('runs', String(count + 1)))
          .commit();
        assert.equal(written.succeeded, true);
        inside--;
        await lock.release();
      };
      await Promise.all([work(), work(), work()]);
      assert.equal(await client.get('runs'), '3');
    },
  },
  {
    name: 'a fail-over',
    options: {},
    async run() {
      const cluster = await startCluster(3);
      try {
        await cluster.client.put('a', '1');
        const first = await cluster.leader();
        await cluster.crash(first.name);
        const second = await cluster.leader();
        assert.notEqual(second.name, first.name);
        assert.equal(await cluster.client.get('a'), '1');
        await cluster.client.put('a', '2', { repeatable: true });
        const back = await cluster.restart(first.name);
        assert.equal(await back.client.get('a'), '2');
      } finally {
        await cluster.close();
      }
    },
  },
  {
    name: 'a lease that ends',
    options: { time: 'manual' },
    async run({ etcd, client }) {
      const lease = await client.lease(3600);
      await client.put('session', 'x', { lease });
      await etcd.advance('59m');
      assert.equal(await client.get('session'), 'x');
      await etcd.advance('2m');
      assert.equal(await client.get('session'), null);
    },
  },
];
