/** Each fault of the test kit injects what it says, counts it, and leaves other faults alone. */

import { createRequire } from 'node:module';
import { describe, expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import type * as api from '../../src/index.ts';
import { type EtcdCluster, ValueError } from '../../src/index.ts';
import { startCluster, startEtcd } from '../support/probed-kit.ts';

const MANUAL = { time: 'manual' } as const;
const SHARED = { time: 'manual', clientTime: 'manual' } as const;

async function followerOf(cluster: EtcdCluster) {
  const { name } = await cluster.leader();
  return cluster.member(
    must(
      cluster.names.find((other) => other !== name),
      'a follower',
    ),
  );
}

describe('faults between members', () => {
  it('two members can be isolated at once, and clearing one isolation leaves the other in place', async () => {
    await using cluster = await startCluster(3, MANUAL);
    const [first, second] = [cluster.isolate('m1'), cluster.isolate('m2')];
    await cluster.advance('10s');
    expect(cluster.names.filter((name) => cluster.member(name).isLeader)).toEqual([]);
    expect(Math.min(first.hits, second.hits)).toBeGreaterThan(0);
    first.clear();
    await (await cluster.leader()).client.put('a', '1');
    expect(await cluster.member('m1').dump()).toEqual({ a: '1' });
    expect(await cluster.member('m2').dump()).toEqual({});
  });

  it('a lease renewal at an isolated follower fails', async () => {
    await using cluster = await startCluster(3, SHARED);
    const { client, name } = await followerOf(cluster);
    const { id } = await client.rpc.leaseGrant({ ttl: 60 });
    cluster.isolate(name);
    const refused = expect(client.rpc.leaseKeepAlive({ id })).rejects.toThrow();
    await cluster.advance('11s');
    await refused;
  });

  it('the fault methods reject unknown member names and invalid options', async () => {
    await using cluster = await startCluster(1, MANUAL);
    const member = cluster.member('m1');
    for (const inject of [
      () => cluster.partition(['M1']),
      () => cluster.partition('m1' as never),
      () => cluster.isolate('m1', { client: true } as never),
      () => cluster.disturb('m1', 'm1', { lose: 1 } as never),
      () => cluster.disturb('m1', 'm1', { loss: 1 }),
      () => cluster.pause('m2'),
      () => member.fail({ methods: 'put' } as never),
      () => member.fail('put' as never),
      () => member.fail({ times: 0 }),
      () => member.fail({ code: 'OK' }),
      () => member.disturbDisk({ delay: '1000h' }),
    ]) {
      expect(inject).toThrow(ValueError);
    }
    await expect(cluster.link({ clienTime: 'manual' } as never)).rejects.toThrow('clienTime');
  });

  it('a paused leader responds to nothing, is replaced, and catches up', async () => {
    await using cluster = await startCluster(3, MANUAL);
    const first = await cluster.leader();
    const paused = cluster.pause(first.name);
    const requests = [
      fetch(`${first.clientUrls[0]}/version`),
      first.client.get('a', { serializable: true }),
    ];
    const second = await cluster.leader();
    await second.client.put('a', '1');
    expect(await Promise.race([...requests, 'no response'])).toBe('no response');
    expect([first.isLeader, second.isLeader]).toEqual([true, true]);
    paused.clear();
    await Promise.all(requests);
    expect(await first.dump()).toEqual({ a: '1' });
  });
});

describe('the members of an embedded cluster', () => {
  it('can be restarted or stopped one by one while the cluster has no quorum', async () => {
    await using cluster = await startCluster(3, MANUAL);
    await cluster.client.put('a', '1');
    for (const name of cluster.names) await cluster.crash(name);
    await cluster.restart('m3');
    await cluster.stop('m3');
    const first = await cluster.restart('m1');
    await cluster.restart('m2');
    expect(await first.client.get('a')).toBe('1');
  });

  it('can be added and removed, and existing clients switch to the new members', async () => {
    await using cluster = await startCluster(1, { ...MANUAL, seed: { a: '1' } });
    const link = await cluster.link();
    await cluster.addMember({ isLearner: true });
    await expect(cluster.removeMember('m1')).rejects.toThrow('the last voting member');
    await cluster.addMember();
    await cluster.removeMember('m1');
    expect(cluster.names).toEqual(['m2', 'm3']);
    expect([await cluster.client.get('a'), await link.client.get('a')]).toEqual(['1', '1']);
  });
});

describe('the client of a link', () => {
  // A thread needs the build.
  const built = (): typeof api => createRequire(import.meta.url)('../../dist/index.js');

  it.each([
    ['a member', () => startEtcd({ tls: true, auth: true })],
    ['a cluster', () => startCluster(3, MANUAL)],
    ['a thread', () => built().startEtcdInThread()],
  ])('to %s keeps connecting through that link after syncEndpoints()', async (_, start) => {
    await using system = await start();
    await using link = await system.link();
    await link.client.syncEndpoints();
    await link.client.put('a', '1');
    await link.cut();
    await expect(link.client.get('a', { timeoutMs: 300 })).rejects.toThrow();
    await link.heal();
    expect(await link.client.get('a')).toBe('1');
  });
});

describe('an open watch stream', () => {
  it.each([false, true])(
    'fails with the error code that fail() injects (isCarriedOut: %s)',
    async (isCarriedOut) => {
      await using etcd = await startEtcd();
      const watcher = etcd.client.watch('a');
      await watcher.ready();
      const fault = etcd.fail({ method: 'watch', code: 'DATA_LOSS', isCarriedOut });
      await etcd.client.put('a', '1');
      const next = watcher[Symbol.asyncIterator]().next();
      await expect(next).rejects.toMatchObject({ code: 'DATA_LOSS' });
      expect(fault).toMatchObject({ hits: 1, isActive: false });
    },
  );
});

describe('in manual time', () => {
  it('advance() aborts the signal of an expired lease at once, even if the client is cut off', async () => {
    await using etcd = await startEtcd(MANUAL);
    const link = await etcd.link();
    const leader = await link.client.campaign('e', 'a', { ttl: 60 });
    const long = await etcd.client.lease(600);
    link.cut();
    await etcd.advance('62s');
    expect([leader.signal.aborted, long.signal.aborted]).toEqual([true, false]);
  });

  it('a healthy client keeps its lock through a one-hour advance, and a paused client loses its lock', async () => {
    await using etcd = await startEtcd(SHARED);
    const link = await etcd.link();
    const healthy = await etcd.client.lock('healthy', { ttl: 60 });
    const frozen = await link.client.lock('frozen', { ttl: 60 });
    const paused = link.pause();
    await etcd.advance('1h');
    expect(Object.keys(await etcd.dump())).toEqual([expect.stringMatching(/^healthy/)]);
    expect([healthy.signal.aborted, frozen.signal.aborted]).toEqual([false, false]);
    paused.clear();
    expect(frozen.signal.aborted).toBe(true);
  });

  it('a client keeps a lease through a failover, with TLS, expiring tokens and latency', async () => {
    await using cluster = await startCluster(3, {
      ...SHARED,
      tls: true,
      auth: true,
      authTokenTtl: 1,
    });
    const link = await cluster.link();
    const lease = await link.client.lease(15);
    await link.client.put('a', '1', { lease });
    link.delay('20ms');
    await cluster.crash('m1');
    await cluster.advance('1m');
    expect(lease.signal.reason).toBeUndefined();
    expect(await cluster.member('m2').dump()).toEqual({ a: '1' });
  });

  it('concurrent advance() calls add up, and dump() and fork() do not move the clock', async () => {
    await using etcd = await startEtcd(MANUAL);
    const { id } = await etcd.client.rpc.leaseGrant({ ttl: 60 });
    await Promise.all([etcd.advance('10s'), etcd.advance('10s')]);
    await etcd.dump();
    await (await etcd.fork()).close();
    expect((await etcd.client.rpc.leaseTimeToLive({ id })).ttl).toBe(40);
  });
});
