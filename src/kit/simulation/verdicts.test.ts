/** The options of `simulate` that decide whether a simulation passes. */

import { describe, expect, it, onTestFinished, vi } from 'vitest';
import {
  type ScheduledFault,
  type SimulationContext,
  type SimulationOptions,
  simulate,
} from '../../index.ts';
import { Replica } from '../../replica/replica.ts';
import { planOf } from './options.ts';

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

it.each([
  [{}, 1, 100],
  [{ seed: 0 }, 0, 1],
  [{ seed: 9 }, 9, 1],
  [{ seeds: 4 }, 1, 4],
])('with %j begins at seed %d and runs %d', (options, seed, seeds) => {
  expect(planOf({ ...options, workers: [put] })).toMatchObject({ seed, seeds });
});

describe.each([
  [2000, 3000],
  [3000, 2000],
])('with a duration of %d ms and a timeout of %d ms', (duration, timeout) => {
  it.each(['setup', 'middle', 'check'])('%s may take the timeout, but no longer', async (slow) => {
    const taking = (ms: number) => {
      const step = async ({ name, clock }: SimulationContext) => {
        // A worker's timeout begins at the end of the duration.
        await clock.sleep(name !== slow ? 500 : ms + (name === 'middle' ? duration : 0));
        return undefined;
      };
      const workers = { first: put, middle: step, last: put };
      return simulate({ ...QUIET, seed: 1, duration, timeout, setup: step, workers, check: step });
    };
    expect(await taking(timeout - 100)).toMatchObject({ seeds: 1 });
    await expect(taking(timeout + 100)).rejects.toThrow(`${slow} did not return within`);
  });
});

it.each(['setup', 'first', 'middle', 'last', 'check'])(
  'fails by an error in %s that comes up to two seconds after the end',
  async (culprit) => {
    const step = (context: SimulationContext) => {
      const late = () => context.fail('too late');
      if (context.name === culprit)
        context.clock
          .sleep(1900)
          .then(late)
          .catch(() => {});
      return put(context).then(() => undefined);
    };
    const workers = { first: step, middle: step, last: step };
    const options = { ...QUIET, seed: 1, shrink: false, setup: step, workers, check: step };
    await expect(simulate(options)).rejects.toThrow(`${culprit} failed: too late`);
  },
);

it("passes a worker that throws its signal's reason, but not one that throws another error then", async () => {
  const throwing = (error: (signal: AbortSignal) => unknown) => {
    const worker = async ({ clock, signal }: SimulationContext) => {
      await clock.sleep('1h', { signal }).catch(() => Promise.reject(error(signal)));
    };
    return simulate({ ...QUIET, seed: 1, workers: [put, worker] });
  };
  expect(await throwing(({ reason }) => reason)).toMatchObject({ seeds: 1 });
  const others = [new Error('other'), Object.assign(new Error('other'), { code: 'ABORT_ERR' })];
  for (const other of others) await expect(throwing(() => other)).rejects.toThrow('other');
});

it('replays the first seed, whatever its number, and a later one that fails', async () => {
  const failingIn = (run: number, seeds: number) => {
    let runs = 0;
    const worker = (context: SimulationContext) => (++runs === run ? context.fail() : put(context));
    return simulate({ ...QUIET, seed: 5, seeds, workers: [worker] });
  };
  await expect(failingIn(2, 2)).rejects.toMatchObject({ seed: 5, isNondeterministic: true });
  await expect(failingIn(3, 3)).rejects.toMatchObject({ seed: 6, isNondeterministic: true });
});

