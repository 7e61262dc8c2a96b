import { expect, it } from 'vitest';
import { finish, sorted } from './steps.ts';

interface Item {
  readonly rank: number;
  readonly place: number;
}

const byRank = (a: Item, b: Item): number => a.rank - b.rank;

function items(length: number, ranks: number): Item[] {
  let seed = 1;
  return Array.from({ length }, (_, place) => {
    seed = (Math.imul(seed, 1664525) + 1013904223) >>> 0;
    return { rank: seed % ranks, place };
  });
}

it.each([0, 1, 2, 2047, 2048, 2049, 4096, 10_000, 14_337])(
  'the incremental sort orders %d items as Array.sort does, without changing its input',
  (length) => {
    for (const ranks of [1, 7, length + 1]) {
      const given = items(length, ranks);
      const expected = [...given].sort(byRank);
      const copy = [...given];
      expect(finish(sorted(given, byRank))).toEqual(expected);
      expect(given).toEqual(copy);
      for (const max of [1, 10, 3000]) {
        expect(finish(sorted(given, byRank, max))).toEqual(expected.slice(0, max));
      }
    }
  },
);

it('the incremental sort handles 300 000 items, more than the argument limit of a function call', () => {
  const given = items(300_000, 1_000_000);
  for (const max of [1, 10_000, given.length]) {
    const found = finish(sorted(given, byRank, max));
    expect(found).toHaveLength(max);
    expect(found.every((item, i) => i === 0 || byRank(found[i - 1] ?? item, item) <= 0)).toBe(true);
  }
});
