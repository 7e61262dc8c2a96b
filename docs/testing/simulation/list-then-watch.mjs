// A router lists services and then watches them, with a bug that ../simulation.md explains.
import assert from 'node:assert/strict';
import { op, simulate } from 'etcd-node';

const services = { prefix: 'services/' };
const patient = { repeatable: true, timeoutMs: 120_000 };

async function deployer({ client, clock }) {
  for (const name of ['api', 'auth', 'mail', 'search', 'web']) {
    await clock.sleep('2s');
    await client.put(`services/${name}`, 'up', patient);
  }
}

async function router({ client, clock, state: routes }) {
  await clock.sleep('3s');
  const listed = await client.txn().do(op.range(services)).commit(patient);
  for (const { key, value } of listed.results[0]) routes[key] = value;
  const signal = clock.timeout('45s');
  const events = client.watch(services, { signal });
  try {
    for await (const { key, value } of events) routes[key] = value;
  } catch (error) {
    if (!signal.aborted) throw error;
  }
}

await simulate({
  seeds: 200,
  duration: '15s',
  setup: () => ({}),
  workers: { deployer, router },
  async check({ client, state: routes }) {
    assert.deepEqual(routes, await client.getAll(services), 'the router missed a service');
  },
});
