// `lab patroni run` with each exit code. No expectation here depends on the machine's speed.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { isInstalled, LAB_MS_MAX } from '../support/patroni-lab.ts';
import { ScenarioRun, shipped } from '../support/patroni-scenario.ts';

/** A lab that was starved of CPU for seconds must not rule out a second primary. */
async function expectStatuses(run: ScenarioRun, statuses: Record<string, string>): Promise<void> {
  await run.program.end(LAB_MS_MAX);
  const { record, checks, error } = run.result;
  expect(error).toBe(null);
  const wasStarved = record?.blind.some(({ node }) => node === null) === true;
  const expected = Object.entries(statuses).map(([text, status]) => ({
    text,
    status: wasStarved && /one-primary|same-leader/.test(text) ? 'unknown' : status,
  }));
  expect(checks, run.program.output).toMatchObject(expected);
  await run.expectExit(Object.values(statuses).includes('failed') ? 1 : wasStarved ? 2 : 0);
}

it.runIf(isInstalled)(
  'a shipped scenario passes',
  async () => {
    const run = new ScenarioRun(['switchover', '--members', '1']);
    await expectStatuses(run, {
      ...{ 'no-lost-writes': 'passed', 'one-primary': 'passed' },
      ...{ 'new-leader': 'passed', 'replicas-rejoin': 'passed' },
    });
    expect(run.result.verdict).toMatchObject({ primary: 'pg2', lost: [] });
    expect(run.file('xml')).toContain('tests="4" failures="0"');
    expect(run.file('html')).toMatch(/ttl 60, loop_wait 2.*<td>pg2<td>promoted self/s);
  },
  LAB_MS_MAX,
);

it.runIf(isInstalled)(
  'a scenario fails if it expects a failover where Patroni restarts PostgreSQL',
  async () => {
    const files = { 'crash.yml': `${shipped('postgres-crash')}  - new-leader\n` };
    const run = new ScenarioRun(['crash.yml', '--members', '1'], files);
    await expectStatuses(run, {
      ...{ 'no-lost-writes': 'passed', 'one-primary': 'passed', 'same-leader': 'passed' },
      ...{ 'replicas-rejoin': 'passed', 'new-leader': 'failed' },
    });
    expect(run.program.output).toMatch(/^FAIL +new-leader: the primary was pg1 .* and pg1/m);
    expect(run.file('xml')).toContain('tests="5" failures="1"');
  },
  LAB_MS_MAX,
);

it('a misspelt step is refused before anything starts, and replaces earlier results', async () => {
  const files = { 's.yml': 'steps:\n  - swichover\nexpect: [one-primary]', 's.xml': 'passed' };
  const run = new ScenarioRun(['s.yml', '--out', '.'], files);
  await run.expectExit(2);
  expect(run.program.output).toBe('');
  expect(run.program.log).toMatch(/^Error: s.yml: line 2: unknown step "swichover"/);
  expect(readFileSync(join(run.dir, 's.xml'), 'utf8')).toMatch(/errors="1".*swichover/s);
});

it.each([
  [['switchover', '--snyc'], /unknown flag: --snyc/],
  [['switchover', '--patroni', './none'], /none|Patroni/],
  [['switchover', '--dir', '.'], /is not empty/],
  [['none.yml'], /there is no file none.yml.*frozen-patroni/s],
])('%j exits with 2', async (args, error) => {
  const run = new ScenarioRun(args);
  await run.expectExit(2);
  expect(run.program.log).toMatch(error);
});
