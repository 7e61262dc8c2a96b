// The first of CI's simulator seeds, each as a test, so that a mutant meets those that reach it.

import { describe, expect, it } from 'vitest';
import { MODES } from '../../cluster/sim/ci-seeds.ts';
import { simulate } from '../../cluster/sim/simulation.ts';

const COUNTS = { random: 12, liveness: 8, aimed: 18 } as const;

describe.each(['random', 'liveness', 'aimed'] as const)('%s', (mode) => {
  const { first, options } = MODES[mode];
  it.each(Array.from({ length: COUNTS[mode] }, (_, i) => first + i))('seed %d', async (seed) => {
    expect((await simulate(seed, options)).failure).toBeNull();
  });
});
