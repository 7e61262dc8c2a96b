/** The corrected programs of docs/testing/simulation.md pass their own seeds; SEEDS=2000 runs more. */

import { expect, it } from 'vitest';
import { simulate } from '../../../src/kit/simulation/simulate.ts';
import { missingOutput } from '../../support/page.ts';
import { BUGS, optionsOf } from './guide.ts';

it('the simulator shrinks each example failure to the fault schedule printed in the guide', async () => {
  expect.hasAssertions();
  for (const { buggy, shown } of BUGS.filter((bug) => bug.shown.length > 0)) {
    const output = await simulate(optionsOf(buggy)).then(() => 'every seed passed', String);
    expect(missingOutput(shown.join(''), output), output).toEqual([]);
  }
});

it.each(BUGS)(
  '$title: the fixed example passes every seed',
  { timeout: 3_600_000 },
  async ({ fixed }) => {
    const options = optionsOf(fixed);
    const seeds = Number(process.env['SEEDS'] ?? options.seeds);
    const { faults } = await simulate({ ...options, seeds });
    expect(Math.min(...Object.values(faults))).toBeGreaterThan(seeds / 10);
  },
);
