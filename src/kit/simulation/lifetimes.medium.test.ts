import { describe, expect, it, vi } from 'vitest';
import { QUIET } from '../../../test/cluster/sim/quiet.ts';
import { seededRandom } from '../../platform/random.ts';
import { Timeline } from '../../platform/timeline.ts';
import { FAULT_KINDS } from './fault-kinds.ts';
import { MemberFaults } from './member-faults.ts';
import { Network } from './network.ts';
import { planOf, type SimulationOptions, type SimulationWorker } from './options.ts';
import { Run } from './run.ts';
import type { ScheduledFault } from './schedule.ts';
import { simulate } from './simulate.ts';
import { Trace } from './trace.ts';

type Form = Omit<ScheduledFault, 'at' | 'duration'>;

const LATENCY_MS = 100;
const CRASH: Form = { kind: 'member-crash', target: 'm1' };
const PAUSE: Form = { kind: 'member-pause', target: 'm1' };
const ISOLATION: Form = { kind: 'member-partition', target: 'm1' };
const STALL: Form = { kind: 'disk', target: 'm1' };
const WORKER_PAUSE: Form = { kind: 'worker-pause', target: 'w1' };
const WORKER_CUT: Form = { kind: 'worker-partition', target: 'w1' };
const WORKER_CRASH: Form = { kind: 'worker-crash', target: 'w1' };
const OF_MEMBERS = [CRASH, PAUSE, ISOLATION, STALL];
/** The faults under which no write of `w1` at `m1` succeeds. */
const OUTAGES = [...OF_MEMBERS, WORKER_PAUSE, WORKER_CUT, WORKER_CRASH];
const SLOW_WORKER: Form = { kind: 'slow-network', target: 'w1', latency: LATENCY_MS };
const LATE: Form = { kind: 'late-delivery', target: 'w1' };
const EXITS: readonly unknown[] = ['disk errors', 'failed fsync'];
const FORMS: readonly Form[] = [
  ...OUTAGES,
  { ...SLOW_WORKER, latency: LATENCY_MS / 10 },
  { kind: 'slow-network', target: 'm1' },
  LATE,
  { kind: 'connection-reset', target: 'w1' },
  { kind: 'compaction' },
];

function during(form: Form, at: number, endMs: number): ScheduledFault {
  const isInstant = form.kind === 'connection-reset' || form.kind === 'compaction';
  return { ...form, at, ...(!isInstant && { duration: endMs - at }) };
}

/** Runs one worker that writes at `m1`. Times are measured from the start of the workers. */
async function play(faults: readonly ScheduledFault[], duration = 1700) {
  const writes: { readonly fromMs: number; readonly toMs: number }[] = [];
  let startMs: number | undefined;
  const worker: SimulationWorker = async ({ client, clock, signal }) => {
    startMs ??= clock.now();
    const nowMs = (): number => clock.now() - (startMs ?? 0);
    client.setEndpoints(client.endpoints.toSorted().slice(0, 1));
    for (; !signal.aborted; await clock.sleep(40)) {
      const fromMs = nowMs();
      await client.put('a', '', { timeoutMs: 450 }).then(
        () => writes.push({ fromMs, toMs: nowMs() }),
        () => {},
      );
    }
  };
  const plan = planOf({ duration, faults, workers: [worker] });
  const { failure, effective, trace } = await new Run(plan, 1, 'first').play();
  expect(failure).toBeNull();
  return { writes, notes: trace.notes, counted: plan.schedule.map((one) => effective.has(one)) };
}

