/** The larger sets of fault combinations, and the comparison with etcd-io/raft. */

import { describe, expect, it } from 'vitest';
import {
  type Case,
  everyCase,
  hasWorkingMajority,
  nameOf,
  type Shape,
  sampledCases,
} from './cases.ts';
import { FAULT_TICKS } from './group.ts';
import { slowToRecover, stuck, waitMax } from './limits.ts';
import { upstreamWaits } from './upstream.ts';

const LIMIT = { timeout: 600_000 };
const SAMPLE = 1000;
const REPEATS = 40;

const casesOf = (shape: Shape): Case[] =>
  shape.members > 3 ? sampledCases(shape, SAMPLE) : everyCase(shape).filter(hasWorkingMajority);

async function stuckUpstream(cases: readonly Case[]): Promise<Case[]> {
  const waits = await upstreamWaits(cases);
  expect(waits).toHaveLength(cases.length);
  return cases.filter((one, i) => Number(waits[i]) > waitMax(one));
}

/** Split votes are a matter of chance, so this compares how often each case is stuck. */
async function expectStuckUpstreamToo(cases: readonly Case[]): Promise<void> {
  for (const one of cases) {
    const repeated = Array<Case>(REPEATS).fill(one);
    const excess = stuck(repeated).length - (await stuckUpstream(repeated)).length;
    expect(excess, nameOf(one)).toBeLessThan(REPEATS / 2);
  }
}

type Members = Pick<Shape, 'members' | 'last'>;

describe.each([false, true])(
  'a connected, working majority commits despite faults (refused connections: %s)',
  LIMIT,
  (refuses) => {
    const stuckOf = (shape: Members) => stuck(casesOf({ ...shape, refuses, preVote: true }));

    it.each<Members>([
      { members: 3 },
      { members: 3, last: 'lagging' },
      { members: 3, last: 'learner' },
      { members: 3, last: 'recovering' },
      { members: 4, last: 'learner' },
    ])('in the cluster configuration %j', (shape) => {
      expect(stuckOf(shape).map(nameOf)).toEqual([]);
    });

    it.each<Members>([
      { members: 5 },
      { members: 5, last: 'lagging' },
      { members: 5, last: 'recovering' },
    ])(
      'in the cluster configuration %j, unless slow disks split several votes in a row',
      (shape) => {
        const late = stuckOf(shape);
        expect(late.length).toBeLessThan(SAMPLE / 200);
        for (const one of late) {
          expect(one.healths).toContain('slow');
          expect(stuck(Array<Case>(REPEATS).fill(one)).length, nameOf(one)).toBeLessThan(
            REPEATS / 2,
          );
        }
      },
    );
  },
);

it.each([3, 5])(
  'without pre-vote, %d voters fail to commit only in cases where etcd-io/raft does',
  LIMIT,
  async (members) => {
    const cases = casesOf({ members, preVote: false });
    const [ours, theirs] = [stuck(cases), await stuckUpstream(cases)];
    console.info(
      `of ${cases.length} cases, ${ours.length} are stuck, and ${theirs.length} upstream`,
    );
    expect(ours.length).toBeLessThan(theirs.length / 2);
    await expectStuckUpstreamToo(ours.filter((one) => !theirs.includes(one)));
  },
);

it.each<Shape>([
  { members: 3, preVote: true, refuses: true },
  { members: 3, preVote: true, last: 'lagging' },
  { members: 3, preVote: false, last: 'lagging' },
])(
  'a cluster configured as %j recovers from every combination of short or long faults',
  LIMIT,
  (shape) => {
    const cases = everyCase(shape).filter(({ healths, cuts }) => {
      const dead = healths.flatMap((health, i) => (health === 'dead' ? String(i + 1) : []));
      // A cut makes no difference to a dead member.
      return dead.length < 2 && !dead.some((number) => cuts.join().includes(number));
    });
    expect(cases).toHaveLength(1836);
    for (const ticks of [FAULT_TICKS / 4, 2 * FAULT_TICKS])
      expect(slowToRecover(cases, ticks)).toEqual([]);
  },
);
