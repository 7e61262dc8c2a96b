// Each verdict of `lab patroni run` both ways, compared with what an independent client saw; and
// runs that break off. Needs PostgreSQL and Patroni.
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { must } from '../../src/base/assert.ts';
import type { Result } from '../../src/lab/scenario/result.ts';
import { isInstalled, LAB_MS_MAX, temporaryFiles } from '../support/patroni-lab.ts';
import { ScenarioRun, shipped } from '../support/patroni-scenario.ts';
import { Witness } from '../support/patroni-witness.ts';

/** The two clients write at different moments, and both ignore gaps of up to two seconds. */
const TOLERANCE_MS = 3000;
/** Written between the witness's last read and the verdict. */
const LAST_ROWS_MAX = 15;

async function witnessed(scenario: string): Promise<Result> {
  const run = new ScenarioRun(['s.yml'], { 's.yml': scenario });
  await run.untilPrinted(/Started the other nodes/);
  const witness = new Witness(join(run.tmp, ...temporaryFiles(run.tmp), 'lab/pg_service.conf'));
  onTestFinished(() => witness.stop());
  await run.untilPrinted(/ s +step /);
  const fromMs = performance.now();
  await run.untilPrinted(/^(Writes|Some node|Availability)/m);
  witness.stop();
  await run.expectExit(scenario.includes('# fails') ? 1 : 0);

  const { result } = run;
  const lines = scenario.split('\n');
  for (const { line, status, observed } of result.checks) {
    expect(status, observed).toBe(lines[line - 1]?.endsWith('# fails') ? 'failed' : 'passed');
  }
  compare(result, witness.report(fromMs));
  return result;
}

function compare(result: Result, saw: ReturnType<Witness['report']>): void {
  const verdict = must(result.verdict, 'a verdict');
  const { writes } = must(result.record, 'a record');
  // These may have been committed without an acknowledgement.
  const doubtful = writes.filter(({ outcome }) => outcome === 'unknown').map(({ id }) => id);
  expect(doubtful.length).toBeLessThan(5);
  const certain = (ids: number[]): number[] => ids.filter((id) => id > 0 && !doubtful.includes(id));
  const acknowledged = writes.filter((w) => w.outcome === 'acknowledged').map(({ id }) => id);
  const seen = certain(saw.seen);
  expect(verdict.lost).toEqual(certain(saw.lost));
  expect(acknowledged.filter((id) => id <= Math.max(...seen))).toEqual(seen);
  expect(Math.abs(verdict.writes.acknowledged - seen.length)).toBeLessThan(LAST_ROWS_MAX);
  expect(saw.ownLost > 0).toBe(certain(saw.lost).length > 0);
  expect(verdict.notRejoined).toHaveLength(saw.detached);
  const near = (ms: number) =>
    expect.toSatisfy((own) => Math.abs(own - ms) < TOLERANCE_MS, `${ms}`);
  expect(verdict).toMatchObject({
    unavailableMs: near(saw.unavailableMs),
    longestStallMs: near(saw.longestStallMs),
    splitBrain: { ms: saw.twoPrimariesMs === 0 ? 0 : near(saw.twoPrimariesMs) },
  });
}

describe.runIf(isInstalled)(
  "the lab's verdict matches what an independent PostgreSQL client observes",
  { timeout: LAB_MS_MAX },
  () => {
    // scenarios.mjs runs all shipped scenarios. These lose rows, lose none, and stop writes.
    it.each(['partition', 'patroni-hang-sync', 'dcs-outage'])(
      'in the scenario %s',
      async (name) => {
        await witnessed(shipped(name));
      },
    );

    // Without pg_rewind the loser keeps its rows, so the witness cannot miss the last one.
    it('in a split brain after which one primary cannot rejoin', async () => {
      const config = '  config: {bootstrap: {dcs: {postgresql: {use_pg_rewind: false}}}}';
      const scenario = shipped('patroni-hang').replace('steps:', `${config}\nsettle: 40s\nsteps:`);
      const { verdict } = await witnessed(`${scenario}  - replicas-rejoin # fails\n`);
      expect(verdict?.splitBrain).toMatchObject({ nodes: ['pg1', 'pg2'] });
    });

    it('when PostgreSQL stalls but no write fails', async () => {
      const { verdict } = await witnessed(`lab: {nodes: 2, members: 1}
steps: [freeze-postgres leader for 8s]
expect:
  - stall-at-most 5s # fails
  - unavailable-at-most 5s # fails
  - no-lost-writes`);
      expect(verdict?.writes.failed).toBe(0);
    });
  },
);

describe.runIf(isInstalled)('a scenario run', { timeout: LAB_MS_MAX }, () => {
  const start = (steps: string, expected = 'no-lost-writes'): ScenarioRun =>
    new ScenarioRun(['s.yml'], {
      's.yml': `lab: {nodes: 2, members: 1}\nsettle: 5s\nsteps: [${steps}]\nexpect: [${expected}]`,
    });
  const FROZEN = 'patroni-hang pg1, freeze-postgres pg2, wait 10m';

  it.each([
    ['SIGINT', /Started pg1/],
    ['SIGTERM', /wait 10m/],
  ] as const)(
    'cleans up and exits with 2 if it receives %s after printing %s',
    async (signal, moment) => {
      const run = start(FROZEN);
      await run.untilPrinted(moment);
      run.program.kill(signal);
      await run.expectExit(2);
      expect(run.result.error).toContain(`interrupted by ${signal}`);
    },
  );

  it('that is killed leaves nothing behind but a result marked as unfinished', async () => {
    const run = start(FROZEN);
    await run.untilPrinted(/wait 10m/);
    expect(run.leftovers.length).toBeGreaterThan(3);
    await run.program.stop('SIGKILL');
    await run.untilNothingIsLeft();
    expect(run.result).toMatchObject({ status: 'error', error: 'the run did not finish' });
  });

  it('exits with 2 if a step cannot be performed', async () => {
    const run = start('start pg1');
    await run.expectExit(2);
    expect(run.program.log).toContain('line 3: start pg1: pg1 is already running');
  });

  it('exits with 2 if no primary is left on which to check for lost writes', async () => {
    const run = start('kill pg2, kill pg1, wait 1s');
    await run.expectExit(2);
    expect(run.result).toMatchObject({ error: null, checks: [{ status: 'unknown' }] });
  });

  it.each(['wait 1s', 'until healthy within 5s'])(
    'detects the split brain from a frozen Patroni even if its last step, "%s", ends earlier',
    async (step) => {
      const run = start(`patroni-hang, ${step}`, 'one-primary');
      await run.expectExit(1);
      const failed = step.startsWith('until') ? [step, 'one-primary'] : ['one-primary'];
      expect(run.result.checks).toMatchObject(failed.map((text) => ({ text, status: 'failed' })));
    },
  );

  it('fails and skips the remaining steps if an `until` step times out', async () => {
    const run = start('until new-leader within 2s, kill pg1, wait 1s');
    await run.expectExit(1);
    expect(run.result.steps).toHaveLength(1);
    expect(run.result.checks).toMatchObject([{ status: 'failed' }, { status: 'passed' }]);
  });
});
