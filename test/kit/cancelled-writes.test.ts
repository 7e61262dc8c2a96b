/** What becomes of a write whose client has given up, and of a lease on a paused member. */

import { expect, it } from 'vitest';
import { connect } from '../../src/index.ts';
import { post } from '../support/post.ts';
import { startCluster, startEtcd } from '../support/probed-kit.ts';

const PUTS = {
  async gRPC(url: string) {
    await using client = connect(url, { timeoutMs: 300 });
    await client.put('k', 'old');
  },
  async 'the gateway'(url: string) {
    const body = { key: btoa('k'), value: btoa('old') };
    await post(url, 'kv/put', body, { signal: AbortSignal.timeout(300) });
  },
};

it.each(Object.entries(PUTS))(
  'a write over %s that is cancelled at a leaderless member never overwrites a newer one',
  async (_, put) => {
    await using cluster = await startCluster(3, { time: 'manual' });
    const leader = await cluster.leader();
    const follower = cluster.member(cluster.names.find((name) => name !== leader.name) ?? '');
    const isolation = cluster.isolate(follower.name);
    await cluster.advance('3s');
    await expect(put(follower.clientUrls[0] ?? '')).rejects.toThrow();
    await leader.client.put('k', 'new');
    isolation.clear();
    await cluster.advance('3s');
    expect(cluster.calls({ method: 'put' })).toMatchObject([{ isAbandoned: true }, {}]);
    expect(await follower.client.get('k')).toBe('new');
  },
);

it.each(['hold', 'pause'])(
  'a write that is delayed by %s() is applied even after its client has given up',
  async (kind) => {
    await using etcd = await startEtcd();
    await etcd.client.put('k', 'first');
    const fault = kind === 'hold' ? etcd.hold({ method: 'put' }) : etcd.pause();
    await expect(PUTS['the gateway'](etcd.clientUrls[0] ?? '')).rejects.toThrow();
    // The member has seen the end of that connection by the time it responds on another.
    if (kind === 'hold') await etcd.client.get('k');
    fault.clear();
    await expect.poll(() => etcd.client.get('k')).toBe('old');
  },
);

it('a lease expires if the member is paused for longer than its TTL', async () => {
  await using etcd = await startEtcd({ time: 'manual' });
  const { id } = await etcd.client.rpc.leaseGrant({ ttl: 5 });
  const pause = etcd.pause();
  await etcd.advance('6s');
  pause.clear();
  await etcd.advance('1s');
  expect(await etcd.client.rpc.leaseTimeToLive({ id })).toMatchObject({ ttl: -1 });
});
