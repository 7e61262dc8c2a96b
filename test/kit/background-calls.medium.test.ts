/** What the client does by itself uses up no fault of a test, and leaves no stream behind. */

import { describe, expect, it } from 'vitest';
import type { Etcd, EtcdClient } from '../../src/index.ts';
import { startEtcd } from '../support/probed-kit.ts';

const LONG = { ttl: 600 };

async function gauge(etcd: Etcd, name: string): Promise<number> {
  const text = await (await fetch(`${etcd.clientUrls[0]}/metrics`)).text();
  return Number(new RegExp(`^etcd_debugging_mvcc_${name} (\\d+)`, 'm').exec(text)?.[1]);
}

describe.each([false, true])('fail({ isCarriedOut: %s })', (isCarriedOut) => {
  it.each<[string, (client: EtcdClient) => Promise<unknown>]>([
    ['a lock', (client) => client.lock('job', LONG)],
    ['an election', (client) => client.campaign('e', 'a', LONG)],
    ['a mirror', (client) => client.mirror('a')],
    [
      'closing one of two watches',
      async (client) => {
        const [first, second] = [client.watch('a'), client.watch('b')];
        await Promise.all([first.ready(), second.ready()]);
        await first.close();
      },
    ],
  ])(
    'ignores the background calls from %s and from lease renewals, and fails the next put',
    async (_, prepare) => {
      await using etcd = await startEtcd({ time: 'manual', clientTime: 'manual' });
      const lease = await etcd.client.lease(60);
      await prepare(etcd.client);
      const fault = etcd.fail({ isCarriedOut });
      await etcd.advance('70s');
      expect([await gauge(etcd, 'watcher_total'), fault.hits]).toEqual([1, 0]);
      await expect(etcd.client.put('k', 'v')).rejects.toMatchObject({ code: 'UNAVAILABLE' });
      expect(lease.signal.aborted).toBe(false);
    },
  );
});

it('a login triggers an injected fault only if the fault names the method authenticate', async () => {
  await using etcd = await startEtcd({ auth: true, bcryptCost: 4 });
  const [any, login] = [etcd.fail(), etcd.fail({ method: 'authenticate' })];
  await expect(etcd.client.put('k', 'v')).rejects.toMatchObject({ method: 'KV/Put' });
  expect([any.hits, login.hits]).toEqual([1, 1]);
});

it('the background reads of a lock and a mirror after a broken watch do not trigger get or txn faults', async () => {
  await using etcd = await startEtcd();
  const { client } = etcd;
  const [lock, mirror] = [await client.lock('job', LONG), await client.mirror('a')];
  await expect.poll(() => gauge(etcd, 'watcher_total')).toBe(2);
  const faults = [etcd.fail({ method: 'get' }), etcd.fail({ method: 'txn' })];
  etcd.fail({ method: 'watch' });
  await client.put('a', '1');
  await client.delete(lock.key);
  await expect.poll(() => [mirror.get('a'), lock.signal.aborted]).toEqual(['1', true]);
  expect(faults.map(({ hits }) => hits)).toEqual([0, 0]);
});

it('a leaseKeepAlive fault that is injected after one renewal fails the next renewal', async () => {
  await using etcd = await startEtcd();
  const lease = await etcd.client.lease(600, { keepAlive: false });
  await lease.renew();
  etcd.fail({ method: 'leaseKeepAlive', code: 'DATA_LOSS' });
  await expect(lease.renew()).rejects.toMatchObject({ code: 'DATA_LOSS' });
});

it.each([Number.POSITIVE_INFINITY, 1000])(
  'fail({ times: %d }) fails background lease renewals, so the client loses its lease',
  async (times) => {
    await using etcd = await startEtcd({ time: 'manual', clientTime: 'manual' });
    const lease = await etcd.client.lease(3);
    etcd.fail({ times });
    await etcd.advance('5s');
    expect(lease.signal.aborted).toBe(true);
  },
);

it.each<[string, (client: EtcdClient) => Promise<unknown>]>([
  ['locks', async (client) => (await client.lock('job')).release()],
  ['leaderships', async (client) => (await client.campaign('e', 'a')).release()],
  ['mirrors', async (client) => (await client.mirror('a')).close()],
  ['watches', (client) => client.watch('a').close()],
])('%s that are closed at once leave no watch stream open', async (_, round) => {
  await using etcd = await startEtcd();
  await etcd.client.get('a');
  for (let i = 0; i < 10; i++) await round(etcd.client);
  await etcd.client.get('a');
  await expect.poll(() => gauge(etcd, 'watch_stream_total')).toBe(0);
});
