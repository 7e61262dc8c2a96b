import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { seededRandom } from '../platform/random.ts';
import { type Interval, IntervalTree } from './interval-tree.ts';
import type { Key } from './types.ts';

const KEYS = [...'abcdefgh'] as Key[];
/** The empty end is beyond every key. */
const ENDS = [...KEYS, ''] as Key[];

/**
 * Results recorded from etcd 3.7.1's interval tree. Each case has the intervals in insertion order
 * (`ab` is [a, b), `a.` the key a, `a+` everything from a on), whether each key is contained, and
 * whether each range is covered, including inverted ranges.
 */
const CASES: readonly [string, string, string][] = JSON.parse(
  readFileSync(new URL('../../test/fixtures/auth/interval-tree.json', import.meta.url), 'utf8'),
);

function treeOf(intervals: string): IntervalTree<string> {
  const tree = new IntervalTree<string>();
  for (const [text] of intervals.matchAll(/../g)) {
    const [from = '', to] = text;
    const end = to === '.' ? `${from}\x00` : to === '+' ? '' : (to ?? '');
    tree.add({ from, to: end }, text);
  }
  return tree;
}

const valuesAt = (tree: IntervalTree<unknown>, key: string) => tree.at(key as Key);

describe('an interval tree', () => {
  it('matches etcd for keys and ranges, including inverted ranges', () => {
    for (const [intervals, keys, covered] of CASES) {
      const tree = treeOf(intervals);
      const bit = (answer: boolean): string => (answer ? '1' : '0');
      expect(KEYS.map((key) => bit(tree.hasKey(key))).join(''), intervals).toBe(keys);
      const answers = KEYS.flatMap((from) => ENDS.map((to) => bit(tree.covers({ from, to }))));
      expect(answers.join(''), intervals).toBe(covered);
    }
  });

  it('contains nothing while it is empty', () => {
    const tree = new IntervalTree<string>();
    expect(tree.hasKey('a' as Key)).toBe(false);
    expect(tree.covers({ from: 'a', to: 'b' })).toBe(false);
    expect(tree.covers({ from: 'b', to: 'a' })).toBe(false);
    expect([tree.values(), valuesAt(tree, 'a')]).toEqual([[], []]);
  });

  it('covers a range with adjacent intervals, in any insertion order', () => {
    const tree = treeOf('cdabbc');
    expect(tree.covers({ from: 'a', to: 'd' })).toBe(true);
    expect(tree.covers({ from: 'a', to: 'd\x00' })).toBe(false);
    expect(tree.covers({ from: 'a', to: '' })).toBe(false);
  });

  it('finds the half-open intervals that contain a key', () => {
    const tree = treeOf('bdb+hcb.');
    expect(['a', 'b', 'b\x00', 'c\xff', 'd', 'i'].map((key) => valuesAt(tree, key))).toEqual([
      [],
      ['b.', 'bd', 'b+'],
      ['bd', 'b+'],
      ['bd', 'b+'],
      ['b+'],
      ['b+'],
    ]);
  });

  it('deletes one of several duplicates, and keeps similar intervals', () => {
    const tree = treeOf('bdbdbebf');
    tree.delete({ from: 'b', to: 'd' });
    tree.delete({ from: 'b', to: '' });
    tree.delete({ from: 'a', to: 'd' });
    expect(tree.values()).toEqual(['bd', 'be', 'bf']);
    expect(tree.get({ from: 'b', to: 'd' })).toBe('bd');
    tree.delete({ from: 'b', to: 'd' });
    expect(tree.get({ from: 'b', to: 'd' })).toBeNull();
    expect(tree.values()).toEqual(['be', 'bf']);
  });

  it('stays balanced with 100 000 ordered inserts, and is empty after deleting them', () => {
    const tree = new IntervalTree<number>();
    const name = (i: number): string => String(i).padStart(6, '0');
    const interval = (i: number): Interval => ({ from: name(i), to: name(i + 2) });
    for (let i = 0; i < 100_000; i++) tree.add(interval(i), i);
    expect(valuesAt(tree, '050000')).toEqual([49_999, 50_000]);
    expect(tree.covers({ from: '000000', to: '100001' })).toBe(true);
    for (let i = 0; i < 100_000; i++) if (i % 10 > 0) tree.delete(interval(i));
    expect(valuesAt(tree, '050001')).toEqual([50_000]);
    expect(tree.values()).toHaveLength(10_000);
    for (let i = 0; i < 100_000; i += 10) tree.delete(interval(i));
    expect(tree.values()).toEqual([]);
  });
});

describe.each(Array.from({ length: 10 }, (_, i) => i + 1))('with random seed %d,', (seed) => {
  it('interval tree queries return the same results as a linear scan', () => {
    const random = seededRandom(seed);
    const word = (): string =>
      Array.from({ length: 1 + random.below(3) }, () => 'abcd\xff'[random.below(5)]).join('');
    const tree = new IntervalTree<Interval>();
    const plain: Interval[] = [];
    for (let step = 0; step < 2000; step++) {
      const isShrinking = Math.floor(step / 250) % 2 === 1;
      if (random.below(3) > 0 !== isShrinking) {
        const interval = { from: word(), to: random.below(4) === 0 ? '' : word() };
        tree.add(interval, interval);
        plain.push(interval);
      } else if (plain.length > 0) {
        const [interval] = plain.splice(random.below(plain.length), 1);
        if (interval !== undefined) tree.delete(interval);
      }
      const key = word();
      const found = plain.filter(({ from, to }) => from <= key && (to === '' || key < to));
      const inOrder = ({ from, to }: Interval): string => `${from}\t${to === '' ? '\u0100' : to}`;
      expect(valuesAt(tree, key)).toEqual(
        found.sort((a, b) => (inOrder(a) < inOrder(b) ? -1 : inOrder(a) > inOrder(b) ? 1 : 0)),
      );
      expect(tree.values()).toHaveLength(plain.length);
    }
  });
});
