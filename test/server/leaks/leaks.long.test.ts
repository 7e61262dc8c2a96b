// Nothing grows with time. Each operation is repeated in rounds on a cluster of its own, and the
// members are measured after each round. OPS is the number of repetitions in a round.
import { expect, it } from 'vitest';
import { measuredCluster, type Usage } from './cluster.ts';
import { OPERATIONS, type Operation } from './operations.ts';

/** Three rounds must exceed the 1024 revoked leases that a member forgets in one batch. */
const REPETITIONS = Number(process.env['OPS'] ?? 350);
/** After one more that warms up. A leak grows in most of them, a cache or a table in few. */
const ROUNDS = 5;
/** What a round may add, in bytes or items. */
const NOISE: Usage = { heap: 32 * 1024, native: 128 * 1024, descriptors: 2, files: 2 };
const TIMEOUT = { timeout: 900_000 };

/** A line for each resource that grows on some member. */
async function leaksOf(name: keyof typeof OPERATIONS, isPlanted = false): Promise<string[]> {
  const {
    run,
    settle,
    members = 1,
    flags = [],
    parallel = 4,
    repetitions = REPETITIONS,
    warmUp = repetitions,
  }: Operation = OPERATIONS[name];
  const cluster = await measuredCluster(members, flags, isPlanted);
  const samples: Usage[][] = [];
  let begun = 0;
  while (samples.length <= ROUNDS) {
    const end = begun + (samples.length === 0 ? warmUp : repetitions);
    const work = async (): Promise<void> => {
      while (begun < end) await run(cluster, begun++);
    };
    await Promise.all(Array.from({ length: parallel }, work));
    await settle?.(cluster);
    samples.push(await cluster.measure());
  }
  return (Object.keys(NOISE) as (keyof Usage)[]).flatMap((resource) =>
    cluster.members.flatMap((_, member) => {
      const values = samples.map((sample) => Number(sample[member]?.[resource]));
      const steps = values.slice(1).map((value, round) => value - Number(values[round]));
      const median = Number(steps.toSorted((a, b) => a - b)[ROUNDS >> 1]);
      // What is cleaned up in batches also grows in most rounds, but its lowest value does not.
      const half = values.length / 2;
      const floor = (Math.min(...values.slice(half)) - Math.min(...values.slice(0, half))) / half;
      const growth = Math.min(median, floor);
      if (growth <= NOISE[resource]) return [];
      const each = (growth / repetitions).toFixed(2);
      return `${name}: ${resource} of m${member} +${each} per repetition (${values.join(' ')})`;
    }),
  );
}

it.for(Object.keys(OPERATIONS) as (keyof typeof OPERATIONS)[])(
  'repeated operations leak no resources: %s',
  TIMEOUT,
  async (name) => {
    expect(await leaksOf(name)).toEqual([]);
  },
);

it(
  'the leak detector reports a planted leak of each resource, and names the operation',
  TIMEOUT,
  async () => {
    const found = await leaksOf('accepted handshakes', true);
    for (const resource of Object.keys(NOISE)) {
      expect(found.join('\n')).toContain(`accepted handshakes: ${resource} of m0 +`);
    }
  },
);
