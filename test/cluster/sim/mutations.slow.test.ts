// The CI seeds must find these planted bugs, and for the right reason.
/** @module-tag ci-long */
import { it } from 'vitest';
import { CI_MUTATIONS } from './ci-seeds.ts';
import { findBug } from './find-bug.ts';

it.each(Object.entries(CI_MUTATIONS))(
  'the simulator finds the planted bug that %s',
  async (rule, expected) => {
    console.info(`${rule}: seed ${await findBug(rule, expected)}`);
  },
);
