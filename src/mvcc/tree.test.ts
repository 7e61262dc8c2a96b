// The key index at three levels. tree.medium.test.ts has the random comparisons with a map.
import { expect, it } from 'vitest';
import { must } from '../base/assert.ts';
import { type Key, type LeaseId, NO_LEASE } from '../base/types.ts';
import { Arena } from './arena.ts';
import { compactEntry, type KeyEntry, newEntry, recordDelete, recordPut } from './key-index.ts';
import { Leaf } from './leaf.ts';
import { Tree } from './tree.ts';

const COUNT = 7000;
const nameOf = (i: number) => String(i).padStart(5, '0');
const versionOf = (key: string) => (key.endsWith('3') ? 0 : 1);
const entryOf = (key: string) =>
  newEntry(
    key as Key,
    { createRevision: 1, modRevision: 1, version: versionOf(key), lease: NO_LEASE },
    0,
  );
/** Lists each key once, because `stride` has no common factor with `COUNT`. */
const keysBy = (stride: number) =>
  Array.from({ length: COUNT }, (_, i) => nameOf((i * stride) % COUNT));

function expectKeys(tree: Tree, keys: readonly string[]): void {
  tree.assertInvariants();
  expect([tree.size, tree.keyLength]).toEqual([keys.length, keys.join('').length]);
  for (const [from, to] of [
    ['01000', '06000'],
    ['06500', null],
    ['05', '02'],
  ] as const) {
    const found: string[] = [];
    tree.scan(from, to, ({ key }) => found.push(key) > 0);
    const inside = keys.filter((key) => key >= from && (to === null || key < to)).sort();
    expect([found.join(), tree.weightBetween(from, to)]).toEqual([
      inside.join(),
      inside.filter(versionOf).length,
    ]);
  }
}

function leavesOf(tree: Tree): Leaf[] {
  const leaves = [];
  for (let leaf: Leaf | null = tree.leafWith(''); leaf !== null; leaf = leaf.next)
    leaves.push(leaf);
  return leaves;
}

it.each([
  [1, COUNT - 1],
  [2999, 1],
])(
  'the key tree lists and counts keys correctly after inserts with stride %i and deletes with stride %i',
  (coming, going) => {
    const tree = new Tree();
    for (const key of keysBy(coming)) tree.insert(entryOf(key));
    expect([tree.insert(entryOf('00007'))?.key, tree.delete('x')]).toEqual(['00007', false]);
    const copy = tree.copy();
    const keys = keysBy(going);
    while (keys.length > 0) {
      expect(keys.splice(0, 1750).every((key) => tree.delete(key))).toBe(true);
      expectKeys(tree, keys);
    }
    expect(leavesOf(tree)).toHaveLength(1);
    expectKeys(copy, keysBy(1));
    expectKeys(Tree.of(leavesOf(copy)), keysBy(1));
  },
);

it('the key tree orders long keys that differ only at their ends', () => {
  const keys = ['', '0', '1', '10', '\xff'].map((end) => `b${'x'.repeat(300)}${end}`);
  const tree = new Tree();
  for (const key of ['a', ...keys.toReversed(), 'c']) tree.insert(entryOf(key));
  expect(keys.map((key) => [tree.get(key)?.key, tree.weightBetween('b', key)])).toEqual(
    keys.map((key, i) => [key, i]),
  );
});

it('the key tree preserves revision histories of any length through splits, copies, packing and compaction', () => {
  const fieldsOf = (entry: KeyEntry | null) =>
    [
      entry?.createRevision,
      entry?.modRevision,
      entry?.modSub,
      entry?.version,
      entry?.lease,
      entry?.historyLength,
      entry?.history,
    ].join();
  const model = keysBy(2999).slice(0, 80).map(entryOf);
  const contentOf = (one: Tree) => model.map(({ key }) => fieldsOf(one.get(key)));
  const tree = new Tree();
  const both = (entry: KeyEntry) => [entry, must(tree.get(entry.key), 'an entry')];
  for (const [i, entry] of model.entries()) {
    tree.insert(entry);
    for (let main = 2; main < i; main++) {
      for (const one of both(entry)) {
        if (main % 5 === 0) recordDelete(one, main, i);
        else recordPut(one, main, i, main, 2, BigInt(-i) as LeaseId);
      }
    }
  }
  const before = model.map(fieldsOf);
  const copy = tree.copy();
  const arena = new Arena();
  const unpacked = leavesOf(tree).map((leaf) => {
    const bytes = Buffer.alloc(leaf.packedBytes);
    expect(leaf.pack(bytes, 0)).toBe(bytes.length);
    return Leaf.unpack(arena.adopt(bytes), 0, arena).leaf;
  });
  for (const one of model.flatMap(both)) {
    recordPut(one, 99, 0, 1, 99, NO_LEASE);
    compactEntry(one, 20);
  }
  expect([contentOf(copy), contentOf(Tree.of(unpacked))]).toEqual([before, before]);
  for (const { key } of model.splice(0, 50)) tree.delete(key);
  expect(contentOf(tree)).toEqual(model.map(fieldsOf));
  for (const one of model.flatMap(both)) compactEntry(one, 99);
  expect(contentOf(tree)).toEqual(model.map(fieldsOf));
});

it('the key tree frees the memory of deleted keys and compacted histories', () => {
  const tree = new Tree();
  const { arena } = tree.leafWith('');
  const long = 'x'.repeat(5000);
  for (const key of ['a', long]) tree.insert(entryOf(key));
  tree.delete(long);
  expect(arena.usage.live).toBeLessThan(1000);
  const entry = must(tree.get('a'), 'an entry');
  for (let main = 2; main < 30; main++) recordPut(entry, main, 0, 1, 1, NO_LEASE);
  compactEntry(entry, 30);
  expect(arena.usage.live).toBeLessThan(1000);
});

it('the key tree frees sparsely used arena blocks by incremental defragmentation', () => {
  const arena = new Arena({ blockBytesMax: 8192, slackBytes: 0 });
  const leaves = Array.from({ length: 400 }, () => new Leaf(arena));
  for (const [i, leaf] of leaves.entries()) leaf.insert(0, entryOf(nameOf(i)));
  const tree = Tree.of(leaves.filter((_, i) => i % 8 === 0));
  for (const leaf of leaves.filter((_, i) => i % 8 !== 0)) leaf.release();
  const { bytes, live } = arena.usage;
  arena.defragment(1000);
  expect(arena.usage.bytes).toBeGreaterThan(bytes / 2);
  for (let i = 0; i < 20; i++) arena.defragment(1000);
  expect(arena.usage.bytes).toBeLessThan(2 * live);
  expectKeys(tree, keysBy(8).slice(0, 50));
});

it('skipDeleted passes long runs of deleted keys, and never a live one', () => {
  const tree = new Tree();
  const live = [0, 1, 3000, 3001, 3200, COUNT - 1];
  for (const key of keysBy(11)) {
    tree.insert(Object.assign(entryOf(key), { version: live.includes(Number(key)) ? 1 : 0 }));
  }
  const wrong = keysBy(1).filter((from) => {
    const next = must(
      live.find((i) => i >= Number(from)),
      'a live key',
    );
    const start = Number(tree.skipDeleted(from as Key));
    return start > next || start < Math.max(Number(from), next - 128);
  });
  expect(wrong).toEqual([]);
});
