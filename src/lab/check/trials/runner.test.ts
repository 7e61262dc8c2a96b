import { expect, it, onTestFinished, vi } from 'vitest';
import {
  clusterOf,
  DEMANDS,
  FAILOVER,
  SPLIT,
  trialOf,
} from '../../../../test/support/lab-result.ts';
import { failuresFor, jobsFor, labsThatFit } from '../plan.ts';
import { findingsOf } from '../report/report.ts';
import { NotFormed } from '../sandboxed/formation.ts';
import { Runner } from './runner.ts';
import type { Trial } from './trial.ts';

const run = vi.hoisted(() => vi.fn());
const startLab = vi.hoisted(() => vi.fn());
vi.mock('../../scenario/temporary.ts', () => ({
  withLab: async (_options: unknown, _around: unknown, work: () => Promise<void>) => {
    startLab();
    await work();
  },
}));
vi.mock('./trial.ts', async (original) => ({
  ...(await original<object>()),
  runTrial: run,
}));

async function runWith(isBusy: (count: number) => boolean, first = FAILOVER): Promise<Trial[]> {
  run.mockReset().mockImplementation(async (_session, { name }) => {
    const { length } = run.mock.calls;
    const strain = isBusy(length) ? `the machine was too busy: by ${length} s` : null;
    const trial = {
      ...trialOf(name, length === 1 ? first : FAILOVER, { strain }),
      wasTooBusy: strain !== null,
    };
    // The lab cannot be reused after the third run, so a second one starts.
    return { trial, losesDcs: length === 3 };
  });
  const subject = { ...DEMANDS, cluster: clusterOf({ scope: 'a' }), options: {} };
  const { signal } = new AbortController();
  const trials: Trial[] = [];
  const runner = new Runner({ base: '', parallel: 1, trialMs: 1, print() {}, signal });
  await runner.run(jobsFor(subject, failuresFor(subject), () => trials));
  return trials;
}

it('the check stops after two runs on an overloaded machine, and reports each reason once', async () => {
  const failures = await runWith(() => true);
  expect(run).toHaveBeenCalledTimes(2);
  expect(new Set(failures.map(({ status }) => status))).toEqual(new Set(['error']));
  const report = {
    ...trialOf('partition', FAILOVER),
    readings: [],
    nodes: {},
    advice: [],
    notTested: [],
  };
  expect(findingsOf({ ...report, failures })).toEqual([
    expect.stringMatching(/^switchover, postgres-crash: .*too busy/),
    expect.stringMatching(/^standby-loss, .*the check stopped/),
  ]);
});

it('the check completes all failure scenarios if the machine is only intermittently busy', async () => {
  const failures = await runWith((count) => count < 10 && count % 2 === 1);
  expect(failures.map(({ status }) => status)).toEqual(Array(12).fill('passed'));
});

it('a second primary on a busy machine fails the check, although the retry passes', async () => {
  const failures = await runWith((count) => count === 1, SPLIT);
  expect(run).toHaveBeenCalledTimes(13);
  expect(failures.map(({ status }) => status)).toEqual(['failed', ...Array(11).fill('passed')]);
});

it("every job has the user's limits and logical slots, and strict mode adds a failure", () => {
  const cluster = clusterOf({
    ...{ ttl: 30, synchronous_mode: true, synchronous_mode_strict: true },
    slots: { cdc: { type: 'logical', database: 'postgres', plugin: 'test_decoding' } },
  });
  const limits = { walBytes: 7, maxDowntimeMs: 9, failsConditional: true, accepted: ['timing'] };
  const subject = { ...limits, cluster, options: {} };
  const jobs = jobsFor(subject, failuresFor(subject), () => []);
  expect(jobs[0]).toMatchObject({ label: 'standby-crash', demands: { watchesHealthy: true } });
  for (const { demands } of jobs) expect(demands).toMatchObject({ ...limits, slots: ['cdc'] });
});

it.each([
  ['the first cluster does not form', 1, new NotFormed('no leader'), 'failed', 12],
  ['the first lab cannot start', 1, new Error('no port'), 'error', 12],
  ['a later cluster does not form', 2, new NotFormed('no leader'), 'error', 1],
])(
  'if %s, each affected failure has a result that is no pass',
  async (_, lab, error, status, count) => {
    onTestFinished(() => void startLab.mockReset());
    startLab.mockReset().mockImplementation(() => {
      if (startLab.mock.calls.length === lab) throw error;
    });
    const statuses = (await runWith(() => false)).map((trial) => trial.status);
    expect(statuses).toHaveLength(12);
    expect(statuses.filter((one) => one !== 'passed')).toEqual(Array(count).fill(status));
  },
);

it.each([
  [24, {}, 12],
  [4, {}, 2],
  [24, { max_connections: 1000, max_locks_per_transaction: 1000 }, 3],
])(
  'the check runs as many parallel labs as fit in a quarter of %i GB (PostgreSQL parameters: %j)',
  (gigabytes, parameters, labs) => {
    const cluster = clusterOf({ ttl: 30, postgresql: { parameters } });
    expect(labsThatFit({ ...DEMANDS, cluster, options: {} }, gigabytes * 2 ** 30)).toBe(labs);
  },
);
