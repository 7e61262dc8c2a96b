import { describe, expect, it } from 'vitest';
import { keyFromText, NO_LEASE } from '../base/types.ts';
import { seededRandom } from '../platform/random.ts';
import { type KeyEntry, newEntry } from './key-index.ts';
import { Tree } from './tree.ts';

/** `weight` 1 for a key that has a value. */
function entryOf(key: string, weight = 1): KeyEntry {
  const state = { createRevision: weight, modRevision: 5, version: weight, lease: NO_LEASE };
  return newEntry(keyFromText(key), state, 0);
}

function keysBetween(tree: Tree, from: string, to: string | null): string[] {
  const keys: string[] = [];
  tree.scan(from, to, (item) => {
    keys.push(item.key);
    return true;
  });
  return keys;
}

function expectedBetween(model: Map<string, number>, from: string, to: string | null): string[] {
  const inside = (key: string) => key >= from && (to === null || key < to);
  return [...model.keys()].filter(inside).sort();
}

describe.each([1, 2, 3, 4])('with random seed %d, the key tree', (seed) => {
  const random = seededRandom(seed);
  const tree = new Tree();
  const model = new Map<string, number>();
  const randomKey = () => random.below(4000).toString(seed % 2 === 0 ? 2 : 36);

  function setWeight(key: string, weight: number): void {
    const entry = tree.get(key);
    if (entry !== null) entry.version = weight;
    model.set(key, weight);
  }

  function change(): void {
    const key = randomKey();
    const weight = random.below(2);
    const known = model.get(key);
    if (known === undefined) {
      expect(tree.insert(entryOf(key, weight))).toBeNull();
      model.set(key, weight);
    } else if (random.below(3) === 0) {
      setWeight(key, weight);
      tree.reweigh(key, weight - known);
    } else if (random.below(20) === 0) {
      const keys = expectedBetween(model, key, null).slice(0, random.below(500) + 1);
      for (const one of keys) setWeight(one, random.below(2));
      tree.reweighBetween(key, keys.at(-1) as string);
    } else {
      expect(tree.delete(key)).toBe(true);
      model.delete(key);
    }
  }

  function check(): void {
    tree.assertInvariants();
    expect(tree.size).toBe(model.size);
    for (let i = 0; i < 20; i++) {
      const from = randomKey();
      const to = random.below(5) === 0 ? null : randomKey();
      const keys = expectedBetween(model, from, to);
      expect(keysBetween(tree, from, to)).toEqual(keys);
      const weight = keys.reduce((sum, key) => sum + (model.get(key) ?? 0), 0);
      expect(tree.weightBetween(from, to)).toBe(weight);
      expect(tree.get(from)?.version).toBe(model.get(from));
    }
  }

  it('matches a reference Map through random inserts and deletes', () => {
    for (let round = 0; round < 20; round++) {
      for (let i = 0; i < 500; i++) change();
      check();
    }
  });

  it('matches a reference Map while all keys are deleted', () => {
    const keys = [...model.keys()].sort(() => random.below(3) - 1);
    keys.forEach((key, i) => {
      expect(tree.delete(key)).toBe(true);
      model.delete(key);
      if (i % 300 === 0) check();
    });
    check();
    expect(tree.size).toBe(0);
    expect(tree.weight).toBe(0);
  });
});

it.each(['ascending', 'descending'])(
  'the key tree inserts and deletes thousands of %s keys',
  (order) => {
    const tree = new Tree();
    const keys = Array.from({ length: 20_000 }, (_, i) => String(i).padStart(8, '0'));
    for (const key of order === 'ascending' ? keys : keys.toReversed()) tree.insert(entryOf(key));
    tree.assertInvariants();
    expect(keysBetween(tree, '', null)).toEqual(keys);
    expect(tree.weightBetween('00000100', '00010100')).toBe(10_000);
    for (const key of keys) tree.delete(key);
    tree.assertInvariants();
    expect(tree.size).toBe(0);
  },
);

it('an inverted or empty key range contains no keys', () => {
  const tree = new Tree();
  for (const key of ['a', 'b', 'c']) tree.insert(entryOf(key));
  expect(keysBetween(tree, 'c', 'a')).toEqual([]);
  expect(tree.weightBetween('c', 'a')).toBe(0);
  expect(keysBetween(tree, 'b', 'b')).toEqual([]);
});

it('a tree scan stops when its visitor returns false', () => {
  const tree = new Tree();
  for (let i = 0; i < 500; i++) tree.insert(entryOf(`${i}`));
  let visited = 0;
  tree.scan('', null, () => ++visited < 70);
  expect(visited).toBe(70);
});

it('deleting a key that is absent changes nothing', () => {
  const tree = new Tree();
  tree.insert(entryOf('a'));
  expect(tree.delete('b')).toBe(false);
  expect(tree.size).toBe(1);
});

it('inserting an existing key returns its entry unchanged', () => {
  const tree = new Tree();
  for (let i = 0; i < 200; i++) tree.insert(entryOf(`${i}`));
  expect(tree.insert(entryOf('70', 0))?.version).toBe(1);
  expect(tree.get('70')?.version).toBe(1);
  expect(tree.weight).toBe(200);
  tree.assertInvariants();
});

it('a copy is independent of the original tree', () => {
  const random = seededRandom(7);
  const tree = new Tree();
  const insertSome = (into: Tree, count: number): void => {
    for (let i = 0; i < count; i++) into.insert(entryOf(random.below(100_000).toString(36)));
  };
  insertSome(tree, 5000);
  const before = keysBetween(tree, '', null);
  const copy = tree.copy();
  copy.assertInvariants();
  expect(keysBetween(copy, '', null)).toEqual(before);
  insertSome(copy, 3000);
  for (const key of before.slice(0, 2000)) copy.delete(key);
  copy.assertInvariants();
  tree.assertInvariants();
  expect(keysBetween(tree, '', null)).toEqual(before);
  expect([tree.size, tree.weight]).toEqual([before.length, before.length]);
});
