/** The options of `simulate` that decide whether a simulation passes. */

import { expect, it } from 'vitest';
import { type SimulationContext, simulate } from '../../index.ts';

const QUIET = { members: 1, faults: [], duration: '1s', behaveAs: 'etcd-node' } as const;
const put = ({ client }: SimulationContext) => client.put('a', '1');

it('runs every seed from seed on, up to the last of seeds and no further', async () => {
  const draws: number[] = [];
  const draw = (context: SimulationContext) => {
    draws.push(context.random());
    return put(context);
  };
  await simulate({ ...QUIET, seed: 7, workers: [draw] });
  const failsInSeed7 = (context: SimulationContext) =>
    context.random() === draws[0] ? context.fail('found') : put(context);
  const options = { ...QUIET, seed: 5, workers: [failsInSeed7] };
  expect(await simulate({ ...options, seeds: 2 })).toMatchObject({ seeds: 2 });
  await expect(simulate({ ...options, seeds: 3 })).rejects.toMatchObject({ seed: 7 });
});

it('gives the last worker timeout to return, counted from the end of duration', async () => {
  const sleeps = (duration: string) => ({
    ...QUIET,
    duration: '2s',
    timeout: '3s',
    seed: 1,
    workers: { quick: put, slow: ({ clock }: SimulationContext) => clock.sleep(duration) },
  });
  expect(await simulate(sleeps('4900ms'))).toMatchObject({ seeds: 1 });
  await expect(simulate(sleeps('5100ms'))).rejects.toThrow('slow did not return within 3 s');
});

it('fails if check returns false, but not if it returns nothing', async () => {
  const options = { ...QUIET, seed: 1, workers: [put] };
  expect(await simulate({ ...options, check: () => undefined })).toMatchObject({ seeds: 1 });
  await expect(simulate({ ...options, check: async () => false })).rejects.toThrow(
    'returned false',
  );
});

it('fails if one scheduled fault is never injected, although those around it are', async () => {
  const fault = { at: 0, kind: 'worker-pause', target: 'w1', duration: 10 } as const;
  const worker = async (context: SimulationContext) => {
    await put(context);
    await context.client.get('a');
    await put(context);
  };
  const faults = ['Put', 'Compact', 'Range'].map((on) => ({ ...fault, on }));
  await expect(simulate({ ...QUIET, seed: 1, faults, workers: [worker] })).rejects.toThrow(
    /no seed injected the fault .*Compact/,
  );
});

it('starts as many members as members says', async () => {
  const check = async ({ client }: SimulationContext) =>
    (await client.rpc.memberList({})).members.length === 2;
  expect(await simulate({ ...QUIET, members: 2, seed: 1, workers: [put], check })).toMatchObject({
    seeds: 1,
  });
});

it('fails a worker that reads the real clock, unless simulateGlobals is set', async () => {
  const worker = ({ client }: SimulationContext) => client.put('a', String(Date.now()));
  const options = { ...QUIET, seed: 1, workers: [put, worker] };
  expect(await simulate({ ...options, simulateGlobals: true })).toMatchObject({ seeds: 1 });
  await expect(simulate(options)).rejects.toMatchObject({ isNondeterministic: true });
});
