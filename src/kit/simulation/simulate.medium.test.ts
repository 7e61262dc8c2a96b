import { randomBytes } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { setTimeout as realSleep } from 'node:timers/promises';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { caller, failureOf, QUIET } from '../../../test/cluster/sim/quiet.ts';
import { key, op } from '../../client/kv/txn.ts';
import type { SimulationContext, SimulationOptions, SimulationWorker } from './options.ts';
import { simulate } from './simulate.ts';

async function writer({ client, clock, random, signal }: SimulationContext): Promise<void> {
  for (;;) {
    await client.put('a', String(random()), { repeatable: true, signal, timeoutMs: 60_000 });
    await clock.sleep(300, { signal });
  }
}

afterEach(() => void vi.useRealTimers());

describe('a seeded simulation', () => {
  const options = { workers: [writer, writer], faults: 'all', duration: '5s' } as const;

  it('is deterministic with concurrent simulations and under fake timers', async () => {
    const hashOf = async (seed: number) => (await simulate({ ...options, seed })).traceHash;
    const [one, other] = await Promise.all([hashOf(1), hashOf(2)]);
    expect(one).not.toBe(other);
    vi.useFakeTimers();
    expect(await hashOf(1)).toBe(one);
  });

  it('is deterministic with large responses, lease queries and logins', async () => {
    const worker: SimulationWorker = async ({ client, connect }) => {
      const lease = await client.lease(10);
      for (let i = 0; i < 40; i++) await client.put(`k${i}`, 'v'.repeat(40_000), { lease });
      expect(Object.keys(await client.getAll({ prefix: 'k' }))).toHaveLength(40);
      for (const { clientUrls } of (await client.rpc.memberList()).members) {
        const request = { id: lease.id, keys: true };
        const times = await client.rpc.leaseTimeToLive(request, { endpoint: clientUrls[0] });
        expect(times.keys).toHaveLength(40);
      }
      expect((await client.rpc.leaseLeases()).leases).toHaveLength(1);
      await client.rpc.userAdd({ name: 'root', password: 'secret' });
      await client.rpc.userGrantRole({ user: 'root', role: 'root' });
      await client.rpc.authEnable();
      expect(await client.get('k0').catch(String)).toContain('user name is empty');
      const root = connect({ username: 'root', password: 'secret' });
      expect(await root.count({ prefix: 'k' })).toBe(40);
    };
    await simulate({ ...QUIET, members: 3, workers: [worker] });
  });
});

describe('a fault takes effect:', () => {
  it.each([
    ['member-crash', /m\d (is killed|loses power|is stopped)/],
    ['member-pause', /slow put/],
    ['member-partition', /slow put/],
    ['slow-network', /slow put/],
    ['disk', /slow put/],
    ['worker-pause', /slow put/],
    ['worker-partition', /slow put/],
    ['connection-reset', /Put at m\d failed: error reading from server/],
    ['worker-crash', /w1 starts.*w1 starts/],
    ['compaction', /has been compacted/],
    ['late-delivery', /request timed out.*late Put at m\d finished/],
  ] as const)('%s', async (fault, effect) => {
    const worker: SimulationWorker = async ({ client, clock, log, signal }) => {
      while (!signal.aborted) {
        const startMs = clock.now();
        await client.put('a', '').catch(log);
        if (clock.now() - startMs > 100) log('slow put');
        await clock.sleep(500);
      }
      await client.get('a', { revision: 2 }).catch(log);
    };
    for (let seed = 3; seed < 30; seed++) {
      const result = await simulate({ seed, faults: [fault], duration: '6s', workers: [worker] });
      if (effect.test(result.timeline.join())) return expect(result.faults[fault]).not.toBe(0);
    }
    expect.unreachable();
  });
});

it("a simulation with faults: 'all' injects at least one compaction per seed on average", async () => {
  const options = { seeds: 4, members: 1, duration: '10s', faults: 'all' } as const;
  const { faults } = await simulate({ ...options, workers: [writer] });
  expect(faults.compaction).toBeGreaterThanOrEqual(options.seeds);
});

it("a simulation's timeline shows keys, values and revisions, but no password", async () => {
  const worker: SimulationWorker = async ({ client }) => {
    await client.put('a', '1');
    await client.put('big', 'v'.repeat(5000));
    await client.get('a');
    await client.txn().if(key('a').value('=', '2')).do(op.delete('a')).else(op.get('a')).commit();
    await client.watch({ prefix: 'a' }, { from: 2 }).next();
    await client.delete('a');
    await client.rpc.userAdd({ name: 'root', password: 'secret' });
  };
  const timeline = (await simulate({ ...QUIET, workers: [worker] })).timeline.join('\n');
  for (const line of [
    'w1 calls Put at m1 (put "a" = "1")',
    'w1 Put at m1 finished (revision 2)',
    `(put "big" = "${'v'.repeat(60)}"...)`,
    'w1 Range at m1 finished ("a" = "1" @2, revision 3)',
    'w1 calls Txn at m1 (if value("a") = "2" then delete "a" else get "a")',
    'w1 Txn at m1 finished (else, "a" = "1" @2, revision 3)',
    'w1 sends on Watch at m1 (watch prefix "a" from revision 2)',
    'w1 receives on Watch at m1 (put "a" = "1" @2)',
    'w1 DeleteRange at m1 finished (1 deleted, revision 4)',
  ]) {
    expect(timeline).toContain(line);
  }
  expect(timeline).not.toContain('secret');
});

