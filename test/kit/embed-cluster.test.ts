/** A whole cluster inside another program: what `startCluster` promises. */

import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { Etcd, EtcdCluster } from '../../src/index.ts';
import { freePort } from '../support/ports.ts';
import { startCluster, startEtcd } from '../support/probed-kit.ts';

const FAST = { memory: true, heartbeatInterval: 20, electionTimeout: 200 } as const;

async function put(etcd: Etcd, key: string, value = 'v'): Promise<number> {
  return (await etcd.client.put(key, value)).revision;
}

function count(etcd: Etcd, prefix: string, serializable = false): Promise<number> {
  return etcd.client.count({ prefix }, { serializable });
}

function others(cluster: EtcdCluster, etcd: Etcd): readonly string[] {
  return cluster.names.filter((name) => name !== etcd.name);
}

describe('a cluster of three in memory', () => {
  it('serves reads and writes on every member', async () => {
    await using cluster = await startCluster(3, FAST);
    let revision = 1;
    for (const name of cluster.names) {
      expect(await put(cluster.member(name), `k/${name}`)).toBe(++revision);
    }
    for (const name of cluster.names) {
      expect(await count(cluster.member(name), 'k/')).toBe(3);
    }
    const ids = cluster.names.map((name) => cluster.member(name).clusterId);
    expect(new Set(ids).size).toBe(1);
    expect(cluster.clientUrls).toHaveLength(3);
  });

  it('replaces a stopped leader, which catches up after a restart', async () => {
    await using cluster = await startCluster(3, { ...FAST, time: 'manual' });
    const first = await cluster.leader();
    await put(first, 'k/a');
    await cluster.stop(first.name);
    expect(() => cluster.member(first.name)).toThrow(`${first.name} is stopped: restart it first`);
    expect(() => cluster.member('m4')).toThrow('unknown member m4: the cluster has m1, m2, m3');
    expect(() => cluster.member(first as never)).toThrow('pass its name');
    await expect(startCluster('3' as never)).rejects.toThrow('not the string "3"');
    const second = await cluster.leader();
    expect(second.name).not.toBe(first.name);
    await put(second, 'k/b');
    const back = await cluster.restart(first.name);
    expect(back.memberId).toBe(first.memberId);
    expect(await count(back, 'k/')).toBe(2);
  });

  it('commits only on the majority side of a partition, and converges afterwards', async () => {
    await using cluster = await startCluster(3, { time: 'manual' });
    const lonely = await cluster.leader();
    const [left = '', right = ''] = others(cluster, lonely);
    cluster.partition([lonely.name], [left, right]);
    const lost = put(lonely, 'lost').then(
      () => 'written',
      (error: Error) => error.message,
    );
    const majority = await cluster.leader();
    await put(majority, 'kept');
    expect(await count(lonely, 'kept', true)).toBe(0);
    cluster.heal();
    await cluster.advance('10s');
    expect(await lost).toMatch(/^etcdserver: request timed out|^etcdserver: leader changed/);
    expect(await count(lonely, 'kept')).toBe(1);
    expect(await count(lonely, 'lost')).toBe(0);
  });
});

describe('a cluster in manual time', () => {
  it('elects a new leader, which expires a lease after a full TTL', async () => {
    await using cluster = await startCluster(3, { time: 'manual' });
    const first = await cluster.leader();
    const { id } = await cluster.client.rpc.leaseGrant({ ttl: 60 });
    await cluster.client.put('a', 'b', { lease: id });
    cluster.partition(others(cluster, first));
    await cluster.advance('5s');
    const second = await cluster.leader();
    expect(second.name).not.toBe(first.name);
    expect(first.isLeader).toBe(false);
    cluster.heal();
    // etcd: a new leader gives every lease its whole time again.
    await cluster.advance('50s');
    expect(await second.client.get('a')).toBe('b');
    await cluster.advance('15s');
    expect(await first.client.get('a')).toBeNull();
  });
});

