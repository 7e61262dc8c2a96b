// The recipes in the simulator, where writes fail at the client and are applied seconds later.
import assert from 'node:assert/strict';
import { expect, it } from 'vitest';
import {
  ClientError,
  type Hold,
  type HoldOptions,
  op,
  type SimulationContext,
  simulate,
} from '../../index.ts';

const SEEDS = Number(process.env['SEEDS'] ?? 10);
const ALL = { prefix: '' };

/** Null if the cluster failed the call. */
function tolerant<T>(call: Promise<T>): Promise<T | null> {
  return call.catch((error: unknown) => {
    if (error instanceof ClientError) return null;
    throw error;
  });
}

/** This worker's lease outlives the run, so only its own requests can change or delete its key. */
async function contender({ client, clock, random, signal, name }: SimulationContext) {
  const locks = client.namespace('locks/');
  const lease = await tolerant(client.lease(3600));
  if (lease === null) return;
  const unreleased: Hold[] = [];
  for (let round = 0; !signal.aborted; round++) {
    const options: HoldOptions = { lease, timeoutMs: 1 + random() * 4000 };
    // The name changes, so that no later round takes over a key that was left behind.
    const job = `job${Math.floor(clock.now() / 3000)}`;
    const value = `${name} ${round}`;
    const ways = [
      () => locks.lock(job, options),
      () => locks.tryLock(job, options),
      () => locks.campaign(job, value, options),
    ];
    const hold = await tolerant(ways[Math.floor(random() * 3)]?.() ?? Promise.resolve(null));
    for (let step = 0; hold !== null && step < 2; step++) {
      const text = `${value} ${step}`;
      const isProclaimed = (await tolerant(hold.proclaim(text))) !== null;
      await clock.sleep(random() * 500);
      const read = client.txn().if(hold.isHeld());
      const oldest = op.range({ prefix: `locks/${job}/` }, { sortBy: 'createRevision', limit: 1 });
      const outcome = await tolerant(read.do(oldest).commit());
      if (outcome === null) continue;
      assert(outcome.succeeded, 'the holder lost its key');
      assert.equal(outcome.results[0][0]?.key, `locks/${hold.key}`);
      if (isProclaimed) assert.equal(outcome.results[0][0]?.value, text);
    }
    if (random() < 0.5) await hold?.[Symbol.asyncDispose]();
    else if (hold !== null) {
      const released = await tolerant(hold.release({ timeoutMs: 1 + random() * 300 }));
      if (released === null) unreleased.push(hold);
    }
    if (random() < 0.5) await clock.sleep(random() * 1500);
  }
  for (const hold of unreleased) await hold[Symbol.asyncDispose]();
  await clock.sleep('40s');
  assert.deepEqual(await locks.keys(ALL), [], 'a key was left behind');
}

/** Counts under a lock with a lease of its own, and follows the count in a mirror. */
async function counter({ client, clock, signal }: SimulationContext) {
  const data = client.namespace('data/');
  let seen = 0;
  const mirror = await tolerant(
    data.mirror('n', { onChange: ({ value }) => assert(Number(value) > seen++) }),
  );
  while (!signal.aborted) {
    await using lock = await tolerant(data.tryLock('lock', { ttl: 5 }));
    const increment = () =>
      data.stm(async (stm) => stm.put('n', `${Number(await stm.get('n')) + 1}`));
    if (lock !== null) await tolerant(increment());
    await clock.sleep('700ms');
  }
  await clock.sleep('40s');
  if (mirror !== null) assert.equal(mirror.get('n'), await data.get('n'));
  assert.deepEqual(await data.keys({ prefix: 'lock/' }), []);
}

it.each([
  ['alone', ['late-delivery']],
  [
    'with other faults',
    [
      'late-delivery',
      'member-crash',
      'member-partition',
      'connection-reset',
      'slow-network',
      'compaction',
    ],
  ],
] as const)(
  'the concurrency recipes stay correct in simulations that inject delayed requests %s',
  { timeout: 1_200_000 },
  async (_, faults) => {
    const workers = [contender, contender, counter, counter];
    const result = await simulate({ behaveAs: 'etcd-node', seeds: SEEDS, faults, workers });
    expect(result).toMatchObject({ seeds: SEEDS });
  },
);