describe('a simulated fault lasts for its scheduled duration', { timeout: 120_000 }, () => {
  const [FROM_MS, TO_MS] = [400, 1500];
  const OTHER_TIMES = {
    'ends during it': [200, 500],
    'lies within it': [500, 600],
    'ends as it starts': [200, FROM_MS],
  } as const;

  /** Checks that no write beats `fastestMs` under `long`, whenever each of `others` strikes. */
  async function expectToLast(long: Form, fastestMs: number, others: readonly Form[]) {
    for (const other of others) {
      for (const [when, [at, endMs]] of Object.entries(OTHER_TIMES)) {
        const faults = [during(other, at, endMs), during(long, FROM_MS, TO_MS)];
        const { writes, counted } = await play(faults);
        const what = `${JSON.stringify(other)} ${when}`;
        const within = writes.filter(({ fromMs, toMs }) => fromMs > FROM_MS && toMs < TO_MS - 1);
        const fast = within.filter(({ fromMs, toMs }) => toMs - fromMs < fastestMs);
        expect(writes[0]?.toMs, what).toBeLessThan(at);
        expect(fast, what).toEqual([]);
        // A member that exits after a disk error stays down for a random time, which hides a stall.
        if (!EXITS.includes(other.variant)) expect(counted[1], what).toBe(true);
      }
    }
  }

  it('in cases that cover every fault kind', () => {
    expect(new Set(FORMS.map(({ kind }) => kind))).toEqual(new Set(FAULT_KINDS));
  });

  it.each(OUTAGES)('when $kind is combined with each kind of fault', (long) =>
    expectToLast(long, Number.POSITIVE_INFINITY, FORMS),
  );

  it('when slow-network is combined with each kind of fault', () =>
    expectToLast(SLOW_WORKER, 2 * LATENCY_MS, FORMS));

  it('when late-delivery is combined with each other kind of fault', async () => {
    for (const other of FORMS.filter((form) => form !== LATE)) {
      const { notes } = await play([during(LATE, 100, 1100), during(other, 300, 600)], 4000);
      const atMs = (text: RegExp): number =>
        notes.find((note) => text.test(note.text))?.atMs ?? Number.NaN;
      expect(atMs(/late Put at/) - atMs(/is delivered/), other.kind).toBeGreaterThanOrEqual(1000);
    }
  });

  it.each(OF_MEMBERS)('when $kind is combined with its variants on any member', (long) => {
    const others = MemberFaults.variantsOf([long.kind]).flatMap((variant) =>
      ['m1', 'm2'].map((target) => ({ kind: long.kind, target, variant })),
    );
    return expectToLast(long, Number.POSITIVE_INFINITY, others);
  });

  it('when a blocked event loop is combined with a crash or a pause', () =>
    expectToLast(
      { kind: 'member-pause', target: 'm1', variant: 'blocked event loop' },
      Number.POSITIVE_INFINITY,
      [CRASH, PAUSE],
    ));

  it('when a crash during disk I/O outlasts a slow disk', async () => {
    const { writes, counted } = await play(
      [
        during({ kind: 'disk', target: 'm1', variant: 'slow disk' }, 100, 201),
        during({ kind: 'member-crash', target: 'm1', variant: 'kill during disk I/O' }, 200, 9000),
      ],
      6000,
    );
    expect(writes.filter(({ toMs }) => toMs > 4000 && toMs < 6000)).toEqual([]);
    expect(counted[1]).toBe(true);
  });

  it('when link faults overlap, and the worst loss and delay apply', async () => {
    const timeline = new Timeline();
    const network = new Network(timeline, seededRandom(1), new Trace(false));
    const link = network.link(1, 2);
    link.change({ lost: 100, delayMs: 5 }, 300);
    link.change({ lost: 10, delayMs: 50 }, 100);
    link.change({ isCut: true }, 200);
    for (const ms of [300, 100]) network.breakStreams(ms);
    const seen = [];
    for (const ms of [50, 150, 250, 350]) {
      await timeline.run(ms, () => false);
      seen.push([link.lost, link.delayMs, link.isCut, network.streamBreaksPer1000 > 0]);
    }
    expect(seen).toEqual([
      [100, 50, true, true],
      [100, 5, true, true],
      [100, 5, false, true],
      [0, 0.3, false, false],
    ]);
  });

  it.each(OUTAGES)('and writes resume after two consecutive $kind faults', async (form) => {
    const { writes, counted } = await play([during(form, 200, 400), during(form, 400, 600)], 4000);
    // A stall holds the operations that begin during it, so an earlier write ends with the first.
    const fromMs = form === STALL ? 400 : 200;
    expect(writes.find((write) => write.fromMs > fromMs)?.toMs).toBeGreaterThanOrEqual(599);
    expect(writes.filter(({ toMs }) => toMs > 600 && toMs < 3900)).not.toEqual([]);
    expect(counted).toEqual([true, true]);
  });
});

