/** Plants a bug, and looks for a seed that fails because of it. */

import { haveSameAim } from './aims.ts';
import { load } from './bundle.mjs';
import { AIMED_SEEDS, type Expected, MODES } from './ci-seeds.ts';
import { mutations } from './mutations.mjs';

/** The messages of an error and its causes, one per line. */
function messagesOf(error: unknown): string {
  return error instanceof Error ? `${error.message}\n${messagesOf(error.cause)}` : '';
}

/** Returns the seed, or throws if there is none. */
export async function findBug(rule: string, expected: Expected): Promise<number> {
  const { mode, seed: hint, failure } = expected;
  const patches = mutations[rule];
  if (patches === undefined) throw new Error(`no planted bug is named "${rule}"`);
  const { simulate } = await load('simulation.ts', patches);
  const { first, last, options } = MODES[mode];
  const end = mode === 'aimed' ? AIMED_SEEDS.limit : last;
  const seeds = Array.from({ length: end - first + 1 }, (_, i) => first + i).filter(
    (seed) => mode !== 'aimed' || haveSameAim(seed, hint),
  );
  for (const seed of new Set([hint, ...seeds])) {
    if (!failure.test(messagesOf((await simulate(seed, options)).failure))) continue;
    // `seeds.slow.test.ts` may stop at `last`, so check here that a later seed passes without the bug.
    if (seed > last) {
      const intact = await (await load('simulation.ts')).simulate(seed, options);
      if (intact.failure !== null) throw new Error(`seed ${seed}`, { cause: intact.failure });
    }
    return seed;
  }
  throw new Error('no seed detects the bug');
}
