// registry.test.js
import assert from 'node:assert/strict';
import { afterEach, beforeEach, test } from 'node:test';
import { useCluster } from 'etcd-node/node-test'; // or etcd-node/jest, or etcd-node/vitest
import { startInstance } from './registry.js';

const kit = useCluster({ program: '' });
const instances = [];
let api;

async function start(hosts, name, ttl) {
  const instance = await startInstance(hosts, name, ttl);
  instances.push(instance);
  return instance;
}

beforeEach(async () => {
  api = await start((await kit.cluster.leader()).clientUrls, 'api');
  await api.waitFor((_, role) => role === 'active');
});

afterEach(async () => {
  await kit.cluster.leader(); // An instance needs etcd to revoke its lease.
  await Promise.all(instances.splice(0).map((instance) => instance.stop()));
});

test('hands the job over when a lease is lost', async () => {
  const worker = await start(kit.cluster.clientUrls, 'worker');

  await kit.cluster.expireLeases({ key: 'owner', notifyHolder: true });
  await worker.waitFor((_, role) => role === 'active');
  await api.waitFor((_, role) => role === 'expired');
  assert.equal(await kit.client.get('owner'), 'worker');
});

test('drops an instance that has lost its network', async () => {
  const { cluster } = kit;
  const link = await cluster.link();
  await start(link.clientUrls, 'worker', 2);
  await api.waitFor((names) => names.has('worker'));

  link.blackHole();
  await link.expireLeases();
  assert.deepEqual(await api.waitFor((names) => !names.has('worker')), ['api']);
});

test('catches up after a partition', async () => {
  const { cluster } = kit;
  const partition = cluster.isolate((await cluster.leader()).name);
  const newLeader = await cluster.leader();
  await start(newLeader.clientUrls, 'worker');

  partition.clear();
  await cluster.leader(); // The old leader rejoins and catches up.
  assert.deepEqual(await api.waitFor((names) => names.has('worker')), ['api', 'worker']);
  await api.nextRun();
});

test('misses no instance while it starts', async () => {
  const { cluster } = kit;
  const { client, clientUrls } = await cluster.leader();
  const listing = cluster.hold({ method: 'range', prefix: 'services/', isCarriedOut: true });
  const starting = start(clientUrls, 'worker');
  await listing.reached();
  await client.put('services/early', 'up');
  listing.release();

  const worker = await starting;
  await client.put('services/late', 'up');
  const listed = await worker.waitFor((names) => names.has('late'));
  assert.deepEqual(listed, ['api', 'early', 'late', 'worker']);
});