describe('after a setup that takes longer than the duration', () => {
  const AFTER_SETUP = {
    ...QUIET,
    seed: 1,
    duration: '3s',
    setup: ({ clock }: SimulationContext) => clock.sleep('4s').then(() => undefined),
  };

  /** When each call of w2 ends, in tenths of a second. It reads, writes and reads a second apart. */
  async function endsOf(
    fault: Omit<ScheduledFault, 'target'>,
    more: Partial<SimulationOptions> = {},
  ) {
    let ends: number[] = [];
    const worker = async ({ client, clock }: SimulationContext) => {
      const startMs = clock.now();
      ends = [];
      for (const [second, call] of [
        () => client.get('a'),
        () => client.put('b', ''),
        () => client.get('a'),
      ].entries()) {
        await clock.sleep(Math.max(0, startMs + 1000 * second - clock.now()));
        await call();
        ends.push(Math.floor((clock.now() - startMs) / 100));
      }
    };
    const faults = [{ ...fault, target: 'w2' }];
    await simulate({ ...AFTER_SETUP, ...more, faults, workers: [put, worker, put] });
    return ends;
  }

  const kind = 'worker-pause';
  it.each<[Omit<ScheduledFault, 'target'>, number[]]>([
    [{ kind, at: 900, duration: 450 }, [0, 13, 20]],
    [{ kind, at: 900, duration: '1h' }, [0, 30, 30]],
    [{ kind, at: 0, on: 'Put', duration: 450 }, [0, 14, 20]],
    [{ kind, at: 0, on: 'Range', duration: 450 }, [4, 10, 20]],
    [{ kind, at: 500, on: 'Range', duration: 450 }, [0, 10, 24]],
    [{ kind, at: 0, after: 'Put', duration: 1250 }, [0, 10, 22]],
    [{ kind: 'slow-network', at: 900, duration: 900, latency: 120 }, [0, 12, 20]],
    [{ kind: 'slow-network', at: 900, duration: 900 }, [0, 15, 20]],
  ])('the fault %j delays the calls of its target to %j', async (fault, ends) => {
    expect(await endsOf(fault)).toEqual(ends);
  });

  it('the workers get the whole duration, also beside one that has returned', async () => {
    let tookMs = 0;
    const worker = async ({ clock, signal }: SimulationContext) => {
      const startMs = clock.now();
      await clock.sleep('1h', { signal }).catch(() => {});
      tookMs = clock.now() - startMs;
    };
    await simulate({ ...AFTER_SETUP, workers: [put, worker, put] });
    expect(tookMs).toBe(3000);
  });

  it('random faults strike every worker', async () => {
    const worker = async (context: SimulationContext) => {
      while (!context.signal.aborted) await put(context).then(() => context.clock.sleep(500));
    };
    const options = {
      ...AFTER_SETUP,
      duration: '20s',
      setup: ({ clock }: SimulationContext) => clock.sleep('21s').then(() => undefined),
    };
    const { timeline } = await simulate({
      ...options,
      faults: [kind],
      workers: [worker, worker, worker],
    });
    const paused = timeline.flatMap((line) => /(w\d) fault: paused/.exec(line)?.[1] ?? []);
    expect(new Set(paused)).toEqual(new Set(['w1', 'w2', 'w3']));
  });
});

it('runs check only once a late write has arrived and a crashed member serves again', async () => {
  const faults = [
    { at: 0, kind: 'late-delivery', target: 'w1', duration: 800 },
    { at: 900, kind: 'member-crash', target: 'm2', duration: '1h' },
  ] as const;
  const worker = async (context: SimulationContext) => {
    await put(context).catch(() => {});
    await context.clock.sleep(950);
  };
  const check = async ({ client }: SimulationContext) => {
    const read = (endpoint: string) =>
      client.get('a', { endpoint, serializable: true, timeoutMs: 20 });
    expect(await Promise.all(client.endpoints.map(read))).toEqual(['1', '1', '1']);
  };
  const { timeline } = await simulate({
    ...QUIET,
    members: 3,
    seed: 1,
    faults,
    workers: [worker],
    check,
  });
  expect(timeline.filter((line) => / m\d fault: /.test(line))).toEqual([
    expect.stringContaining(' m2 '),
  ]);
});

