import { describe, expect, it } from 'vitest';
import { NO_LEASE } from '../base/types.ts';
import { seededRandom } from '../platform/random.ts';
import { Arena } from './arena.ts';
import { compactEntry, newEntry, recordPut } from './key-index.ts';
import { Leaf } from './leaf.ts';
import { Tree } from './tree.ts';

const SIZES = { blockBytesMax: 128 * 1024, slackBytes: 64 * 1024 };

describe.each([1, 2, 3])('with random seed %d,', (seed) => {
  it('the key arena bounds fragmentation and keeps all keys through puts, compactions and deletes', () => {
    const random = seededRandom(seed);
    const arena = new Arena(SIZES);
    const tree = new Tree(new Leaf(arena));
    const model = new Map<string, number>();
    let revision = 1;
    const put = (key: string): void => {
      revision++;
      const born = { createRevision: revision, modRevision: revision, version: 1, lease: NO_LEASE };
      const entry = tree.insert(newEntry(key as never, born, 0));
      if (entry !== null) recordPut(entry, revision, 0, entry.version + 1, revision, NO_LEASE);
      model.set(key, revision);
    };
    for (let round = 0; round < 5; round++) {
      // Grow histories all over the tree, then compact them and delete many keys.
      for (let i = 0; i < 9000; i++) put(random.below(1500).toString(36).padStart(20, 'k'));
      const { bytes, live } = arena.usage;
      expect(bytes).toBeLessThan(2 * live + 4 * SIZES.slackBytes);
      tree.scan('', null, (entry) => {
        compactEntry(entry, revision);
        return true;
      });
      for (const key of [...model.keys()]) {
        if (random.below(3) === 0) continue;
        expect(tree.delete(key)).toBe(true);
        model.delete(key);
      }
      tree.assertInvariants();
      const found: [string, number][] = [];
      tree.scan('', null, ({ key, modRevision }) => found.push([key, modRevision]) > 0);
      expect(found).toEqual([...model].sort(([a], [b]) => (a < b ? -1 : 1)));
    }
  });
});
