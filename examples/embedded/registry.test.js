// registry.test.js
import assert from 'node:assert/strict';
import { clusterTest as test } from 'etcd-node/node-test'; // or etcd-node/jest, or etcd-node/vitest
import { startInstance } from './registry.js';

const options = { behaveAs: '3.7', time: 'manual' };
const instances = [];
let api;

async function start(hosts, name) {
  const instance = await startInstance(hosts, name);
  instances.push(instance);
  return instance;
}

test.beforeEach(async ({ cluster }) => {
  api = await start((await cluster.leader()).clientUrls, 'api');
});

test.afterEach(async ({ cluster }) => {
  cluster.heal(); // An instance needs etcd to revoke its lease.
  await cluster.leader();
  await Promise.all(instances.splice(0).map((instance) => instance.stop()));
});

test('drops an instance that has lost its network', options, async ({ cluster }) => {
  const link = await cluster.link();
  await start(link.clientUrls, 'worker');
  await api.waitFor((names) => names.has('worker'));

  link.blackHole();
  await link.expireLeases();
  assert.deepEqual(await api.waitFor((names) => !names.has('worker')), ['api']);
});

test('catches up after a partition', options, async ({ cluster }) => {
  const partition = cluster.isolate((await cluster.leader()).name);
  const newLeader = await cluster.leader();
  await start(newLeader.clientUrls, 'worker');

  partition.clear();
  await cluster.leader(); // The old leader rejoins and catches up.
  assert.deepEqual(await api.waitFor((names) => names.has('worker')), ['api', 'worker']);
});

test('misses no instance while it starts', options, async ({ cluster }) => {
  const { client, clientUrls } = await cluster.leader();
  const listing = cluster.hold({ method: 'range', isCarriedOut: true });
  const starting = start(clientUrls, 'worker');
  await listing.reached();
  await client.put('services/early', 'up');
  listing.release();

  const worker = await starting;
  await client.put('services/late', 'up');
  const listed = await worker.waitFor((names) => names.has('late'));
  assert.deepEqual(listed, ['api', 'early', 'late', 'worker']);
});