describe('over the seeds 5 to 7, of which only the sixth makes a call', () => {
  async function resultOf(...faults: ScheduledFault[]) {
    vi.spyOn(process, 'emitWarning').mockReturnValue();
    onTestFinished(() => void vi.restoreAllMocks());
    let wanted: number | undefined;
    const worker = async (context: SimulationContext) => {
      const draw = context.random();
      wanted ??= draw;
      if (draw === wanted) await put(context);
      await context.clock.sleep('1h', { signal: context.signal });
    };
    const workers = [() => {}, worker, () => {}];
    await simulate({ ...QUIET, seed: 6, workers });
    return simulate({ ...QUIET, seed: 5, seeds: 3, faults, workers });
  }

  it('the others are reported as without calls', async () => {
    expect(await resultOf()).toMatchObject({ seedsWithoutCalls: [5, 7] });
  });

  it('a fault counts if any seed injects it, or gives it an effect', async () => {
    const inOneSeed = {
      at: 0,
      kind: 'worker-pause',
      target: 'w2',
      on: 'Put',
      duration: 10,
    } as const;
    const withOneEffect = { at: 500, kind: 'connection-reset', target: 'w2' } as const;
    const withoutEffect = { at: 600, kind: 'slow-network', target: 'w2', duration: 10 } as const;
    expect(await resultOf(inOneSeed, withoutEffect, withOneEffect)).toMatchObject({
      faults: { 'worker-pause': 1, 'connection-reset': 1, 'slow-network': 0 },
      faultsWithoutEffect: [withoutEffect],
    });
  });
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

it.each<[string, () => unknown]>([
  ['Date()', () => Date()],
  ['new Date()', () => new Date()],
  ['Math.random()', () => Math.random()],
  ['performance.now()', () => performance.now()],
  ['crypto.randomUUID()', () => crypto.randomUUID()],
  ['fetch()', () => fetch('data:,').catch(() => {})],
])('fails a worker that calls %s, even if the result changes nothing', async (name, escapes) => {
  const worker = async (context: SimulationContext) => {
    // A date with an argument is deterministic.
    await context.client.put('a', new Date(Date.UTC(2020)).toISOString());
    void escapes();
  };
  const simulation = simulate({ ...QUIET, seed: 1, shrink: false, workers: [worker] });
  await expect(simulation).rejects.toThrow(`: ${name} is not simulated`);
});

it('a fault finds the leader or a follower, and waits for a leader if there is none', async () => {
  const faults = [
    { at: 100, kind: 'member-crash', target: 'follower', duration: 10 },
    { at: 500, kind: 'member-crash', target: 'leader', duration: '1h' },
    { at: 510, kind: 'member-crash', target: 'leader', duration: '1h' },
  ] as const;
  let leader = '';
  const worker = async ({ client, clock, signal }: SimulationContext) => {
    const [status, { members }] = [await client.rpc.status({}), await client.rpc.memberList({})];
    leader = members.find(({ id }) => id === status.leader)?.name ?? '';
    await clock.sleep('1h', { signal });
  };
  const options = { ...QUIET, members: 3, seed: 1, duration: '4s', faults, workers: [worker] };
  const { timeline } = await simulate(options);
  const crashed = timeline.flatMap((line) => / (m\d) fault: /.exec(line)?.[1] ?? []);
  expect(crashed.map((name) => name === leader)).toEqual([false, true, false]);
});

it('each compaction fault compacts up to the revision of its moment', async () => {
  const faults = [100, 300].map((at) => ({ at, kind: 'compaction' as const }));
  const worker = async (context: SimulationContext) => {
    for (let i = 0; i < 3; i++) await put(context).then(() => context.clock.sleep(200));
  };
  const check = async ({ client }: SimulationContext) => {
    await expect(client.get('a', { revision: 2 })).rejects.toThrow('compacted');
    expect(await client.get('a', { revision: 3 })).toBe('1');
  };
  const result = await simulate({ ...QUIET, seed: 1, faults, workers: [worker], check });
  expect(result).toMatchObject({ faults: { compaction: 2 }, faultsWithoutEffect: [] });
});

it('fails if the cluster does not recover, although every worker has returned', async () => {
  // Once the worker has run, no linearizable read completes.
  onTestFinished(() => void vi.restoreAllMocks());
  const barrier = vi.spyOn(Replica.prototype, 'readBarrier');
  const setup = () => void barrier.mockReset();
  const worker = async (context: SimulationContext) => {
    await put(context);
    barrier.mockImplementation(() => new Promise(() => {}));
  };
  const options = { ...QUIET, seed: 1, shrink: false, setup, workers: [worker], check: () => true };
  await expect(simulate(options)).rejects.toThrow('the cluster did not recover');
});
