/** Mutation tests: the simulation must detect each planted bug that CI does not look for. */

import { it } from 'vitest';
import { CI_MUTATIONS, LONG_MUTATIONS } from './ci-seeds.ts';
import { findBug } from './find-bug.ts';
import { mutations } from './mutations.mjs';

const TIMEOUT_MS = 600_000;
const ANY_FAILURE = { mode: 'random', seed: 1, failure: /./ } as const;

it.each(Object.keys(mutations).filter((rule) => !(rule in CI_MUTATIONS)))(
  'the simulator finds the planted bug that %s',
  async (rule) => {
    console.info(`${rule}: seed ${await findBug(rule, LONG_MUTATIONS[rule] ?? ANY_FAILURE)}`);
  },
  TIMEOUT_MS,
);
