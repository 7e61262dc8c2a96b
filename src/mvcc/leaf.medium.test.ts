import { describe, expect, it } from 'vitest';
import { must } from '../base/assert.ts';
import { type Key, type LeaseId, NO_LEASE } from '../base/types.ts';
import { seededRandom } from '../platform/random.ts';
import { compactEntry, type KeyEntry, newEntry, recordDelete, recordPut } from './key-index.ts';
import { LEAF_KEYS_MAX, Leaf } from './leaf.ts';

function born(key: string, revision: number, lease = NO_LEASE): KeyEntry {
  const state = { createRevision: revision, modRevision: revision, version: 1, lease };
  return newEntry(key as Key, state, 0);
}

function fieldsOf(entry: KeyEntry): Omit<KeyEntry, 'archive'> {
  const { key, createRevision, modRevision, modSub, version, lease } = entry;
  const { history, historyLength } = entry;
  return { key, createRevision, modRevision, modSub, version, lease, history, historyLength };
}

const contentOf = (leaf: Leaf) =>
  Array.from({ length: leaf.length }, (_, at) => fieldsOf(leaf.entry(at)));

/** Random keys with a common prefix, varied lengths and arbitrary bytes. */
function keyOf(random: ReturnType<typeof seededRandom>): string {
  const tail = String.fromCharCode(random.below(256)).repeat(random.below(4));
  return `/registry/${random.below(40)}${tail}`;
}

describe.each([1, 2, 3, 4, 5, 6])('with random seed %d,', (seed) => {
  it('a packed index leaf behaves like a reference model of plain objects', () => {
    const random = seededRandom(seed);
    const model: KeyEntry[] = [];
    let leaf = new Leaf();
    let revision = 2;
    const change = (entries: readonly KeyEntry[]): void => {
      const lease = random.below(2) === 0 ? NO_LEASE : (-BigInt(random.below(9)) as LeaseId);
      const [kind, sub] = [random.below(10), random.below(3)];
      // Some histories get long enough to be kept as arrays.
      const times = random.below(30) === 0 ? 50 : 1;
      for (let i = 0; i < times; i++) {
        revision++;
        for (const entry of entries) {
          if (kind === 0) recordDelete(entry, revision, sub);
          else recordPut(entry, revision, sub, entry.version + 1, revision, lease);
        }
      }
    };
    for (let round = 0; round < 3000; round++) {
      const key = keyOf(random);
      const found = leaf.find(key);
      const at = model.findIndex((entry) => entry.key >= key);
      const below = at < 0 ? model.length : at;
      expect(leaf.lowerBound(key)).toBe(below);
      expect(found >= 0).toBe(model[below]?.key === key);
      const action = random.below(20);
      if (found < 0 && model.length < LEAF_KEYS_MAX) {
        leaf.insert(below, born(key, ++revision));
        model.splice(below, 0, born(key, revision));
      } else if (found >= 0 && action === 0) {
        leaf.remove(found);
        model.splice(found, 1);
      } else if (found >= 0 && action < 18) {
        change([leaf.entry(found), must(model[found], 'an entry')]);
      } else if (action === 18) {
        const compacted = revision - random.below(100);
        model.forEach((entry, i) => {
          expect(compactEntry(leaf.entry(i), compacted)).toBe(compactEntry(entry, compacted));
        });
      } else if (action === 19) {
        // Split the leaf and merge it again.
        const middle = random.below(model.length + 1);
        const [left, right] = [new Leaf(), new Leaf()];
        left.fill([{ leaf, from: 0, to: middle }]);
        right.fill([{ leaf, from: middle, to: leaf.length }]);
        leaf = new Leaf();
        leaf.fill([left, right].map((part) => ({ leaf: part, from: 0, to: part.length })));
      }
      if (round % 50 === 0) expect(contentOf(leaf)).toEqual(model.map(fieldsOf));
    }
    expect(contentOf(leaf)).toEqual(model.map(fieldsOf));
    expect(leaf.liveKeysBelow(leaf.length)).toBe(model.filter(({ version }) => version > 0).length);
  });
});

it('an index leaf finds very long keys that differ in their last characters, or only in length', () => {
  const leaf = new Leaf();
  const long = 'x'.repeat(3000);
  const keys = ['a', ...['', '0', '1', '10', '\xff'].map((end) => `b${long}${end}`), 'c'];
  keys.forEach((key, at) => {
    expect(leaf.find(key)).toBe(~at);
    leaf.insert(at, born(key, at + 1));
  });
  expect(keys.map((key) => leaf.find(key))).toEqual(keys.map((_, at) => at));
  expect(leaf.find(`b${long}00`)).toBe(~3);
  expect(leaf.find(`b${long.slice(1)}`)).toBe(~1);
});

it('an index leaf stores extreme revisions, versions and lease IDs exactly', () => {
  const leaf = new Leaf();
  const lease = -(2n ** 63n) as LeaseId;
  const entry = born('k', Number.MAX_SAFE_INTEGER, lease);
  entry.modSub = 2 ** 31 - 1;
  leaf.insert(0, entry);
  recordPut(leaf.entry(0), Number.MAX_SAFE_INTEGER, 3, Number.MAX_SAFE_INTEGER, 1, NO_LEASE);
  recordPut(entry, Number.MAX_SAFE_INTEGER, 3, Number.MAX_SAFE_INTEGER, 1, NO_LEASE);
  expect(contentOf(leaf)).toEqual([fieldsOf(entry)]);
  expect(leaf.entry(0).history).toEqual([Number.MAX_SAFE_INTEGER, 2 ** 32 - 2]);
});
