/** The options of `simulate` that decide whether a simulation passes. */

import { describe, expect, it, onTestFinished, vi } from 'vitest';
import {
  op,
  type ScheduledFault,
  type SimulationContext,
  type SimulationOptions,
  simulate,
} from '../../index.ts';
import { seededRandom } from '../../platform/random.ts';
import { Timeline } from '../../platform/timeline.ts';
import { Replica } from '../../replica/replica.ts';
import { SimulatedCluster } from './cluster.ts';
import { FAULT_KINDS, type SimulationFault } from './fault-kinds.ts';
import { Injector } from './injector.ts';
import { MemberFaults } from './member-faults.ts';
import { planOf } from './options.ts';
import { startRandomFaults } from './random-faults.ts';
import type { Fault } from './schedule.ts';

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

it('by default runs three members for 30 s, with a timeout of two minutes', () => {
  const defaults = { members: 3, durationMs: 30_000, timeoutMs: 120_000 };
  expect(planOf({ workers: [put] })).toMatchObject(defaults);
});

it.each<[SimulationOptions['faults'], SimulationFault[], number]>([
  [undefined, [], 0],
  ['all', [], 0],
  [FAULT_KINDS.filter((kind) => kind !== 'disk'), ['disk'], 0],
  [['late-delivery', { at: 0, kind: 'compaction' }, 'all', { at: 5, kind: 'compaction' }], [], 2],
])('the faults %j leave out only %j, and schedule %d', (faults, omitted, scheduled) => {
  const plan = planOf({ faults, workers: [put] });
  expect(FAULT_KINDS.filter((kind) => !plan.faults.includes(kind))).toEqual(omitted);
  expect(plan.schedule).toHaveLength(scheduled);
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
  async function endsOf(...given: ScheduledFault[]) {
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
    const faults = given.map((fault) => ({ target: 'w2', ...fault }));
    await simulate({ ...AFTER_SETUP, faults, workers: [put, worker, put] });
    return ends;
  }

  const kind = 'worker-pause';
  it.each<[ScheduledFault, number[]]>([
    [{ kind, at: 900, duration: 450 }, [0, 13, 20]],
    [{ kind, at: 900, duration: '1h' }, [0, 30, 30]],
    [{ kind, at: 0, on: 'Put', duration: 450 }, [0, 14, 20]],
    [{ kind, at: 0, on: 'Range', duration: 450 }, [4, 10, 20]],
    [{ kind, at: 500, on: 'Range', duration: 450 }, [0, 10, 24]],
    [{ kind, at: 0, after: 'Put', duration: 1250 }, [0, 10, 22]],
    [{ kind: 'slow-network', at: 900, duration: 900, latency: 120 }, [0, 12, 20]],
    [{ kind: 'slow-network', at: 900, duration: 900 }, [0, 15, 20]],
    [{ kind: 'member-pause', target: 'm1', at: 900, duration: 450 }, [0, 13, 20]],
    [
      { kind: 'member-pause', variant: 'blocked event loop', target: 'm1', at: 900, duration: 450 },
      [0, 13, 20],
    ],
  ])('the fault %j delays the calls of its target to %j', async (fault, ends) => {
    expect(await endsOf(fault)).toEqual(ends);
  });

  it.each<[Partial<ScheduledFault>, Partial<ScheduledFault>, number[]]>([
    [{ at: 800, duration: 750 }, { at: 900, duration: 200 }, [0, 15, 20]],
    [{ at: 0, on: 'Put', duration: 10 }, { at: 0, on: 'Put', duration: 450 }, [0, 14, 20]],
    [
      { kind: 'slow-network', at: 800, duration: 900, latency: 220 },
      // It outlasts the stronger one, because a fault that is always hidden is refused.
      { kind: 'slow-network', at: 900, duration: 1900, latency: 20 },
      [0, 14, 20],
    ],
    [
      { kind: 'disk', target: 'm1', at: 800, duration: 750 },
      { kind: 'disk', target: 'm1', at: 900, duration: 200 },
      [0, 15, 20],
    ],
  ])('of the overlapping faults %j and %j, the stronger counts', async (first, second, ends) => {
    onTestFinished(() => void vi.restoreAllMocks());
    const faults = [first, second].map((fault) => ({ kind, at: 0, ...fault }) as const);
    expect(await endsOf(...faults)).toEqual(ends);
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
  const warnings = () => vi.mocked(process.emitWarning).mock.calls.join('\n');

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
    // The calls of `setup` do not count.
    const setup = ({ client }: SimulationContext) => client.get('a').then(() => undefined);
    await simulate({ ...QUIET, seed: 6, setup, workers });
    return simulate({ ...QUIET, seed: 5, seeds: 3, faults, setup, workers });
  }

  it('the others are reported as without calls', async () => {
    expect(await resultOf()).toMatchObject({ seedsWithoutCalls: [5, 7] });
    expect(warnings()).toContain('no worker made a call in seeds 5, 7');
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
    expect(await resultOf(inOneSeed, withOneEffect)).toMatchObject({
      faults: { 'worker-pause': 1, 'connection-reset': 1 },
    });
    await expect(resultOf(inOneSeed, withoutEffect, withOneEffect)).rejects.toThrow(
      /slow-network.* had no effect in any seed/,
    );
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
  ['process.hrtime()', () => process.hrtime()],
  ['process.hrtime.bigint()', () => process.hrtime.bigint()],
  ['process.uptime()', () => process.uptime()],
  ['AbortSignal.timeout()', () => AbortSignal.timeout(1)],
  ['crypto.randomUUID()', () => crypto.randomUUID()],
  ['crypto.getRandomValues()', () => crypto.getRandomValues(new Uint8Array(1))],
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
  expect(result).toMatchObject({ faults: { compaction: 2 } });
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

it('a crashed worker stays down until its longest crash ends, and its next run must return too', async () => {
  const crash = { kind: 'worker-crash', target: 'w1' } as const;
  const faults = [
    { ...crash, at: 100, duration: 200 },
    { ...crash, at: 150, duration: 500 },
    { ...crash, at: 200, duration: 10 },
  ];
  let starts: number[] = [];
  const setup = () => {
    starts = [];
    return undefined;
  };
  const worker = ({ clock, signal }: SimulationContext) =>
    clock.sleep('1h', starts.push(clock.now()) === 1 ? { signal } : {});
  const options = { ...QUIET, seed: 1, timeout: 100, shrink: false, setup, faults };
  await expect(simulate({ ...options, workers: [worker] })).rejects.toThrow('w1 did not return');
  expect(starts.map((ms) => ms - Number(starts[0]))).toEqual([0, expect.closeTo(650, -1)]);
});

it('each late-delivery fault takes one write of any kind, which arrives even after the workers return', async () => {
  const late = { at: 0, kind: 'late-delivery', target: 'w1' } as const;
  const faults = [
    { ...late, on: 'Put', duration: 3000 },
    ...Array.from({ length: 5 }, () => ({ ...late, duration: 40 })),
  ];
  const worker = async ({ client }: SimulationContext) => {
    const { rpc } = client;
    await client.get('a');
    for (const write of [
      () => client.delete('a'),
      () => client.txn().do(op.put('a', 'txn')).commit(),
      () => rpc.compact({ revision: 1 }),
      // Without a deadline, the client would retry the grant.
      () => rpc.leaseGrant({ ttl: 60 }, { timeoutMs: 5 }),
      () => rpc.leaseRevoke({ id: 7n }),
      () => client.put('a', 'late'),
    ]) {
      await write().catch(() => {});
    }
    await client.put('a', 'prompt');
  };
  const check = async ({ client }: SimulationContext) => (await client.get('a')) === 'late';
  const options = { ...QUIET, seed: 1, duration: '5s', faults, workers: [worker], check };
  const { timeline } = await simulate(options);
  expect(
    timeline
      .join()
      .match(/\w+(?= is delivered)|\d+ ms late/g)
      ?.join(' '),
  ).toBe(
    'DeleteRange 40 ms late Txn 40 ms late Compact 40 ms late LeaseGrant 40 ms late ' +
      'LeaseRevoke 40 ms late Put 3000 ms late',
  );
});

it("a reset fails the calls of all the worker's clients, which keep their options and deadlines", async () => {
  const faults = [
    { at: 100, kind: 'member-pause', target: 'm1', duration: 800 },
    { at: 500, kind: 'connection-reset', target: 'w1' },
  ] as const;
  const worker = async ({ client, connect, clock }: SimulationContext) => {
    const [other, hasty] = [connect(), connect({ timeoutMs: 150 })];
    await Promise.all([client, other, hasty].map((one) => one.get('a')));
    const startMs = clock.now();
    await clock.sleep(200);
    const calls = [
      client.put('a', ''),
      other.put('a', ''),
      hasty.put('a', ''),
      client.put('a', '', { signal: clock.timeout(50) }),
    ];
    const failedMs = await Promise.all(
      calls.map((call) => call.catch(() => clock.now() - startMs)),
    );
    expect(failedMs).toEqual([500, 500, 350, 250].map((ms) => expect.closeTo(ms, -1.5)));
  };
  await simulate({ ...QUIET, seed: 1, faults, workers: [worker] });
});

it("with behaveAs '3.7', a write times out if a follower's leader crashes", async () => {
  const faults = [{ at: 100, kind: 'member-crash', target: 'leader' }] as const;
  const worker = async ({ connect, clock }: SimulationContext) => {
    const client = connect({ timeoutMs: 20_000 });
    const statuses = client.endpoints.map((endpoint) => client.rpc.status({}, { endpoint }));
    const isFollower = (await Promise.all(statuses)).map((s) => s.header?.memberId !== s.leader);
    client.setEndpoints(client.endpoints.filter((_, i) => isFollower[i]));
    await clock.sleep(100);
    await client.put('a', '');
  };
  const options = { members: 3, seed: 1, shrink: false, faults, workers: [worker] };
  await expect(simulate({ ...options, behaveAs: '3.7' })).rejects.toThrow('request timed out');
});

describe('in a cluster of three that has not started, with the worker at address 4', () => {
  /** Returns the links, such as `21` from m2 to m1, that are cut or slow just before and after 7 s. */
  function linksUnder(given: Omit<ScheduledFault, 'at'>): string[] {
    const faults = [{ at: 0, duration: '7s', ...given }];
    const { schedule, durationMs } = planOf({ faults, workers: [put] });
    const cluster = new SimulatedCluster({
      ...{ seed: 1, random: seededRandom(1), initialMembers: 3, machines: 3, settings: {} },
      ...{ flushMs: 0, lateMsMax: 0, isStorm: false, isVerbose: false },
    });
    const { network, timeline } = cluster;
    const worker = { name: 'w1', number: 4, isActive: true, note() {} };
    const injector = new Injector(cluster, [worker as never], durationMs);
    for (const fault of schedule) injector.add(fault);
    const links = [1, 2, 3, 4].flatMap((from) => [1, 2, 3, 4].map((to) => [from, to] as const));
    const stateOf = ([from, to]: readonly [number, number]): string => {
      const { isCut, lost, repeated, delayMs, jitterMs } = network.link(from, to);
      return [isCut, lost, repeated, delayMs, jitterMs].join();
    };
    const healthy = stateOf([1, 2]);
    return [6990, 7010].map((ms) => {
      while (timeline.runNext(ms));
      return links.flatMap((link) => (stateOf(link) === healthy ? [] : link.join(''))).join(' ');
    });
  }

  it.each<[Omit<ScheduledFault, 'at'>, unknown]>([
    [{ kind: 'worker-partition', target: 'w1' }, '14 24 34 41 42 43'],
    [{ kind: 'worker-partition', target: 'w1', from: 'm2' }, '24 42'],
    [{ kind: 'slow-network', target: 'w1' }, '14 24 34 41 42 43'],
    [{ kind: 'slow-network', target: 'm2' }, '12 21 23 32'],
    [{ kind: 'slow-network', target: 'm2', variant: 'bad network' }, '12 13 21 23 31 32'],
    [{ kind: 'member-partition', target: 'm2' }, '12 21 23 32'],
    [
      { kind: 'member-partition', target: 'm2', variant: 'one-way cut' },
      expect.stringMatching(/^(2\d ?)+$|^(\d2 ?)+$/),
    ],
    [
      { kind: 'member-partition', target: 'm2', variant: 'network split' },
      expect.stringMatching(/^(\d\d ?){4}$/),
    ],
  ])('the fault %j affects exactly its links, for its duration', (fault, links) => {
    expect(linksUnder(fault)).toEqual([links, '']);
  });
});

it('a crash of all members keeps each one down, also if it was down already', async () => {
  const crash = { kind: 'member-crash', target: 'm2', variant: 'crash of all members' } as const;
  const faults = [
    { ...crash, at: 0, duration: 100 },
    { ...crash, at: 50, duration: 6500 },
  ];
  const worker = async ({ client, clock }: SimulationContext) => {
    await clock.sleep(6400);
    for (const endpoint of client.endpoints) {
      const read = client.get('a', { endpoint, serializable: true, timeoutMs: 20 });
      await expect(read).rejects.toThrow();
    }
  };
  await simulate({ ...QUIET, members: 2, seed: 1, duration: '7s', faults, workers: [worker] });
});

it('random faults of every kind, variant and target strike over the seeds, up to the end', () => {
  const faults: Fault[] = [];
  for (let seed = 1; seed <= 100; seed++) {
    const timeline = new Timeline();
    const machines = ['m1', 'm2', 'm3'].map((name) => ({ name }));
    const worker = { name: 'w1' };
    const injector = {
      ...{ cluster: { machines, leader: machines[0] }, workers: [worker], durationMs: 60_000 },
      get nowMs() {
        return timeline.nowMs;
      },
      at: (ms: number, fn: () => void) => timeline.at(Math.max(ms, timeline.nowMs), fn),
      inject: (fault: Fault) => faults.push(fault),
      add: (fault: Fault) => faults.push(fault),
    } as unknown as Injector;
    startRandomFaults(injector, FAULT_KINDS, seededRandom(seed));
    for (let ms = 0; ms < 60_000; ms += 1000) {
      while (timeline.runNext(ms));
      for (const moment of ['request', 'response', 'arrival'] as const) {
        injector.onMoment(worker as never, moment, 'Put');
      }
    }
  }
  const late = faults.filter(({ at }) => at > 45_000);
  const seen = (field: keyof Fault) => new Set(late.flatMap((fault) => fault[field] ?? []));
  expect(seen('kind')).toEqual(new Set(FAULT_KINDS));
  expect(seen('variant')).toEqual(new Set(MemberFaults.variantsOf(FAULT_KINDS)));
  expect(seen('target')).toEqual(new Set(['leader', 'm2', 'm3', 'w1']));
  expect([seen('on').size, seen('after').size, seen('from').size]).toEqual([1, 1, 3]);
  const ofWorker = late.filter(({ target }) => target === 'w1');
  const longestOf = (kind: SimulationFault, among: Fault[]) =>
    Math.max(...among.map((fault) => (fault.kind === kind && fault.duration) || 0));
  const workerKinds = new Set(ofWorker.map(({ kind }) => kind));
  expect(workerKinds.size).toBe(6);
  // A pause must be able to outlast a lease, and a member's fault an election.
  expect(longestOf('worker-pause', ofWorker)).toBeGreaterThan(20_000);
  for (const kind of ['member-crash', 'member-pause', 'member-partition', 'disk'] as const) {
    expect(longestOf(kind, late)).toBeGreaterThan(3000);
  }
});

it('a schedule does not replace the random faults', async () => {
  const faults = [
    { at: 0, kind: 'worker-pause', target: 'w1', duration: 10 },
    'compaction',
  ] as const;
  const worker = async (context: SimulationContext) => {
    while (!context.signal.aborted) await put(context).then(() => context.clock.sleep('5s'));
  };
  const result = await simulate({ ...QUIET, seed: 1, duration: '15s', faults, workers: [worker] });
  expect(result.faults.compaction).toBeGreaterThan(0);
});

it.each([1, 3])('a signal that is aborted in run %d of 3 rejects the simulation', async (last) => {
  const controller = new AbortController();
  const { signal } = controller;
  let runs = 0;
  const check = () => void (++runs === last && controller.abort('stopped'));
  // The first seed runs twice.
  const options = { ...QUIET, seed: 1, seeds: 2, signal, workers: [put], check };
  await expect(simulate(options)).rejects.toBe('stopped');
  expect(runs).toBe(last);
});

describe('a fault of 7 s at m2, in a cluster whose leader is m3', () => {
  function inject(variant: string) {
    const cluster = new SimulatedCluster({
      ...{ seed: 1, random: seededRandom(1), initialMembers: 3, machines: 3, settings: {} },
      ...{ flushMs: 0, lateMsMax: 0, isStorm: false, isVerbose: false },
    });
    const { machines, network, timeline } = cluster;
    const effects = new Set<string>();
    for (const machine of machines) {
      const note = (what: string) => () => void effects.add(`${machine.name} ${what}`);
      const proc = {
        pause: note('paused'),
        resume: () => effects.delete(`${machine.name} paused`),
      };
      const running = { replica: { isLeader: machine.name === 'm3' } };
      Object.defineProperties(machine, { proc: { value: proc }, running: { value: running } });
      Object.assign(machine, {
        ...{ kill: note('killed'), losePower: note('without power'), stop: note('stopped') },
        interruptAfter: (_operations: number, how: string) => note(`awaits ${how}`)(),
      });
      machine.disk.failNextSync = note('fails a sync');
    }
    new MemberFaults(cluster, seededRandom(1), 7000).inject(variant, machines[1] as never);
    return (ms: number): string => {
      while (timeline.runNext(ms));
      const lasting = machines.flatMap(({ name, number, disk }) => [
        disk.latencyMs >= 20 ? `${name} slow` : [],
        disk.failsOneIn > 0 ? `${name} failing` : [],
        number !== 1 && network.link(1, number).isCut ? `${name} cut from m1` : [],
      ]);
      return [...effects, ...lasting.flat()].join(', ');
    };
  }
  const all = (what: string) => `m1 ${what}, m2 ${what}, m3 ${what}`;

  it.each([
    ['kill', 'm2 killed'],
    ['power loss', 'm2 without power'],
    ['stop', 'm2 stopped'],
    ['kill during disk I/O', 'm2 awaits kill'],
    ['power loss during disk I/O', 'm2 awaits power loss'],
    ['kill, then power loss', `${all('awaits kill')}, ${all('without power')}`],
    ['failed fsync', 'm2 fails a sync, m2 without power'],
  ])('of the variant %s has the effect: %s', (variant, effect) => {
    expect(inject(variant)(6990)).toBe(effect);
  });

  it.each([
    ['pause of all members', all('paused')],
    ['leader cut off', 'm3 cut from m1'],
    ['slow disk', 'm2 slow'],
    ['disk errors', 'm2 failing'],
  ])('of the variant %s lasts to its end: %s', (variant, effect) => {
    expect([0, 6990, 7010].map(inject(variant))).toEqual([effect, effect, '']);
  });
});
