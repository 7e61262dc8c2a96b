import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { failureOf, QUIET } from '../../../test/cluster/sim/quiet.ts';
import type { SimulationContext, SimulationWorker } from './options.ts';
import { simulate } from './simulate.ts';

const signal = AbortSignal.abort();

it.each<[string, (context: SimulationContext) => Promise<unknown>]>([
  ['a call with an aborted signal', ({ client }) => client.get('a', { signal })],
  ['a call with a bad argument', ({ client }) => client.lease(0.5)],
  ['clock.sleep', ({ clock }) => clock.sleep(1, { signal })],
  ['a promised timer', () => sleep(1, null, { signal })],
])(
  'a simulation fails and names the worker if that worker retries %s forever',
  { timeout: 120_000 },
  async (_, call) => {
    const spinner: SimulationWorker = async (context) => {
      for (;;) await call(context).catch(() => {});
    };
    const error = await failureOf({ simulateGlobals: true, workers: { idler() {}, spinner } });
    expect(error.message).toMatch(
      /^seed 1: spinner failed: it loops on calls without letting time/,
    );
  },
);

it('a simulation fails and names the worker if that worker busy-waits on the clock', {
  timeout: 120_000,
}, async () => {
  const spinner: SimulationWorker = ({ clock }) => {
    for (const end = clock.now() + 1; clock.now() < end;);
  };
  expect((await failureOf({ workers: { spinner } })).message).toContain('spinner failed: it polls');
});

it('a simulation does not mistake 60,000 client method calls at one instant for an endless loop', {
  timeout: 120_000,
}, async () => {
  const worker: SimulationWorker = ({ client }) => {
    for (let i = 0; i < 60_000; i++) client.txn();
    return client.put('a', '');
  };
  const { timeline } = await simulate({ ...QUIET, workers: [worker] });
  expect(timeline.join()).toContain('Put at m1 finished');
});
