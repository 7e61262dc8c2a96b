import { describe, expect, it } from 'vitest';
import { failureOf } from '../../test/sim/quiet.ts';
import type { SimulationWorker } from './options.ts';

const cause = new Error('planted');

function fail(): never {
  throw cause;
}

function onChange(callback: () => unknown): SimulationWorker {
  return async ({ client }) => {
    await client.mirror({ prefix: 'a' }, { onChange: callback });
    await client.put('a', '');
  };
}

const ERRORS: [string, SimulationWorker][] = [
  ["a mirror's callback", onChange(fail)],
  ["a mirror's async callback", onChange(async () => fail())],
  ['a promise that nothing awaits', ({ client }) => void client.get('a').then(fail)],
  [
    'a promise that is awaited too late',
    async ({ clock }) => {
      const early = Promise.reject(cause);
      await clock.sleep(1);
      await early.catch(() => {});
    },
  ],
  ['a microtask', () => queueMicrotask(fail)],
  ['process.nextTick', () => process.nextTick(fail)],
  ["a listener on the worker's signal", ({ signal }) => signal.addEventListener('abort', fail)],
  [
    "a listener on a lease's signal",
    async ({ client }) => {
      const lease = await client.lease(1, { keepAlive: false });
      lease.signal.addEventListener('abort', fail);
    },
  ],
  [
    'onNeedlessLogin',
    ({ connect }) => connect({ username: 'a', onNeedlessLogin: fail }).get('a').catch(String),
  ],
  [
    'the requests of a stream that has ended',
    async ({ client, clock }) => {
      async function* requests() {
        yield { id: 1n };
        await clock.sleep(100);
        fail();
      }
      for await (const _ of client.rpc.leaseKeepAlives(requests())) break;
    },
  ],
  [
    'the requests of a stream whose reader leaves early',
    async ({ client, clock }) => {
      async function* requests() {
        yield { id: 1n };
        await clock.sleep(100);
        fail();
      }
      for await (const _ of client.rpc.leaseKeepAlives(requests())) return await clock.sleep(200);
    },
  ],
];
const TIMER_ERRORS: [string, SimulationWorker][] = [
  ['setTimeout', () => setTimeout(fail, 500)],
  ['setInterval', () => setInterval(async () => fail(), 500)],
  ['setImmediate', () => setImmediate(fail)],
];

describe.each([
  { simulateGlobals: false, cases: ERRORS },
  { simulateGlobals: true, cases: [...ERRORS, ...TIMER_ERRORS] },
])('with simulateGlobals $simulateGlobals, the seed fails', ({ simulateGlobals, cases }) => {
  it.each(cases)('on an error in %s', async (_, culprit) => {
    const listeners = () => [
      process.listeners('uncaughtException'),
      process.listeners('unhandledRejection'),
    ];
    const before = listeners();
    const bystander: SimulationWorker = ({ clock }) => clock.sleep('4s');
    const workers = { bystander, culprit };
    const error = await failureOf({ seed: 7, duration: '3s', simulateGlobals, workers });
    expect(error.message).toMatch(/^seed 7: culprit failed with an [a-z ]+: planted\n/);
    expect(error.cause).toBe(cause);
    expect(listeners()).toEqual(before);
  });
});

it('fails on a rejection in the last event of a run', async () => {
  const error = await failureOf({ workers: [() => {}], check: () => void Promise.reject(cause) });
  expect(error.message).toContain('check failed with an unhandled rejection: planted');
});
