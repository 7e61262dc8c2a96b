// Without any option, the kit fails the test of a wrong service, and passes that of the right one.
// Go's etcd gives the same verdicts.
import assert from 'node:assert/strict';
import { describe, expect, it } from 'vitest';
import { ClientError, op, type SimulationOptions, simulate } from '../../src/index.ts';
import { EMBEDDED, ETCD_3_7 } from '../support/etcd-programs.ts';
import { runnerProject } from '../support/runners.ts';
import { SERVICES } from './services.ts';

/** Repeats the right services, ten at a time, to look for false alarms on a busy machine. */
const RUNS = Number(process.env['RIGHT_SERVICE_RUNS'] ?? 1);

const SHORT = { duration: '15s', shrink: false } as const;
const PATIENT = { repeatable: true, timeoutMs: 120_000 };

async function retry<T>(call: () => Promise<T>): Promise<T> {
  for (;;) {
    try {
      return await call();
    } catch (error) {
      if (!(error instanceof ClientError)) throw error;
    }
  }
}

function simulatedCache(isRight: boolean): Promise<unknown> {
  const prefix = 'c/';
  return simulate<Record<string, string>>({
    ...SHORT,
    seeds: isRight ? 12 : 40,
    setup: () => ({}),
    workers: {
      async writer({ client, clock }) {
        for (let i = 0; i < 14; i++) {
          await clock.sleep('1s');
          await client.put(`${prefix}${i}`, 'v', PATIENT);
        }
      },
      async cache({ client, clock, state }) {
        const signal = clock.timeout('50s');
        for (let from = 1; !signal.aborted;) {
          try {
            for await (const event of client.watch({ prefix }, { signal, from })) {
              state[event.key] = event.value;
              from = event.modRevision + 1;
            }
          } catch {
            await clock.sleep('1s');
            if (!isRight) continue;
            const list = client.txn().do(op.range({ prefix }));
            const { results, revision } = await retry(() => list.commit(PATIENT));
            for (const pair of results[0] ?? []) state[pair.key] = pair.value;
            from = revision + 1;
          }
        }
      },
    },
    check: async ({ client, state }) =>
      assert.deepEqual(state, await client.getAll({ prefix }), 'the cache is stale'),
  });
}

function simulatedMover(isRight: boolean): Promise<unknown> {
  const mover: SimulationOptions['check'] = async ({ client, clock }) => {
    for (;;) {
      const [job] = Object.keys(await retry(() => client.getAll({ prefix: 'todo/' })));
      if (job === undefined) return;
      if (!isRight) await retry(() => client.delete(job));
      await clock.sleep('1s');
      await retry(() =>
        client
          .txn()
          .do(op.delete(job), op.put(`done/${job}`, ''))
          .commit(),
      );
    }
  };
  return simulate({
    ...SHORT,
    seeds: isRight ? 12 : 40,
    async setup({ client }): Promise<undefined> {
      for (let i = 0; i < 10; i++) await client.put(`todo/${i}`, '');
    },
    workers: [mover],
    check: async ({ client }) =>
      assert.equal(await client.count({ prefix: 'done/' }), 10, 'a job is lost'),
  });
}

function simulatedTypo(isRight: boolean): Promise<unknown> {
  const method = isRight ? 'put' : ('putt' as 'put');
  return simulate({
    ...SHORT,
    seeds: 3,
    workers: [({ client }) => (async () => client[method]('a', '1'))().catch(() => undefined)],
  });
}

function judge(test: (isRight: boolean) => Promise<unknown>, error: RegExp): void {
  it('fails if it is wrong', () => expect(test(false)).rejects.toThrow(error));
  it('passes if it is right', async () => {
    for (let left = RUNS; left > 0; left -= 10) {
      const runs = await Promise.allSettled(
        Array.from({ length: Math.min(left, 10) }, () => test(true)),
      );
      expect(runs.filter(({ status }) => status === 'rejected')).toEqual([]);
    }
  });
}

describe.each(SERVICES)('a service that $does', ({ test, error }) => {
  describe('on the embedded server', () => judge((isRight) => test(EMBEDDED, isRight), error));
  describe("on Go's etcd", { tags: 'ci-long' }, () =>
    judge((isRight) => test(ETCD_3_7, isRight), error),
  );
});

describe.each([
  ['keeps a cache', simulatedCache, /cache is stale/],
  ['moves jobs', simulatedMover, /job is lost/],
  ['swallows its errors', simulatedTypo, /no worker made a call/],
])('a simulated service that %s', (_, test, error) => judge(test, error));

const MISSED = `import { afterEach, describe, it } from 'node:test';
import { startEtcd } from 'etcd-node';
import { test, useCluster, useEtcd } from 'etcd-node/node-test';
const call = ({ clientUrls: [url] }, path) =>
  fetch(url + '/v3/kv/' + path, { method: 'POST', body: '{"key":"YQ=="}' }).catch(() => {});
const misses = (etcd) => {
  etcd.fail({ method: 'put' });
  return call(etcd, 'range');
};

test('bad: the fixture test', ({ etcd }) => misses(etcd));
it('bad: startEtcd and close', async () => {
  const etcd = await startEtcd();
  await misses(etcd);
  await etcd.close();
});
describe('a member', () => {
  const kit = useEtcd();
  it('ok: a hit', async () => {
    await misses(kit.etcd);
    await call(kit.etcd, 'put');
  });
  it('bad: a fork', async () => {
    const fork = await kit.etcd.fork();
    await misses(fork);
    await fork.close();
  });
  it('bad: the pause of a link that the service bypasses', async () => {
    (await kit.etcd.link()).pause();
    await call(kit.etcd, 'put');
  });
  it('bad: a read of the test itself', async () => {
    kit.etcd.fail({ method: 'range' });
    await kit.client.get('a');
  });
  describe('nested', () => {
    afterEach(() => call(kit.etcd, 'put'));
    it('bad: the cleanup', () => misses(kit.etcd));
  });
});
describe('a cluster', () => {
  const kit = useCluster();
  it('ok: a crash', async () => {
    const leader = await kit.cluster.leader();
    await call(leader, 'put');
    await kit.cluster.crash(leader.name);
  });
  it('bad: a crash while the service uses another etcd', async () => {
    const other = await startEtcd();
    await kit.cluster.crash((await kit.cluster.leader()).name);
    await call(other, 'put');
    await other.close();
  });
});`;

it('a test fails if its fault misses the service, in each of seven ways', {
  repeats: RUNS - 1,
}, async () => {
  await using project = await runnerProject('node-test', { 'a.test.js': MISSED });
  const { failed, passed, output } = await project.run();
  expect([failed, passed], output).toEqual([
    MISSED.match(/bad: [^']+/g),
    MISSED.match(/ok: [^']+/g),
  ]);
});
