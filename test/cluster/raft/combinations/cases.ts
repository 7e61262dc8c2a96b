/** Enumerates combinations of faults. Members are numbered from 1, and member 1 leads at first. */

import { must } from '../../../../src/base/assert.ts';
import { seededRandom } from '../../../../src/platform/random.ts';

const HEALTHS = ['healthy', 'slow', 'hung', 'dead'] as const;

export type Health = (typeof HEALTHS)[number];

export interface Shape {
  readonly members: number;
  /** What sets the last member apart. One that lags needs a snapshot. */
  readonly last?: 'learner' | 'recovering' | 'lagging';
  readonly preVote: boolean;
  /** Whether a dead leader, or one that is cut off both ways, refuses connections. */
  readonly refuses?: boolean;
}

export interface Case extends Shape {
  readonly healths: readonly Health[];
  /** The links that lose every message, such as `1>2`. */
  readonly cuts: readonly string[];
}

export const numbersOf = ({ members }: Shape): number[] =>
  Array.from({ length: members }, (_, i) => i + 1);

export function linksOf(shape: Shape): string[] {
  const numbers = numbersOf(shape);
  return numbers.flatMap((a) => numbers.filter((b) => b !== a).map((b) => `${a}>${b}`));
}

function subsets<T>(items: readonly T[]): T[][] {
  return items.reduce<T[][]>((sets, item) => sets.flatMap((set) => [set, [...set, item]]), [[]]);
}

export function everyCase(shape: Shape): Case[] {
  const all = numbersOf(shape).reduce<Health[][]>(
    (lists) => lists.flatMap((list) => HEALTHS.map((health) => [...list, health])),
    [[]],
  );
  const cutSets = subsets(linksOf(shape));
  return all.flatMap((healths) => cutSets.map((cuts) => ({ ...shape, healths, cuts })));
}

/** Draws `count` cases that have a working majority. */
export function sampledCases(shape: Shape, count: number): Case[] {
  const { below } = seededRandom(BigInt(process.env['SEED'] ?? 1));
  const cases: Case[] = [];
  while (cases.length < count) {
    const healths = numbersOf(shape).map(() => must(HEALTHS[below(HEALTHS.length)], 'a health'));
    const one = { ...shape, healths, cuts: linksOf(shape).filter(() => below(3) === 0) };
    if (hasWorkingMajority(one)) cases.push(one);
  }
  return cases;
}

/** Whether a majority of the voters is healthy or slow, and has all the links among itself. */
export function hasWorkingMajority(one: Case): boolean {
  const { members, last, healths, cuts } = one;
  const voters = last === 'learner' ? members - 1 : members;
  const working = numbersOf(one)
    .slice(0, last === 'recovering' ? -1 : voters)
    .filter((n) => healths[n - 1] === 'healthy' || healths[n - 1] === 'slow');
  return subsets(working).some(
    (set) =>
      2 * set.length > voters && set.every((a) => set.every((b) => !cuts.includes(`${a}>${b}`))),
  );
}

export const nameOf = ({ healths, cuts }: Case): string =>
  `${healths.join(' ')}, cut [${cuts.join(' ')}]`;
