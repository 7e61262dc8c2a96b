/** Whole clusters under seeded faults; `npm run sim -- --seed N` repeats one seed. */

import { describe, expect, it } from 'vitest';
import { RARE_STATES } from '../../../src/base/rare-states.ts';
import { load } from './bundle.mjs';
import {
  AIMED_SEEDS,
  CI_SEEDS,
  EMPTIED_SEEDS,
  LIVENESS_SEEDS,
  MODES,
  OPERATED_SEEDS,
} from './ci-seeds.ts';
import { MISTAKES, STARTS } from './operated/mistakes.ts';
import { PROCEDURES } from './operated/procedures.ts';
import { READ_METHODS } from './read-methods.ts';

// Bundled, because Vitest turns each use of an import into the call of a getter.
const { simulate } = await load('simulation.ts');

const SEEDS_PER_TEST = 20;
const TIMEOUT_MS = 300_000;

const happened = new Map<string, number>();
const batches = Array.from(
  { length: Math.ceil((CI_SEEDS.last - CI_SEEDS.first + 1) / SEEDS_PER_TEST) },
  (_, i) => CI_SEEDS.first + i * SEEDS_PER_TEST,
);

describe('simulated clusters lose no acknowledged write, stay linearizable and recover', {
  tags: 'ci-long',
}, () => {
  it.each(batches)(
    'for the batch of seeds that starts at %d',
    async (first) => {
      const last = Math.min(first + SEEDS_PER_TEST - 1, CI_SEEDS.last);
      for (let seed = first; seed <= last; seed++) {
        const { failure, counts } = await simulate(seed);
        if (failure !== null) throw new Error(`seed ${seed}`, { cause: failure });
        for (const [name, count] of counts) happened.set(name, (happened.get(name) ?? 0) + count);
      }
    },
    TIMEOUT_MS,
  );

  // Faults that prevent everything, or do not come about, would show nothing.
  it('in runs that together inject each listed kind of fault more than ten times', () => {
    for (const name of [
      'heard ok',
      'heard unknown',
      ...Object.keys(READ_METHODS).map((method) => `read with ${method}`),
      'leaders',
      'members joined',
      'states installed',
      'snapshots',
      'leases kept alive',
      'leases expired',
      'watches compacted',
      'messages repeated',
      'fault: power loss during disk I/O',
      'fault: kill, then power loss',
      'fault: disk errors',
      'fault: one-way cut',
      'fault: pause of all members',
      'fault: blocked event loop',
      'fault: corrupt backend',
      'fault: missing backend',
      'fault: outdated backend',
      'fault: damaged values',
      'fault: damaged records',
      'values from peers',
      'records from peers',
      'fault: late proposal',
      'fault: false refusals',
      'fault: firewall that rejects',
      'messages held for 2 ms',
      'messages held for 5 ms',
      'fault: lost WAL',
      'fault: lost disk',
      'backends rebuilt from wal',
      'backends rebuilt from peer',
      'quota alarms disarmed',
    ]) {
      expect(happened.get(name) ?? 0, name).toBeGreaterThan(10);
    }
  });
});

it.each([
  ['random', 60],
  ['aimed', 10],
  ['operated', 10],
] as const)(
  'the simulation finds no failure with the first seeds of its %s mode',
  async (mode, last) => {
    for (let seed = 1; seed <= last; seed++) {
      const { failure } = await simulate(seed, MODES[mode].options);
      if (failure !== null) throw new Error(`${mode} seed ${seed}`, { cause: failure });
    }
  },
);

it('a healthy quorum serves while the other members have permanent faults', {
  timeout: TIMEOUT_MS,
}, async () => {
  const seen = new Set<string>();
  for (let seed: number = LIVENESS_SEEDS.first; seed <= LIVENESS_SEEDS.last; seed++) {
    const { failure, counts } = await simulate(seed, { isLiveness: true });
    if (failure !== null) throw new Error(`liveness seed ${seed}`, { cause: failure });
    for (const name of counts.keys()) seen.add(name);
  }
  const expected = [
    'liveness after first start',
    'liveness after random faults',
    'liveness after damaged leader',
    'liveness after slow disks',
    'liveness after a calm start',
    'lasting faults of both the disk and the links',
    'writes cancelled without a leader',
    'lasting fault: powered off',
    'lasting fault: hung',
    'lasting fault: stalled disk',
    'lasting fault: cannot receive',
    'lasting fault: cannot send',
    'lasting fault: some one-way links',
    'damaged leader: compacted',
    'damaged leader: followers damaged too',
    'damaged leader: restarted',
    'values from peers',
    'records from peers',
  ];
  expect(expected.filter((name) => !seen.has(name))).toEqual([]);
});

it('simulated clusters survive targeted faults that drive them into every listed rare state', {
  tags: 'ci-long',
  timeout: TIMEOUT_MS,
}, async () => {
  const missing = new Set([
    'renewals by a replaced leader',
    'joint changes made',
    'joint changes that replace all voters',
    'fault: during a joint change',
    ...RARE_STATES.map((state) => `reached: ${state}`),
  ]);
  const { first, last, limit } = AIMED_SEEDS;
  for (let seed: number = first; seed <= (missing.size > 0 ? limit : last); seed++) {
    const { failure, counts } = await simulate(seed, { isAimed: true });
    if (failure !== null) throw new Error(`aimed seed ${seed}`, { cause: failure });
    for (const name of counts.keys()) missing.delete(name);
  }
  expect([...missing]).toEqual([]);
});

it("a simulated cluster loses no acknowledged write when members' disks are wiped", {
  timeout: TIMEOUT_MS,
}, async () => {
  const missing = new Set([
    'disks emptied with cluster state new',
    'disks emptied with cluster state existing',
    'disks emptied with --ext-join',
    'disks emptied during a recovery',
    'disks emptied beside a deposed leader',
  ]);
  for (let seed: number = EMPTIED_SEEDS.first; seed <= EMPTIED_SEEDS.last; seed++) {
    const { failure, counts } = await simulate(seed, { isEmptied: true });
    if (failure !== null) throw new Error(`emptied seed ${seed}`, { cause: failure });
    for (const name of counts.keys()) missing.delete(name);
  }
  expect([...missing]).toEqual([]);
});

it('correct operator procedures raise no divergence alarm, and operator mistakes are detected', {
  tags: 'ci-long',
  timeout: TIMEOUT_MS,
}, async () => {
  const steps = Object.keys({ ...PROCEDURES, ...MISTAKES, ...STARTS });
  const missing = new Set([
    ...steps.map((name) => `operator: ${name}`),
    'operator: has --ext-join-may-found in its template',
    'odd members stopped',
    'differences reported',
  ]);
  for (let seed: number = OPERATED_SEEDS.first; seed <= OPERATED_SEEDS.last; seed++) {
    const { failure, counts } = await simulate(seed, { isOperated: true });
    if (failure !== null) throw new Error(`operated seed ${seed}`, { cause: failure });
    for (const name of counts.keys()) missing.delete(name);
  }
  expect([...missing]).toEqual([]);
});
