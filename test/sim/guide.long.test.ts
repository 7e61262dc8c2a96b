/** The corrected programs of docs/simulation.md pass many seeds; SEEDS=2000 is the full run. */

import { expect, it } from 'vitest';
import { simulate } from '../../src/kit/simulation/simulate.ts';
import { BUGS, optionsOf } from './guide.ts';

const SEEDS = Number(process.env['SEEDS'] ?? 100);

it.each(BUGS)('$title is fixed', { timeout: 3_600_000 }, async ({ fixed }) => {
  const { faults } = await simulate({ ...optionsOf(fixed), seeds: SEEDS });
  expect(Math.min(...Object.values(faults))).toBeGreaterThan(SEEDS / 10);
});
