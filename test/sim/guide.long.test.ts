/** The corrected programs of docs/simulation.md pass 2 000 seeds. */

import { expect, it } from 'vitest';
import { simulate } from '../../src/simulation/simulate.ts';
import { BUGS, optionsOf } from './guide.ts';

it.each(BUGS)('$title is fixed', { timeout: 3_600_000 }, async ({ fixed }) => {
  const { faults } = await simulate({ ...optionsOf(fixed), seeds: 2000 });
  expect(Math.min(...Object.values(faults))).toBeGreaterThan(500);
});
