/** What the client does by itself uses up no fault of a test, and leaves no stream behind. */

import { describe, expect, it } from 'vitest';
import { type Etcd, type EtcdClient, startEtcd } from '../../src/index.ts';

const LONG = { ttl: 600 };

async function gauge(etcd: Etcd, name: string): Promise<number> {
  const text = await (await fetch(`${etcd.clientUrls[0]}/metrics`)).text();
  return Number(new RegExp(`^etcd_debugging_mvcc_${name} (\\d+)`, 'm').exec(text)?.[1]);
}

describe.each([false, true])('fail({ isCarriedOut: %s }) waits for the put', (isCarriedOut) => {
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
  ])('after %s and renewals', async (_, prepare) => {
    await using etcd = await startEtcd({ time: 'manual', clientTime: 'manual' });
    const lease = await etcd.client.lease(60);
    await prepare(etcd.client);
    const fault = etcd.fail({ isCarriedOut });
    await etcd.advance('70s');
    expect([await gauge(etcd, 'watcher_total'), fault.hits]).toEqual([1, 0]);
    await expect(etcd.client.put('k', 'v')).rejects.toMatchObject({ code: 'UNAVAILABLE' });
    expect(lease.signal.aborted).toBe(false);
  });
});

it('a login triggers only a fault whose method is authenticate', async () => {
  await using etcd = await startEtcd({ auth: true, bcryptCost: 4 });
  const [any, login] = [etcd.fail(), etcd.fail({ method: 'authenticate' })];
  await expect(etcd.client.put('k', 'v')).rejects.toMatchObject({ method: 'KV/Put' });
  expect([any.hits, login.hits]).toEqual([1, 1]);
});

it('background checks after a broken watch trigger no fault for reads or transactions', async () => {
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

it('a finished renewal does not use up the fault for the next one', async () => {
  await using etcd = await startEtcd();
  const lease = await etcd.client.lease(600, { keepAlive: false });
  await lease.renew();
  etcd.fail({ method: 'leaseKeepAlive', code: 'DATA_LOSS' });
  await expect(lease.renew()).rejects.toMatchObject({ code: 'DATA_LOSS' });
});

it.each([Number.POSITIVE_INFINITY, 1000])(
  'a fault for %d calls also fails background renewals',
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
