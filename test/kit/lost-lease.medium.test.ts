/** One instance loses its lease: `expireLeases` with options, and the warning of `advance`. */

import { once } from 'node:events';
import { Etcd3 } from 'etcd3';
import { describe, expect, it, onTestFinished } from 'vitest';
import { post } from '../support/post.ts';
import { startCluster, startEtcd, startEtcdInThread } from '../support/probed-kit.ts';
import { spyOnWarnings } from '../support/warnings.ts';

const OPTIONS = { behaveAs: '3.7', time: 'manual' } as const;

/** Holds `key` with an etcd3 lease, whose next renewal would come after the test's timeout. */
async function holder({ clientUrls }: { clientUrls: readonly string[] }, key: string, ttl = 600) {
  const client = new Etcd3({ hosts: [...clientUrls] });
  const lease = client.lease(ttl);
  onTestFinished(() => {
    lease.release();
    client.close();
  });
  await once(lease, 'keepaliveSucceeded');
  await lease.put(key).value('');
  return { client, lease };
}

describe('expireLeases() with options', () => {
  it.each([
    ['a store', () => startEtcd()],
    ['a thread', () => startEtcdInThread()],
    ['a cluster', () => startCluster(3, OPTIONS)],
  ])(
    'selects leases by a key or a prefix, and notifies only on request, on %s',
    async (_, start) => {
      await using etcd = await start();
      const told = await holder(etcd, 'a');
      const untold = await holder(etcd, 'a/1');
      const healthy = await holder(etcd, 'b');
      const own = await etcd.client.lease(900);
      await etcd.client.put('a/2', '', { lease: own });
      const expired = await etcd.expireLeases({ prefix: 'a/' });
      expect(expired.map(({ keys }) => keys)).toEqual([['a/1'], ['a/2']]);
      expect(own.signal.aborted).toBe(false);

      await Promise.all([
        once(told.lease, 'lost'),
        etcd.expireLeases({ key: 'a', notifyHolder: true }),
      ]);
      expect(await untold.client.getAll().keys()).toEqual(['b']);
      expect([untold.lease.revoked(), healthy.lease.revoked()]).toEqual([false, false]);
    },
  );

  it('notifies the holder behind a black hole when that ends', async () => {
    await using etcd = await startEtcd(OPTIONS);
    const link = await etcd.link();
    const { lease } = await holder(link, 'a', 120);
    link.blackHole();
    await link.expireLeases({ notifyHolder: true });
    expect([await etcd.client.get('a'), lease.revoked()]).toEqual([null, false]);
    link.heal();
    await once(lease, 'lost');
  });

  it("selects only among a link's leases, and needs no fault", async () => {
    await using etcd = await startEtcd(OPTIONS);
    const link = await etcd.link();
    await Promise.all([holder(link, 'job/a'), holder(link, 'other'), holder(etcd, 'job/b')]);
    await expect(link.expireLeases({ key: 'job/b' })).rejects.toThrow('that only link1 holds');
    await link.expireLeases({ prefix: 'job/' });
    expect(await etcd.dump()).toEqual({ 'job/b': '', other: '' });
  });

  it('finds a lease that a fork has copied', async () => {
    await using etcd = await startEtcd();
    await holder(etcd, 'a');
    await using fork = await etcd.fork();
    await fork.expireLeases({ key: 'a', notifyHolder: true });
    expect([await fork.dump(), await etcd.dump()]).toEqual([{}, { a: '' }]);
  });

  it.each([
    [{}, 'needs a key or a prefix'],
    [{ notifyHolder: true }, 'needs a key or a prefix'],
    [{ key: 'unleased' }, 'no lease has such a key'],
    [{ key: 'a' }, 'no lease has such a key'],
    [{ prefix: 'b' }, 'no lease has such a key'],
    [{ key: 'ab', prefix: 'a' }, 'not both'],
    [{ key: 1 }, 'must be a string or bytes'],
    [{ key: 'ab', notify: true }, 'has no option notify'],
    ['ab', 'needs an object'],
  ])('refuses %j, and expires nothing', async (options, cause) => {
    await using etcd = await startEtcd({ seed: { unleased: '' } });
    await etcd.client.put('ab', '', { lease: await etcd.client.lease(600) });
    await expect(etcd.expireLeases(options as never)).rejects.toThrow(cause);
    expect(await etcd.dump()).toEqual({ ab: '', unleased: '' });
  });
});

describe('advance() past the TTL of a lease', () => {
  const WARNING = expect.stringMatching(/TTL 60 s.*call expireLeases/);
  const CODE = 'ETCD_NODE_HEALTHY_LEASE_EXPIRED';

  async function scene() {
    const cluster = await startCluster(3, OPTIONS);
    onTestFinished(() => cluster.close());
    const link = await cluster.member('m1').link();
    return { cluster, link, ...(await holder(link, 'a', 60)) };
  }
  type Scene = Awaited<ReturnType<typeof scene>>;

  it.each<[number, string, (scene: Scene) => unknown]>([
    [1, 'two clients are healthy', ({ cluster }) => holder(cluster, 'b', 60)],
    [1, 'another link is cut', async ({ cluster }) => (await cluster.link()).cut()],
    [1, 'another member is isolated', ({ cluster }) => cluster.isolate('m2')],
    [1, 'only puts fail', ({ link }) => link.fail({ method: 'put' })],
    [0, 'its link is a black hole', ({ link }) => link.blackHole()],
    [0, 'its link is slow', ({ link }) => link.delay('2m')],
    [0, 'its connection is silent', ({ link }) => link.silenceConnections()],
    [0, 'its member is isolated', ({ cluster }) => cluster.isolate('m1')],
    [0, 'its member is paused', ({ cluster }) => cluster.pause('m1')],
    [0, 'its renewals are held', ({ link }) => link.hold({ method: 'leaseKeepAlive' })],
    [0, 'the test has expired it', ({ cluster }) => cluster.expireLeases({ key: 'a' })],
    [
      0,
      'its client has stopped renewing',
      ({ lease, client }) => {
        lease.release();
        return client.get('a');
      },
    ],
  ])('expires it, and warns %i times if %s', async (count, _, prepare) => {
    const warnings = spyOnWarnings(CODE);
    const parts = await scene();
    await prepare(parts);
    await parts.cluster.advance('80s');
    expect(await parts.cluster.dump()).toEqual({});
    expect(warnings()).toEqual(Array(count).fill(WARNING));
  });

  it("warns at a gateway client's next renewal, unless that is its first", async () => {
    const warnings = spyOnWarnings(CODE);
    await using etcd = await startEtcd(OPTIONS);
    const renew = async (ID: number) => (await post(etcd, 'lease/keepalive', { ID })).text();
    for (const ID of [7, 8]) await post(etcd, 'lease/grant', { ID, TTL: 60 });
    await renew(7);
    await etcd.advance('62s');
    await renew(8);
    expect(warnings()).toEqual([]);
    await renew(7);
    expect(warnings()).toEqual([WARNING]);
  });
});
