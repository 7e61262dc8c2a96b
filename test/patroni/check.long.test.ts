// The advice of `lab patroni check`, and checks that cannot be judged. Needs Patroni and HAProxy.
import { setTimeout } from 'node:timers/promises';
import { describe, it } from 'vitest';
import { isInstalled, LAB_MS_MAX } from '../support/patroni-lab.ts';
import { patroniFile, startCheck } from '../support/patroni-scenario.ts';

const only = (failure: string): string[] => ['--nodes', '2', '--only', failure];

describe.runIf(isInstalled).concurrent('the check', { timeout: LAB_MS_MAX }, () => {
  it('verifies a configuration change that it recommends in a rerun, and measures the added downtime', async ({
    expect,
    onTestFinished,
  }) => {
    const file = patroniFile({ postgresql: {} });
    const run = startCheck(file, [...only('node-crash'), '--haproxy'], onTestFinished);
    await run.expectExit(1);
    const { failures, advice } = run.result;
    expect(failures[0]?.verdict?.clients?.haproxy?.lost).toContainEqual(expect.any(Number));
    expect(failures[0]?.checks.at(-1)?.observed).toMatch(/PostgreSQL ".*timeline/);
    expect(advice, run.program.output).toMatchObject([
      {
        recommendedFor: ['node-crash'],
        diff: expect.stringMatching(/\+ +synchronous_mode: true.*\+ +use_pg_rewind: true/s),
        reruns: [{ status: 'passed', lab: { settings: { synchronous_mode: true } } }],
        priceRuns: [{ name: 'standby-loss', walBytes: 0 }],
      },
    ]);
    expect(advice[0]?.priceRuns[0]?.verdict?.unavailableMs).toBeGreaterThan(10_000);
    expect(run.program.output).toContain('a client that cancels slow commits lost acknowledged');
  });

  it('recommends a third site if a two-site cluster does not survive the loss of one site', async ({
    expect,
    onTestFinished,
  }) => {
    const file = patroniFile({ synchronous_mode: true });
    const run = startCheck(file, [...only('site-loss-dc1'), '--sites', '2'], onTestFinished);
    await run.expectExit(1);
    expect(run.result.advice, run.program.output).toMatchObject([
      { recommendedFor: ['site-loss-dc1'], diff: expect.stringContaining('witness=etcd3') },
    ]);
  });

  it('recommends synchronous mode along with a third site for an asynchronous cluster', async ({
    expect,
    onTestFinished,
  }) => {
    const flags = ['--only', 'site-loss-dc1', '--sites', '2'];
    const run = startCheck(patroniFile({ postgresql: {} }), flags, onTestFinished);
    await run.expectExit(1);
    const diff = expect.stringMatching(/synchronous_mode: true.*witness=pg3,etcd3/s);
    expect(run.result.advice, run.program.output).toMatchObject([
      { recommendedFor: ['site-loss-dc1'], diff },
    ]);
  });

  it.for(['a=pg1,pg2,etcd1/b=pg3,etcd2/c=etcd3', 'a=pg1,pg3,etcd1/b=pg2,etcd2/c=etcd3'])(
    'fails if one site outage takes down the primary and its synchronous standby (sites: %s)',
    async (sites, { expect, onTestFinished }) => {
      const flags = ['--only', 'site-loss-a', '--sites', sites, '--advice=false'];
      const run = startCheck(patroniFile({ synchronous_mode: true }), flags, onTestFinished);
      await run.expectExit(1);
      expect(run.result.failures).toMatchObject([{ resumes: false }]);
    },
  );

  it('does not pass if it is starved of CPU time', async ({ expect, onTestFinished }) => {
    const file = patroniFile({ ttl: 60, retry_timeout: 20 });
    const run = startCheck(file, [...only('postgres-crash'), '--sandbox=false'], onTestFinished);
    await run.untilPrinted(/starting a lab/);
    while (!run.program.hasEnded) {
      run.program.kill('SIGSTOP');
      await setTimeout(700);
      run.program.kill('SIGCONT');
      await setTimeout(700);
    }
    await run.expectExit(2);
    expect(run.program.output).toMatch(
      /^Findings:.*was too busy.*^ERROR +postgres-crash +unknown/ms,
    );
  });

  it('prints its verdicts after SIGINT during the advice', async ({ expect, onTestFinished }) => {
    const run = startCheck(patroniFile(), only('node-crash'), onTestFinished);
    await run.untilPrinted(/starting a lab for .* with the change/);
    run.program.kill('SIGINT');
    await run.expectExit(2);
    expect(run.program.output).toMatch(/^FAIL +node-crash +\d+ !.*interrupted by SIGINT/ms);
    expect(run.program.output).not.toContain('The change is');
  });

  it('cleans up after SIGINT', async ({ expect, onTestFinished }) => {
    const run = startCheck(patroniFile(), only('patroni-hang,partition'), onTestFinished);
    await run.untilPrinted(/min left\] running/);
    run.program.kill('SIGINT');
    await run.expectExit(2);
    expect(run.result.error).toBe('interrupted by SIGINT');
  });
});
