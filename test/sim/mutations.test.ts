/** Mutation tests: the simulation must detect each planted bug within the CI seeds. */

import { expect, it } from 'vitest';
import { load } from './bundle.mjs';
import { CI_MUTATIONS, CI_SEEDS } from './ci-seeds.ts';
import { mutations } from './mutations.mjs';

const TIMEOUT_MS = 600_000;

it.each(Object.keys(mutations).filter((rule) => !(rule in CI_MUTATIONS)))(
  'when %s',
  async (rule) => {
    const { simulate } = await load('simulation.ts', mutations[rule] ?? []);
    for (let seed: number = CI_SEEDS.first; seed <= CI_SEEDS.last; seed++) {
      if ((await simulate(seed)).failure !== null) return;
    }
    expect.fail('no seed has noticed');
  },
  TIMEOUT_MS,
);
