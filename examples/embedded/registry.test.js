// Each test gets its own etcd, in this process and in memory.
import assert from 'node:assert/strict';
import { clusterTest, test } from 'etcd-node/node-test';
import { lookUp, register } from './registry.js';

// Clients meet the same errors as on etcd 3.7.
const options = { behaveAs: '3.7', time: 'manual' };

test('a silent instance expires', options, async ({ etcd, client }) => {
  await register(client, 'api', '10.0.0.1');
  await etcd.advance('59s');
  assert.equal(await lookUp(client, 'api'), '10.0.0.1');
  await etcd.advance('3s');
  assert.equal(await lookUp(client, 'api'), null);
});

test('registration survives a lost response', { behaveAs: '3.7' }, async ({ etcd, client }) => {
  const lost = etcd.fail({ method: 'put', isCarriedOut: true });
  await register(client, 'api', '10.0.0.1');
  assert.equal(lost.hits, 1);
  const outcomes = etcd.calls({ method: 'put', prefix: 'services/' }).map((call) => call.outcome);
  assert.deepEqual(outcomes, ['UNAVAILABLE', 'OK']);
  assert.equal(await lookUp(client, 'api'), '10.0.0.1');
});

clusterTest('an instance stays listed when the leader crashes', options, async ({ cluster }) => {
  const first = await cluster.leader();
  await register(first.client, 'api', '10.0.0.1');
  await cluster.crash(first.name);
  const second = await cluster.leader();
  assert.equal(await lookUp(second.client, 'api'), '10.0.0.1');
});