describe('a simulation fails', () => {
  it('with the error that a worker threw', async () => {
    const cause = new RangeError('too far');
    const error = await failureOf({ seed: 7, workers: { walker: () => Promise.reject(cause) } });
    expect(error).toMatchObject({ seed: 7, cause, isNondeterministic: false });
    expect(error.message).toMatch(/^seed 7: walker failed: too far\n/);
  });

  it.each<[string, Partial<SimulationOptions>]>([
    ['check failed: it returned false', { check: () => false }],
    ['setup failed: undefined', { setup: () => Promise.reject() }],
    ['w1 did not return within 5 s', { workers: [({ clock }) => clock.sleep('1h')] }],
    ['clock.sleep needs a duration', { workers: [({ clock }) => clock.sleep('soon')] }],
  ])('with the message "%s" if a user callback misbehaves', async (text, options) => {
    expect((await failureOf({ workers: [() => {}], ...options })).message).toContain(text);
  });

  it('with an error message that lists the last calls', async () => {
    const error = await failureOf({
      workers: [({ client }) => client.put('a', '1')],
      check: () => false,
    });
    expect(error.message).toContain('w1 calls Put at m1 (put "a" = "1")');
  });

  it('with the abort reason when its signal is aborted', async () => {
    const stop = new AbortController();
    const workers = [() => stop.abort('enough')];
    await expect(simulate({ workers, seeds: 1e9, signal: stop.signal })).rejects.toBe('enough');
  });
});

describe('nondeterminism', () => {
  let runs = 0;

  it.each<[string, SimulationWorker]>([
    ['Date.now()', () => Date.now()],
    ['new Date()', () => new Date()],
    ['Date()', () => Date()],
    ['process.uptime()', () => process.uptime()],
    ['performance.now()', () => performance.now()],
    ['process.hrtime.bigint()', () => process.hrtime.bigint()],
    ['Math.random()', () => Math.random()],
    ['crypto.randomUUID()', () => crypto.randomUUID()],
    ['setTimeout()', () => new Promise((resolve) => setTimeout(resolve, 1))],
    ['a real timer', () => realSleep(1)],
    ['real I/O', () => readFile(import.meta.filename)],
    ['two runs differ', ({ client }) => client.put('a', randomBytes(8))],
    ['two runs differ at', ({ clock }) => clock.sleep(++runs)],
  ])('is reported: %s', async (text, worker) => {
    const globals = () => [Date, Math.random, setTimeout, performance.now, process.hrtime];
    const before = globals();
    const error = await failureOf({ workers: [worker] });
    expect(error.message).toContain(`is nondeterministic: ${text}`);
    expect(error.isNondeterministic).toBe(true);
    expect(globals()).toEqual(before);
  });

  it('is reported on a path that only a later seed takes, with its location', async () => {
    const rarely: SimulationWorker = ({ random }) => random() < 0.1 && realSleep(1);
    const error = await failureOf({ seeds: 100, workers: [rarely] });
    expect(error.seed).toBeGreaterThan(1);
    expect(error.cause).toHaveProperty('stack', expect.stringContaining('rarely'));
  });

  it('is not reported for simulated dates', async () => {
    const worker: SimulationWorker = ({ clock, log }) => log(new Date(clock.now()).toISOString());
    const { timeline } = await simulate({ ...QUIET, workers: [worker, caller] });
    expect(timeline.join()).toContain('w1 2023-11-14T');
  });
});

it.each([
  [{ worker: [] }, 'has no option worker'],
  [{ workers: [] }, 'the number of workers must be an integer from 1 to 1000'],
  [{ workers: writer }, 'workers must be a list or an object of functions'],
  [{ workers: { a: 1 } }, 'worker a must be a function'],
  [{ faults: ['crash'] }, 'a fault must be one of member-crash, '],
  [{ faults: true }, "faults must be a list or 'all'"],
  [{ seeds: 0 }, 'seeds must be an integer'],
  [{ seed: '7' }, 'seed must be an integer'],
  [{ members: 10 }, 'members must be an integer from 1 to 9'],
  [{ duration: '1 minute' }, 'duration needs a duration'],
  [{ simulateGlobals: 'yes' }, 'simulateGlobals must be true or false'],
  [{ check: true }, 'check must be a function'],
])('simulate() refuses the invalid options %o', async (options, text) => {
  const given = { workers: [writer], ...options } as SimulationOptions;
  await expect(simulate(given)).rejects.toThrow(text);
});