describe('faults', () => {
  it('crash() of the leader loses no acknowledged write', async () => {
    await using cluster = await startCluster(3, { time: 'manual' });
    const first = await cluster.leader();
    await cluster.client.put('a', 'b');
    await cluster.crash(first.name);
    await expect(cluster.crash(first.name)).rejects.toThrow('restart it first');
    const second = await cluster.leader();
    expect(second.name).not.toBe(first.name);
    const back = await cluster.restart(first.name);
    expect(back.memberId).toBe(first.memberId);
    expect(await back.client.get('a')).toBe('b');
  });

  it('isolate() with clients: true also cuts a member off from its clients', async () => {
    await using cluster = await startCluster(3, { time: 'manual' });
    const { name, client } = await cluster.leader();
    cluster.isolate(name, { clients: true });
    await expect(client.get('a', { timeoutMs: 200 })).rejects.toMatchObject({
      code: 'UNAVAILABLE',
    });
    await cluster.leader();
    await cluster.client.put('a', 'b');
    cluster.heal();
    await cluster.advance('5s');
    expect(await client.get('a')).toBe('b');
  });

  it('a leader whose outgoing messages are all lost is replaced', async () => {
    await using cluster = await startCluster(3, { time: 'manual' });
    const first = await cluster.leader();
    expect(() => cluster.disturb(first.name, 'm1', { loss: 2 })).toThrow('must be from 0 to 1');
    // A loss below 1 takes another path than a cut.
    for (const [i, name] of others(cluster, first).entries())
      cluster.disturb(first.name, name, { loss: i === 0 ? 1 : 0.999_999 });
    await cluster.advance('10s');
    expect((await cluster.leader()).name).not.toBe(first.name);
  });

  it('a delay between members delays writes', async () => {
    await using cluster = await startCluster(3, { time: 'manual' });
    const first = await cluster.leader();
    for (const name of others(cluster, first))
      cluster.disturb(first.name, name, { delay: '200ms' });
    let isWritten = false;
    const written = first.client.put('a', 'b').then(() => {
      isWritten = true;
    });
    await cluster.advance('100ms');
    expect(isWritten).toBe(false);
    await cluster.advance('1s');
    await written;
  });
});

describe('changeMembers()', () => {
  it('removes and adds a member in one step, and the new member catches up', async () => {
    await using cluster = await startCluster(3, { ...FAST, strictReconfigCheck: false });
    const leader = await cluster.leader();
    await put(leader, 'k/a');
    const [leaving = ''] = others(cluster, leader);
    const url = `http://127.0.0.1:${await freePort()}`;
    const left = cluster.member(leaving).memberId;
    const ids = await leader.changeMembers([{ remove: left }, { add: [url] }]);
    expect(ids).toHaveLength(3);
    expect(ids).not.toContain(left);
    const stay = cluster.names.filter((name) => name !== leaving);
    const names = stay.map((name) => `${name}=${cluster.member(name).peerUrls[0]}`);
    await using joiner = await startEtcd({
      ...FAST,
      name: 'm4',
      listenPeerUrls: [url],
      initialCluster: [...names, `m4=${url}`].join(','),
      initialClusterState: 'existing',
    });
    expect(ids).toContain(joiner.memberId);
    expect(await count(joiner, 'k/')).toBe(1);
    expect(await put(joiner, 'k/b')).toBe(3);
    expect(await count(leader, 'k/')).toBe(2);
  });
});

describe('a follower that removes itself', () => {
  it('sends the response before it stops', async () => {
    await using cluster = await startCluster(3, { ...FAST, strictReconfigCheck: false });
    const leader = await cluster.leader();
    const name = cluster.names.find((one) => one !== leader.name) ?? '';
    const follower = cluster.member(name);
    const id = BigInt(`0x${follower.memberId}`);
    const { members } = await follower.client.rpc.memberRemove({ id });
    expect(members.map((member) => member.name)).not.toContain(name);
    expect(members).toHaveLength(2);
  });
});

describe('a cluster of three on disk', () => {
  let dataDir = '';
  beforeEach(async () => {
    dataDir = await mkdtemp(join(tmpdir(), 'etcd-cluster-'));
  });
  afterEach(() => rm(dataDir, { recursive: true }));

  it('survives a stop of all its members', async () => {
    await using cluster = await startCluster(3, { ...FAST, memory: false, dataDir });
    await put(await cluster.leader(), 'k/a', 'x'.repeat(1000));
    for (const name of cluster.names) await cluster.stop(name);
    expect(cluster.clientUrls).toEqual([]);
    await Promise.all(cluster.names.map((name) => cluster.restart(name)));
    for (const name of cluster.names) expect(await count(cluster.member(name), 'k/')).toBe(1);
  });
});
