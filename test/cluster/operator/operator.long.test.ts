// Many seeds of the random operator, and what it finds in 0.12.0. Expects a fresh build.
import { describe, it, vi } from 'vitest';
import { builtRelease } from '../../support/releases.mjs';
import { failureOf, judge } from './judge.ts';
import { MISTAKES } from './mistakes.ts';
import { GO, OLD_MANUAL, productOf } from './products.ts';
import { MISTAKEN, REUSED_HOST, SECOND_RECOVERY } from './seeds.ts';
import { sequenceOf } from './sequence.ts';

const PATIENT = { timeout: 1_200_000 };
const FIRST_SEED = Number(process.env['SEED'] ?? 101);
const SEEDS = Array.from({ length: Number(process.env['SEEDS'] ?? 40) }, (_, i) => FIRST_SEED + i);

// Each sequence runs on both servers at once, and three of them fill two cores.
vi.setConfig({ maxConcurrency: 3 });

describe.concurrent('in sound mode', PATIENT, () => {
  it.for(SEEDS)('seed %i passes', async (seed, { expect }) => {
    expect(await failureOf(`Seed ${seed}`, sequenceOf(seed, 'sound'), productOf(), GO)).toBeNull();
  });

  it.for([
    ['a second recovery that never serves', SECOND_RECOVERY, /gave up on the check/],
    ['a member that exits beside an unrelated etcd', REUSED_HOST, /has exited.*its own, and/s],
  ] as const)('0.12.0 fails with %s', async ([, seed, says], { expect }) => {
    const released = { ...productOf(await builtRelease('b312323a')), manual: OLD_MANUAL };
    const { kind, finding } = await judge(sequenceOf(seed, 'sound'), released, GO);
    expect(kind).toBe('outage');
    expect(finding?.text).toMatch(says);
  });
});

describe.concurrent('in mistake mode', PATIENT, () => {
  it.for(SEEDS.slice(0, MISTAKES.length))('seed %i passes', async (seed, { expect }) => {
    const sequence = sequenceOf(seed, 'mistake');
    expect(await failureOf(`Seed ${seed}`, sequence, productOf(), GO)).toBeNull();
  });

  it.for(MISTAKEN)('0.12.0 does harm after %s', async ([, seed], { expect }) => {
    const released = { ...productOf(await builtRelease('b312323a')), manual: OLD_MANUAL };
    expect((await judge(sequenceOf(seed, 'mistake'), released, GO)).kind).toBe('harm');
  });
});
