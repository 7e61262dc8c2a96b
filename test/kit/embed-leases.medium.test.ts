/** `expireLeases` expires the leases of a client that is cut off, and fails if there is none. */

import { Etcd3 } from 'etcd3';
import { describe, expect, it, onTestFinished } from 'vitest';
import type * as api from '../../src/index.ts';
import { startControl } from '../../src/kit/control/server.ts';
import { controlCaller } from '../support/control.ts';
import { post as gateway, gatewayPut } from '../support/post.ts';
import { startCluster, startEtcd, startEtcdInThread } from '../support/probed-kit.ts';
import { spyOnWarnings } from '../support/warnings.ts';

const MANUAL = { time: 'manual', clientTime: 'manual' } as const;

async function register(client: api.EtcdClient, key: string, ttl = 600) {
  const lease = await client.lease(ttl);
  await client.put(key, '', { lease });
  return lease;
}

it.each([
  ['a store', () => startEtcd()],
  ['a store with TLS and auth', () => startEtcd({ tls: true, auth: true })],
  ['a store without a call log', () => startEtcd({ callLogSize: 0 })],
  ['a thread', () => startEtcdInThread()],
  ['a cluster', () => startCluster(3, MANUAL)],
])('expireLeases() expires only the leases of the disconnected client, on %s', async (_, start) => {
  await using etcd = await start();
  const [frozen, healthy] = [await etcd.link(), await etcd.link()];
  const lost = [
    await register(frozen.client, 'long', 3),
    await register(frozen.client, 'short', 2),
  ];
  const kept = [await register(healthy.client, 'linked'), await register(etcd.client, 'direct')];
  await frozen.blackHole();
  expect(await frozen.expireLeases({ notifyHolder: true })).toEqual([
    { id: String(lost[1]?.id), keys: ['short'] },
    { id: String(lost[0]?.id), keys: ['long'] },
  ]);
  expect(await etcd.dump()).toEqual({ direct: '', linked: '' });
  expect([...lost, ...kept].map(({ signal }) => signal.aborted)).toEqual([
    true,
    true,
    false,
    false,
  ]);
});

it('expireLeases() expires the lease of a cut-off etcd3 client, and keeps that of a healthy one', async () => {
  await using etcd = await startEtcd();
  const link = await etcd.link();
  for (const [key, { clientUrls }] of Object.entries({ frozen: link, healthy: etcd })) {
    const client = new Etcd3({ hosts: [...clientUrls] });
    const lease = client.lease(key === 'frozen' ? 2 : 600);
    onTestFinished(() => {
      lease.release();
      client.close();
    });
    await lease.put(key).value('');
  }
  const fault = link.blackHole();
  const hits = fault.hits;
  await link.expireLeases();
  expect(await etcd.dump()).toEqual({ healthy: '' });
  expect(fault.hits).toBeGreaterThan(hits);
});

it('expireLeases() advances manual time by the TTL, and a paused client learns of the expiry when it resumes', async () => {
  await using etcd = await startEtcd(MANUAL);
  const link = await etcd.link();
  const [lease, other] = [
    await register(link.client, 'a', 100),
    await etcd.client.rpc.leaseGrant({ ttl: 600 }),
  ];
  const pause = link.pause();
  await link.expireLeases({ notifyHolder: true });
  expect(lease.signal.aborted).toBe(false);
  pause.clear();
  expect(lease.signal.aborted).toBe(true);
  expect((await etcd.client.rpc.leaseTimeToLive({ id: other.id })).ttl).toBeOneOf([498, 499, 500]);
  const { text, entries } = etcd.callLog();
  expect(text).toContain('link1.expireLeases({"notifyHolder":true})');
  expect(entries.filter(({ type }) => type === 'lease')).toMatchObject([
    { lease: String(lease.id), text: expect.stringContaining('deleted "a"') },
  ]);
});

it('expireLeases() attributes a lease to the client that last renewed it, even after a member restart', async () => {
  await using etcd = await startEtcd(MANUAL);
  const link = await etcd.link();
  const { id } = await etcd.client.rpc.leaseGrant({ ttl: 60 });
  await etcd.client.put('a', '', { lease: id });
  await link.client.rpc.leaseKeepAlive({ id });
  await etcd.restart();
  link.cut();
  expect(await link.expireLeases()).toEqual([{ id: String(id), keys: ['a'] }]);
});

it('expireLeases() finds all live leases of a client after hundreds of its other leases have expired', async () => {
  await using etcd = await startEtcd(MANUAL);
  const link = await etcd.link();
  const grants = (count: number, ttl: number) =>
    Promise.all(Array.from({ length: count }, () => link.client.rpc.leaseGrant({ ttl })));
  await grants(150, 600);
  await grants(800, 2);
  await etcd.advance('5s');
  await grants(100, 600);
  link.cut();
  expect(await link.expireLeases()).toHaveLength(250);
  expect((await etcd.client.rpc.leaseLeases({})).leases).toEqual([]);
});

