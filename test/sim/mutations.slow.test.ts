// The CI seeds must find these planted bugs, and for the right reason.
import { expect, it } from 'vitest';
import { load } from './bundle.mjs';
import { CI_MUTATIONS, CI_SEEDS, LIVENESS_SEEDS } from './ci-seeds.ts';
import { mutations } from './mutations.mjs';

it.each(Object.entries(CI_MUTATIONS))(
  'when %s',
  async (rule, { isLiveness, seed: hint, failure }) => {
    const { simulate } = await load('simulation.ts', mutations[rule] ?? []);
    const { first, last } = isLiveness ? LIVENESS_SEEDS : CI_SEEDS;
    const seeds = Array.from({ length: last - first + 1 }, (_, i) => first + i);
    for (const seed of new Set([hint, ...seeds])) {
      const result = await simulate(seed, { isLiveness });
      if (failure.test(result.failure?.message ?? '')) return console.info(`${rule}: seed ${seed}`);
    }
    expect.fail('no seed has noticed');
  },
);
