/** Whenever a working majority can talk, it commits. The long suite has the larger sets. */

import { describe, expect, it } from 'vitest';
import {
  type Case,
  everyCase,
  hasWorkingMajority,
  nameOf,
  type Shape,
  sampledCases,
} from './cases.ts';
import { FAULT_TICKS, Group } from './group.ts';
import { slowToRecover, stuck } from './limits.ts';

const preVote = true;

describe('a connected, working majority commits entries', { timeout: 120_000 }, () => {
  it.each<[Shape, number]>([
    [{ members: 3, preVote }, 680],
    [{ members: 2, preVote }, 4],
    [{ members: 2, preVote: false }, 4],
  ])('under every fault combination in the cluster configuration %j', (shape, count) => {
    const cases = everyCase(shape).filter(hasWorkingMajority);
    expect(cases).toHaveLength(count);
    expect(stuck(cases).map(nameOf)).toEqual([]);
  });

  it.each<Shape>([
    { members: 3, preVote, refuses: true, last: 'lagging' },
    { members: 3, preVote, refuses: true, last: 'recovering' },
    { members: 4, preVote, refuses: true, last: 'learner' },
    { members: 5, preVote, refuses: true },
  ])('under sampled fault combinations in the cluster configuration %j', (shape) => {
    expect(stuck(sampledCases(shape, 40)).map(nameOf)).toEqual([]);
  });

  it('although a hung follower keeps a partly cut off leader from stepping down', () => {
    const healths = ['healthy', 'hung', 'healthy', 'healthy', 'healthy'] as const;
    expect(stuck([{ members: 5, preVote, healths, cuts: ['1>4', '1>5'] }])).toEqual([]);
  });
});

// It can still confirm reads and renew leases.
it.each<[Case['healths']]>([
  [['hung', 'hung', 'hung']],
  [['hung', 'hung', 'healthy']],
  [['healthy', 'hung', 'hung']],
  [['healthy', 'hung', 'dead']],
  [['hung', 'healthy']],
])(
  'a cluster without a working majority commits nothing and keeps its leader (members: %j)',
  (healths) => {
    const one = { members: healths.length, preVote, healths, cuts: [] };
    expect(stuck([one])).toEqual([one]);
    const group = new Group(one, 1);
    group.longestWait();
    expect([group.elections, group.leaders]).toEqual([0, [1]]);
  },
);

it('the time to recover does not grow with the time that a candidate hung', () => {
  const healths = ['dead', 'hung', 'healthy'] as const;
  const one = { members: 3, preVote, last: 'lagging', healths, cuts: [] } as const;
  for (const ticks of [FAULT_TICKS, 10 * FAULT_TICKS])
    expect(slowToRecover([one], ticks)).toEqual([]);
});
