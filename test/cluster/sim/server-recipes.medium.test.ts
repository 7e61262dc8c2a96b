// Simulated clients call the methods that read as part of a write, and those that read leases.
// read-methods.ts has the other methods that read.
import assert from 'node:assert/strict';
import { expect, it } from 'vitest';
import { ClientError, type SimulationContext, simulate } from '../../../src/index.ts';

const SEEDS = Number(process.env['SEEDS'] ?? 4);
/** No lease expires during a run, so a key is held until its worker gives it up. */
const TTL_SECONDS = 3600;

/** The state is the worker that holds the lock or leads. Both use one name, and so one queue. */
type Context = SimulationContext<{ holder: string | null }>;
/** Resolves to whether the reads of leases showed the worker's lease and key. */
type Recipe = (context: Context, lease: bigint) => Promise<boolean>;

function ignoreFailedCall(error: unknown): null {
  if (error instanceof ClientError) return null;
  throw error;
}

async function hold({ client, clock, name, state }: Context, lease: bigint, key: unknown) {
  assert.equal(state.holder, null, 'two holders');
  state.holder = name;
  try {
    await clock.sleep(200);
    // As in etcd, both methods may lag, so they need not show the lease every time.
    const { keys } = await client.rpc.leaseTimeToLive({ id: lease, keys: true });
    for (const attached of keys) assert.deepEqual(attached, key);
    const { leases } = await client.rpc.leaseLeases({});
    return keys.length === 1 && leases.some(({ id }) => id === lease);
  } finally {
    state.holder = null;
  }
}

const lock: Recipe = async (context, lease) => {
  const { rpc } = context.client;
  const { key } = await rpc.lock({ name: 'job', lease }, { timeoutMs: 3000 });
  const wasShown = await hold(context, lease, key);
  await rpc.unlock({ key });
  return wasShown;
};

const lead: Recipe = async (context, lease) => {
  const { rpc } = context.client;
  const { leader } = await rpc.campaign({ name: 'job', lease }, { timeoutMs: 3000 });
  const wasShown = await hold(context, lease, leader?.key);
  await rpc.proclaim({ leader, value: 'proclaimed' });
  await rpc.resign({ leader });
  await assert.rejects(rpc.proclaim({ leader, value: 'late' }), ClientError);
  return wasShown;
};

/** Returns how often each recipe ran to its end and saw its lease. */
async function contend(...recipes: Recipe[]): Promise<number[]> {
  const finished: Recipe[] = [];
  const workers = recipes.map((recipe) => async (context: Context) => {
    const { rpc } = context.client;
    while (!context.signal.aborted) {
      await context.clock.sleep(50);
      // Each attempt has its own lease, so a late request of an earlier one cannot touch its key.
      const lease = await rpc.leaseGrant({ ttl: TTL_SECONDS }).catch(ignoreFailedCall);
      if (lease === null) continue;
      if (await recipe(context, lease.id).catch(ignoreFailedCall)) finished.push(recipe);
      await rpc.leaseRevoke({ id: lease.id }).catch(ignoreFailedCall);
    }
  });
  const setup = (): Context['state'] => ({ holder: null });
  await simulate({ seeds: SEEDS, behaveAs: 'etcd-node', shrink: false, setup, workers });
  return recipes.map((recipe) => finished.filter((one) => one === recipe).length);
}

it("the server's locks and elections have one holder under faults", async () => {
  expect(Math.min(...(await contend(lock, lock, lead, lead)))).toBeGreaterThan(SEEDS);
});

it('the simulator reports a worker that proceeds without waiting for its lock', async () => {
  const intrude: Recipe = (context, lease) => hold(context, lease, null);
  await expect(contend(lock, intrude)).rejects.toThrow('two holders');
});
