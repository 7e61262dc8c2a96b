import { expect, it, vi } from 'vitest';
import { clusterOf, DEMANDS, FAILOVER, trialOf } from '../../../../test/support/lab-result.ts';
import { failuresFor, jobsFor, labsThatFit } from '../plan.ts';
import { findingsOf } from '../report/report.ts';
import { Runner } from './runner.ts';
import type { Trial } from './trial.ts';

const run = vi.hoisted(() => vi.fn());
vi.mock('../../scenario/temporary.ts', () => ({
  withLab: (_options: unknown, _around: unknown, work: () => Promise<void>) => work(),
}));
vi.mock('./trial.ts', async (original) => ({
  ...(await original<object>()),
  runTrial: run,
}));

async function runWith(isBusy: (count: number) => boolean): Promise<Trial[]> {
  run.mockReset().mockImplementation(async (_session, { name }) => {
    const { length } = run.mock.calls;
    const strain = isBusy(length) ? `the machine was too busy: by ${length} s` : null;
    return { trial: { ...trialOf(name, FAILOVER, { strain }), wasTooBusy: strain !== null } };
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
