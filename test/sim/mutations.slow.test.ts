// The CI seeds must find these planted bugs, and for the right reason.
import { expect, it } from 'vitest';
import { load } from './bundle.mjs';
import { CI_MUTATIONS, MODES } from './ci-seeds.ts';
import { mutations } from './mutations.mjs';

/** The messages of an error and its causes, one per line. */
function messagesOf(error: unknown): string {
  return error instanceof Error ? `${error.message}\n${messagesOf(error.cause)}` : '';
}

it.each(Object.entries(CI_MUTATIONS))('when %s', async (rule, { mode, seed: hint, failure }) => {
  const { simulate } = await load('simulation.ts', mutations[rule] ?? []);
  const { first, last, options } = MODES[mode];
  const seeds = Array.from({ length: last - first + 1 }, (_, i) => first + i);
  for (const seed of new Set([hint, ...seeds])) {
    const result = await simulate(seed, options);
    if (failure.test(messagesOf(result.failure))) return console.info(`${rule}: seed ${seed}`);
  }
  expect.fail('no seed has noticed');
});
