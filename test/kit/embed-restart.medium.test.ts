/** Stores and clusters have the same operations, and the next call works once one has resolved. */

import { mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import type * as api from '../../src/index.ts';
import { connect } from '../../src/index.ts';
import { startCluster, startEtcd, startEtcdInThread } from '../support/probed-kit.ts';

const MANUAL = { time: 'manual' } as const;
/** A busy machine causes no election with this timeout. */
const CALM = { heartbeatInterval: 100, electionTimeout: 5000 } as const;

/** Connects the clients, runs `operation`, and has them all write in the same turn. */
async function expectWritesAfter(clients: readonly api.EtcdClient[], operation: () => unknown) {
  const write = (value: string) => Promise.all(clients.map((client) => client.put('a', value)));
  await write('before');
  const result = operation();
  if (result instanceof Promise) await result;
  await write('after');
  expect(await clients[0]?.get('a')).toBe('after');
}

describe('an embedded store', () => {
  it.each([
    ['in memory', () => startEtcd()],
    ['in manual time', () => startEtcd({ ...MANUAL, clientTime: 'manual' })],
    ['with TLS and auth', () => startEtcd({ tls: true, auth: true })],
    ['on disk', () => startEtcd({ dataDir: mkdtempSync(join(tmpdir(), 'etcd-restart-')) })],
    ['in a thread', () => startEtcdInThread()],
  ])('%s restarts with its data, watches and leases', async (_, start) => {
    await using etcd = await start();
    const [{ client, clientUrls }, link] = [etcd, await etcd.link()];
    const lease = await client.lease(600);
    await client.put('leased', '1', { lease });
    await using watcher = client.watch('done');
    await watcher.ready();
    for (const end of ['crash', 'stop', 'restart'] as const) {
      await expectWritesAfter([client, link.client], async () => {
        await etcd[end]();
        if (end !== 'restart') await etcd.restart();
      });
    }
    await client.put('done', '1');
    expect((await watcher.next()).value?.key).toBe('done');
    await lease.renew();
    expect(await etcd.dump()).toEqual({ a: 'after', done: '1', leased: '1' });
    expect(etcd.clientUrls).toEqual(clientUrls);
  });

  it('serves nothing while it is stopped, and cannot restart once it is closed', async () => {
    await using etcd = await startEtcd();
    await etcd.client.put('a', '1');
    await etcd.crash();
    await expect(etcd.client.get('a', { timeoutMs: 100 })).rejects.toThrow();
    await expect(etcd.dump()).rejects.toThrow('is stopped: restart it first');
    await expect(etcd.crash()).rejects.toThrow('is stopped: restart it first');
    await etcd.reset();
    expect(await etcd.dump()).toEqual({});
    await etcd.close();
    await expect(etcd.crash()).rejects.toThrow('is closed');
    await expect(etcd.restart()).rejects.toThrow('is closed');
  });

  it('restarts after an injected disk error is cleared', async () => {
    await using etcd = await startEtcd({ seed: { a: '1' } });
    etcd.disturbDisk({ error: 'ENOSPC' });
    await expect(etcd.client.put('b', '2')).rejects.toThrow();
    await expect(etcd.restart()).rejects.toThrow('ENOSPC');
    etcd.heal();
    await etcd.restart();
    await etcd.client.put('c', '3');
    expect(await etcd.dump()).toEqual({ a: '1', c: '3' });
  });

  it('that was forked from a cluster keeps its data after a crash, and reset() restores the forked state', async () => {
    await using cluster = await startCluster(3, { ...MANUAL, seed: { a: '1' } });
    await using fork = await (await cluster.leader()).fork();
    await fork.client.put('b', '2');
    await fork.client.cluster.add(['http://127.0.0.1:1'], { isLearner: true });
    await fork.crash();
    await fork.restart();
    expect(await fork.dump()).toEqual({ a: '1', b: '2' });
    expect(await fork.client.cluster.members()).toHaveLength(2);
    await fork.reset();
    await fork.crash();
    await fork.restart();
    expect(await fork.dump()).toEqual({ a: '1' });
  });
});

describe('a cluster', () => {
  it('serves dump(), diff() and history() across leader changes, and rejects dump() without a quorum', async () => {
    await using cluster = await startCluster(3, { ...MANUAL, seed: { a: '1' } });
    const { name } = await cluster.leader();
    cluster.isolate(name);
    await (await cluster.leader()).client.put('a', '2');
    expect(await cluster.dump()).toEqual({ a: '2' });
    cluster.heal();
    await (await cluster.leader()).crash();
    expect(await cluster.diff(2)).toEqual({ a: { from: '1', to: '2' } });
    expect((await cluster.history('a')).map(({ value }) => value)).toEqual(['1', '2']);
    cluster.partition();
    await expect(cluster.dump()).rejects.toThrow('dump() needs a quorum');
  });

  it('lets each member be restarted, unless the member was removed', async () => {
    await using cluster = await startCluster(3, MANUAL);
    const member = cluster.member('m2');
    await expectWritesAfter([member.client], () => member.crash().then(() => member.restart()));
    await cluster.removeMember('m2');
    await expect(member.restart()).rejects.toThrow('m2 was removed from the cluster');
  });

  it('injects a disk fault into the member with a given name', async () => {
    await using cluster = await startCluster(3, MANUAL);
    const { name, client } = await cluster.leader();
    const fault = cluster.disturbDisk(name, { error: 'ENOSPC' });
    await expect(client.put('a', '1')).rejects.toThrow();
    expect(fault.hits).toBeGreaterThan(0);
    expect(() => cluster.disturbDisk('m4')).toThrow('unknown member m4');
  });
});

describe("a client's next write succeeds", () => {
  it('after the only member has crashed and restarted, for any client', async () => {
    await using cluster = await startCluster(1);
    await using outsider = connect(cluster.clientUrls);
    const clients = [cluster.client, (await cluster.link()).client, outsider];
    for (let round = 0; round < 3; round++) {
      await expectWritesAfter(clients, () => cluster.crash('m1').then(() => cluster.restart('m1')));
    }
  });

  it.each(['crash', 'stop', 'restart', 'removeMember'] as const)(
    'after %s of the follower that a client uses',
    async (operation) => {
      await using cluster = await startCluster(3, CALM);
      const leader = await cluster.leader();
      const index = cluster.names.findIndex((name) => name !== leader.name);
      const link = await cluster.link();
      for (const { client, clientUrls } of [cluster, link]) {
        client.setEndpoints(clientUrls.slice(index, index + 1));
        client.setEndpoints(clientUrls);
      }
      const name = cluster.names[index] ?? '';
      await expectWritesAfter([cluster.client, link.client], () => cluster[operation](name));
    },
  );

  it.each(['stop', 'restart', 'removeMember'] as const)(
    "on a follower after %s of the leader, even when emulating etcd's errors",
    async (operation) => {
      await using cluster = await startCluster(3, { ...MANUAL, behaveAs: '3.7' });
      const { name } = await cluster.leader();
      const followers = cluster.names.filter((other) => other !== name);
      const clients = followers.map((follower) => cluster.member(follower).client);
      await expectWritesAfter([cluster.client, ...clients], () => cluster[operation](name));
    },
  );

  it.each(['cut', 'silenceConnections'] as const)('after %s has ended', async (name) => {
    await using etcd = await startEtcd({ tls: true });
    const link = await etcd.link();
    await expectWritesAfter([link.client], () => link[name]().clear());
    await expectWritesAfter([link.client], () => link[name]() && etcd.heal());
    await using thread = await startEtcdInThread();
    const remote = await thread.link();
    await expectWritesAfter([remote.client], async () => (await remote[name]()).clear());
  });

  it.each(['blackHole', 'pause'] as const)(
    "after the member restarted while %s() blocked the client's connection",
    async (name) => {
      await using etcd = await startEtcd();
      const link = await etcd.link();
      await link.client.put('a', '1');
      const fault = link[name]();
      await etcd.crash();
      await etcd.restart();
      fault.clear();
      expect((await link.client.put('a', '2')).revision).toBe(3);
    },
  );

  it("after a member's clients were cut off", async () => {
    await using cluster = await startCluster(1);
    await expectWritesAfter([cluster.client], () =>
      cluster.isolate('m1', { clients: true }).clear(),
    );
  });

  it.each(['isolate', 'pause'] as const)(
    'on the old leader, after %s has ended and leader() has resolved',
    async (name) => {
      await using cluster = await startCluster(3, MANUAL);
      const old = await cluster.leader();
      await expectWritesAfter([old.client], async () => {
        const fault = cluster[name](old.name);
        await cluster.leader();
        fault.clear();
        await cluster.leader();
        expect(old.isLeader).toBe(false);
      });
    },
  );

  it('on a member that restarted while it was cut off', async () => {
    await using cluster = await startCluster(3, MANUAL);
    cluster.isolate('m3');
    await cluster.leader();
    const { client } = await cluster.restart('m3');
    cluster.heal();
    await cluster.leader();
    expect((await client.put('a', '1')).revision).toBe(2);
  });
});

describe('a write fails with an unknown outcome', () => {
  it('if it is in flight when the member crashes or the connection is cut', async () => {
    await using etcd = await startEtcd();
    const link = await etcd.link();
    for (const outage of [
      () => etcd.crash().then(() => etcd.restart()),
      () => link.cut().clear(),
    ]) {
      const hold = etcd.hold({ method: 'put', isCarriedOut: true });
      const put = expect(link.client.put('a', '1')).rejects.toMatchObject({
        isOutcomeUnknown: true,
      });
      await hold.reached();
      await outage();
      await put;
    }
  });

  it("if the member restarted while the client's connection was silently dropping traffic", async () => {
    await using etcd = await startEtcd();
    const link = await etcd.link();
    await link.client.put('a', '1');
    link.silenceConnections();
    await etcd.crash();
    await etcd.restart();
    await expect(link.client.put('a', '2', { timeoutMs: 200 })).rejects.toMatchObject({
      isOutcomeUnknown: true,
    });
  });
});
