// Two shops count their orders, with a bug that ../simulation.md explains.
import assert from 'node:assert/strict';
import { ClientError, key, op, simulate } from 'etcd-node';

async function increment(client, id) {
  for (;;) {
    try {
      const { value, modRevision } = await client.find('orders');
      const { succeeded } = await client
        .txn()
        .if(key('orders').modRevision('=', modRevision))
        .do(op.put('orders', String(Number(value) + 1)))
        .commit();
      if (succeeded) return;
    } catch (error) {
      if (!(error instanceof ClientError)) throw error;
    }
  }
}

async function shop({ client, clock, name }) {
  for (let order = 0; order < 5; order++) {
    await increment(client, `${name}-${order}`);
    await clock.sleep('1s');
  }
}

await simulate({
  seeds: 200,
  setup: ({ client }) => client.put('orders', '0'),
  workers: [shop, shop],
  async check({ client }) {
    const orders = await client.get('orders');
    assert(orders === '10', `counted ${orders} of 10 orders`);
  },
});
