/** One election module, with plain timers and p-retry, runs in production and in simulation. */

import { expect, it } from 'vitest';
import { outcomeOf } from './election/outcome.ts';

it('the sample leader-election program fails over when run against a real member', async () => {
  expect(await outcomeOf('real')).toEqual({ leaders: [0, 1] });
});

it('the simulator finds a bug planted in an election program, and shrinks the faults to a set that correct code survives', async () => {
  const { seed, message, schedule: faults } = await outcomeOf('planted');
  expect(message).toMatch(/^seed \d+: w\d failed with an uncaught exception: two leaders\n/);
  expect(faults?.length).toBeOneOf([1, 2, 3]);
  const again = await outcomeOf('planted', { seed, faults, shrink: false });
  expect(again.message).toContain('two leaders');
  expect(await outcomeOf('correct', { seed, faults })).toMatchObject({ seeds: 1 });
});