describe('the count of faults that had an effect', () => {
  const variants = MemberFaults.variantsOf(FAULT_KINDS).map((variant) => ({
    kind: MemberFaults.kindOf(variant),
    target: 'm1',
    variant,
  }));

  it.each([...FORMS, ...variants])('includes the scheduled fault %o', async (form) => {
    expect((await play([during(form, 100, 3000)], 3000)).counted).toEqual([true]);
  });

  it.each<[string, Form, Form]>([
    ['a crash of a worker that is down', WORKER_CRASH, WORKER_CRASH],
    ['a pause of a worker that is down', WORKER_CRASH, WORKER_PAUSE],
    ['a reset without a connection', WORKER_CRASH, { kind: 'connection-reset', target: 'w1' }],
    ['a stall of an unused disk', CRASH, STALL],
    ['errors of an unused disk', CRASH, { ...STALL, variant: 'disk errors' }],
    ['the isolation of a member that is down', CRASH, ISOLATION],
    ['latency on a link that is cut', WORKER_CUT, SLOW_WORKER],
    ['latency under a higher one', SLOW_WORKER, { ...SLOW_WORKER, latency: 5 }],
    ['a cut from an unused member', SLOW_WORKER, { ...WORKER_CUT, from: 'm2' }],
  ])('excludes %s', async (_, cover, hidden) => {
    const { counted } = await play([during(cover, 100, 1500), during(hidden, 400, 1000)]);
    expect(counted).toEqual([true, false]);
  });

  it('excludes a compaction that does not commit', async () => {
    const { counted, notes } = await play(
      [
        during({ kind: 'member-partition', target: 'leader' }, 100, 9000),
        { at: 200, kind: 'compaction' },
      ],
      6000,
    );
    expect(notes.map(({ text }) => text).join()).toContain('fault: compaction');
    expect(counted).toEqual([true, false]);
  });
});

it("the fault target 'leader' selects the newest leader, not a stale one", async () => {
  const pause = { kind: 'member-pause', target: 'leader' } as const;
  const { notes } = await play([during(pause, 100, 5000), during(pause, 4000, 5000)], 5000);
  const paused = notes.map(({ text }) => text).filter((text) => text.endsWith('fault: pause'));
  expect(new Set(paused).size).toBe(2);
});

describe('the check for ineffective simulations', () => {
  async function warningsOf(options: Partial<SimulationOptions>, worker: SimulationWorker) {
    using warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => undefined);
    const result = await simulate({ ...QUIET, workers: [worker], ...options });
    return { ...result, warnings: warn.mock.calls.map(([text]) => text) };
  }
  const reset = { at: 100, kind: 'connection-reset', target: 'w1' } as const;

  it('rejects a scheduled fault without an effect', async () => {
    const result = warningsOf({ faults: [reset] }, async ({ client, clock }) => {
      await clock.sleep(200);
      await client.get('a');
    });
    await expect(result).rejects.toThrow(/at: 100, .* had no effect/);
  });

  it('reports the seeds in which no worker made a call, and rejects if that is all of them', async () => {
    const setup: SimulationWorker = async ({ client }) => void (await client.get('a'));
    const idle = warningsOf({ seeds: 2, setup: setup as never, check: setup }, () => {});
    await expect(idle).rejects.toThrow('no worker made a call in any seed');
    const { seedsWithoutCalls } = await warningsOf({ seeds: 10 }, async (context) => {
      // A call after the faults are healed does not count.
      if (context.random() < 0.5) await context.clock.sleep('2s');
      await context.client.get('a');
    });
    expect(seedsWithoutCalls.length).toBeGreaterThan(0);
    expect(seedsWithoutCalls.length).toBeLessThan(10);
  });

  it('reports nothing if every fault had an effect and a worker made calls', async () => {
    const result = await warningsOf({ faults: [reset] }, async ({ client, clock }) => {
      await client.get('a');
      await clock.sleep(200);
    });
    expect(result).toMatchObject({ seedsWithoutCalls: [], warnings: [] });
    expect(result.faults).toEqual({ [reset.kind]: 1 });
  });
});
