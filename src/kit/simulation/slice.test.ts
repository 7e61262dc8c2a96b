import { randomUUID } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { failureOf, QUIET } from '../../../test/cluster/sim/quiet.ts';
import type { SimulationWorker } from './options.ts';
import { simulate } from './simulate.ts';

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
])(
  'with simulateGlobals set to $simulateGlobals, a simulation fails',
  ({ simulateGlobals, cases }) => {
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
  },
);

it('a simulation fails on an unhandled rejection in its final check', async () => {
  const error = await failureOf({ workers: [() => {}], check: () => void Promise.reject(cause) });
  expect(error.message).toContain('check failed with an unhandled rejection: planted');
});

describe.each([false, true])('with simulateGlobals set to %s, a simulation', (simulateGlobals) => {
  const forgetful: SimulationWorker = ({ client }) => void client.get('a').then(fail);
  const shutdown: SimulationWorker = ({ client, signal }) =>
    signal.addEventListener('abort', () => void client.put('a', '').then(fail));

  it.each([
    ['the last worker', { workers: [forgetful] }, 'w1'],
    ['the check', { workers: [() => {}], check: forgetful }, 'check'],
    ['a shutdown', { workers: [shutdown] }, 'w1'],
  ])(
    'fails on an unhandled rejection that follows a call which %s did not await',
    async (_, options, name) => {
      const { message } = await failureOf({ ...options, simulateGlobals });
      expect(message).toContain(`${name} failed with an unhandled rejection: planted`);
    },
  );

  it('fails on process.exit, even if its error is caught', async () => {
    const before = process.exit;
    const quitter = async () => process.exit(0);
    const { message } = await failureOf({
      simulateGlobals,
      workers: [() => quitter().catch(String)],
    });
    expect(message).toContain('w1 failed: it called process.exit(0)');
    expect(process.exit).toBe(before);
  });
});

it("a simulation fails if a crashed worker's code throws after another worker resumes it", async () => {
  const { message } = await failureOf({
    faults: [{ at: 100, kind: 'worker-crash', target: 'w1', duration: 100 }],
    setup: () => ({ waiting: [] as (() => void)[] }),
    workers: [
      async ({ state }) => {
        if (state.waiting.length > 0) return;
        await new Promise<void>((resolve) => state.waiting.push(resolve));
        fail();
      },
      ({ clock, state }) => clock.sleep(500).then(state.waiting[0]),
    ],
  });
  expect(message).toContain('w1 failed with an error after its crash: planted');
});

it('simulate() refuses a generator function, whose body would never run', async () => {
  async function* generator() {
    yield fail();
  }
  for (const options of [{ workers: [generator] }, { workers: [() => {}], check: generator }]) {
    await expect(simulate({ ...QUIET, ...options })).rejects.toThrow('not a generator');
  }
});

it('a simulation suggests simulateGlobals when real randomness makes two runs differ', async () => {
  const { message } = await failureOf({ workers: [({ client }) => client.put(randomUUID(), '')] });
  expect(message).toMatch(/two runs differ.*the option simulateGlobals/);
});
