// `lab patroni run` with each exit code. A lab that is starved of CPU cannot judge.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { isInstalled, LAB_MS_MAX } from '../support/patroni-lab.ts';
import { ScenarioRun, shipped } from '../support/patroni-scenario.ts';

async function expectStatuses(run: ScenarioRun, statuses: Record<string, string>): Promise<void> {
  await run.program.end(LAB_MS_MAX);
  const { record, checks, error } = run.result;
  expect(error).toBe(null);
  expect(
    record?.blind.filter(({ node }) => node === null),
    'times without CPU',
  ).toEqual([]);
  const expected = Object.entries(statuses).map(([text, status]) => ({ text, status }));
  expect(checks, run.program.output).toMatchObject(expected);
  await run.expectExit(Object.values(statuses).includes('failed') ? 1 : 0);
}

it.runIf(isInstalled)(
  'the built-in switchover scenario passes all its expectations',
  { timeout: LAB_MS_MAX, tags: 'ci-long' },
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
);

it.runIf(isInstalled)(
  'a scenario fails if it expects a failover where Patroni restarts PostgreSQL',
  { timeout: LAB_MS_MAX, tags: 'ci-long' },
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
);

it('a scenario with a misspelt step fails before anything starts, and overwrites the old JUnit report', async () => {
  const files = { 's.yml': 'steps:\n  - swichover\nexpect: [one-primary]', 's.xml': 'passed' };
  const run = new ScenarioRun(['s.yml', '--out', '.'], files);
  await run.expectExit(2);
  expect(run.program.output).toBe('');
  expect(run.program.log).toMatch(/^Error: s.yml: line 2: unknown step "swichover"/);
  expect(readFileSync(join(run.dir, 's.xml'), 'utf8')).toMatch(/errors="1".*swichover/s);
});

it.each([
  [['switchover', '--snyc'], /unknown flag: --snyc\nDid you mean --sync\?/],
  [['switchover', '--patroni', './none'], /none|Patroni/],
  [['switchover', '--dir', '.'], /is not empty/],
  [['none.yml'], /there is no file none.yml.*patroni-hang/s],
])(
  'a scenario run exits with 2 and an explanation for the invalid arguments %j',
  async (args, error) => {
    const run = new ScenarioRun(args);
    await run.expectExit(2);
    expect(run.program.log).toMatch(error);
  },
);