describe('expireLeases() fails, and expires nothing,', () => {
  it('unless the client is cut off', async () => {
    await using etcd = await startEtcd(MANUAL);
    const [link, other] = [await etcd.link(), await etcd.link()];
    await register(link.client, 'a');
    for (const inject of [
      () => undefined,
      () => other.cut(),
      () => link.cut().clear(),
      () => link.delay('1s'),
      () => link.silenceConnections(),
    ]) {
      inject();
      await expect(link.expireLeases()).rejects.toThrow('link1 is not cut off');
    }
    const fault = link.cut();
    const overtaken = link.expireLeases();
    fault.clear();
    await expect(overtaken).rejects.toThrow('link1 is not cut off');
    await link.close();
    await expect(link.expireLeases()).rejects.toThrow('this link is closed');
    expect(await etcd.dump()).toEqual({ a: '' });
  });

  it('if the client holds no lease', async () => {
    await using etcd = await startEtcd(MANUAL);
    await using earlier = await etcd.link({ name: 'app' });
    await register(earlier.client, 'earlier');
    await earlier.close();
    const link = await etcd.link({ name: 'app' });
    await (await register(link.client, 'revoked')).revoke();
    // The same ID, first the link's and then another client's.
    await link.client.rpc.leaseGrant({ id: 7n, ttl: 60 });
    await link.client.rpc.leaseRevoke({ id: 7n });
    await etcd.client.rpc.leaseGrant({ id: 7n, ttl: 60 });
    await link.client.put('borrowed', '', { lease: 7n });
    link.cut();
    await expect(link.expireLeases()).rejects.toThrow('app holds no lease');
    expect(await etcd.dump()).toEqual({ borrowed: '', earlier: '' });
  });

  it('while another client renews the lease', async () => {
    await using etcd = await startEtcd(MANUAL);
    const [link, other] = [await etcd.link(), await etcd.link()];
    const { id } = await link.client.rpc.leaseGrant({ ttl: 60 });
    for (const { client } of [etcd, link]) await client.rpc.leaseKeepAlive({ id });
    link.cut();
    await expect(link.expireLeases()).rejects.toThrow(`${id} is also renewed without a link`);
    await etcd.advance('40s');
    await other.client.rpc.leaseKeepAlive({ id });
    await etcd.advance('40s');
    await expect(link.expireLeases()).rejects.toThrow(`${id} is also renewed through link2`);
    other.cut();
    expect(await link.expireLeases()).toEqual([{ id: String(id), keys: [] }]);
  });

  it('if the outage would last for minutes of real time', async () => {
    await using etcd = await startEtcd();
    const link = await etcd.link();
    await register(link.client, 'a', 61);
    link.cut();
    for (const options of [{}, { key: 'a' }, { notifyHolder: true }]) {
      await expect(link.expireLeases(options)).rejects.toThrow('a TTL of 61 s');
    }
    expect(await etcd.dump()).toEqual({ a: '' });
  });

  it('if the link is healed meanwhile', async () => {
    const warnings = spyOnWarnings('ETCD_NODE_UNFINISHED_EXPIRY');
    await using etcd = await startEtcd();
    const link = await etcd.link();
    await register(link.client, 'a', 60);
    link.cut();
    const expiry = link.expireLeases();
    await expect.poll(() => etcd.callLog().text).toContain('expireLeases');
    link.heal();
    await expect(expiry).rejects.toThrow('was healed before');
    expect([await etcd.dump(), warnings().length]).toEqual([{ a: '' }, 1]);
  });

  it('if another client begins to renew the lease', async () => {
    await using etcd = await startEtcd();
    const link = await etcd.link();
    const { id } = await link.client.rpc.leaseGrant({ ttl: 20 });
    link.cut();
    const expiry = link.expireLeases();
    await expect.poll(() => etcd.callLog().text).toContain('expireLeases');
    using _ = setInterval(() => etcd.client.rpc.leaseKeepAlive({ id }).catch(() => null), 1200);
    await expect(expiry).rejects.toThrow('all are renewed');
  });

  it('without a quorum', async () => {
    await using cluster = await startCluster(3, MANUAL);
    const link = await cluster.link();
    await register(link.client, 'a');
    link.cut();
    cluster.partition();
    await expect(link.expireLeases()).rejects.toThrow('expireLeases() needs a quorum');
  });
});

it('expireLeases() works over the control API, for a client of the JSON gateway', async () => {
  await using control = await startControl();
  const { post, send, close } = controlCaller(control);
  const store = await post('/stores');
  const link = await post(`${store.path}/link`);
  for (const id of [7, 8]) {
    await gateway(store, 'lease/grant', { ID: id, TTL: id === 7 ? 3 : 600 });
    await gatewayPut(store, `k${id}`, { lease: id });
  }
  await (await gateway(link, 'lease/keepalive', { ID: 7 })).text();
  const expire = () => send('POST', `${link.path}/expireLeases`);
  const refusal = (text: string) => ({
    status: 400,
    body: { error: expect.stringContaining(text) },
  });
  expect(await expire()).toEqual(refusal('is not cut off'));
  await post(`${link.path}/blackHole`);
  expect((await expire()).body).toEqual({ expired: [{ id: '7', keys: ['k7'] }] });
  expect(await expire()).toEqual(refusal('holds no lease'));
  expect((await post(`${store.path}/dump`)).keys).toEqual({ k8: '1' });
  expect((await close(store.path)).unhitFaults).toEqual([]);
});
