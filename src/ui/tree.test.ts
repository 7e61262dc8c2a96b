import { describe, expect, it } from 'vitest';
import { seededRandom } from '../platform/random.ts';
import { type Bytes, EVERYTHING, isBefore, type Span, spanOf } from './bytes.ts';
import { type Folder, Tree } from './tree.ts';

/** A tree over these keys, and how many of them were read. */
function treeOf(keys: readonly Bytes[], spans: readonly Span[] = [EVERYTHING], prefix = '') {
  const read = { requests: 0, keys: 0 };
  const sorted = [...new Set(keys)].sort();
  const tree = new Tree(
    async ({ from, to }, limit) => {
      const all = sorted.filter((key) => key >= from && isBefore(key, to));
      const some = all.slice(0, limit);
      read.requests++;
      read.keys += some.length;
      return { keys: some, count: all.length, revision: 1 };
    },
    spans,
    prefix,
  );
  return { tree, read };
}

async function whole(tree: Tree, folder: Folder = tree.root): Promise<void> {
  while (folder.rest.length > 0) await tree.more(folder);
}

const namesIn = ({ children }: Folder) => children.map(({ name }) => name);

describe("the web UI's key tree", () => {
  it('splits keys into folders at slashes, including leading and trailing ones', async () => {
    const { tree } = treeOf(['/', '/a/b', '/a/c/d', 'a', 'a/', 'a//b', 'b']);
    await whole(tree);
    expect(namesIn(tree.root)).toEqual(['/', '/a/', 'a', 'a/', 'b']);
    const [, , , inner] = tree.root.children;
    if (inner?.kind !== 'folder') throw new Error('no folder');
    await tree.open(inner);
    expect(namesIn(inner)).toEqual(['', '/b']);
  });

  it('counts the keys in collapsed folders without fetching most of them', async () => {
    const keys = Array.from({ length: 30_000 }, (_, i) => `${i % 3}/${i}`);
    const { tree, read } = treeOf([...keys, 'last']);
    await whole(tree);
    expect(tree.root.children).toMatchObject([
      { name: '0/', keys: 10_000 },
      { name: '1/', keys: 10_000 },
      { name: '2/', keys: 10_000 },
      { name: 'last' },
    ]);
    expect(read.requests).toBe(4);
    expect(read.keys).toBeLessThan(300);
  });

  it('lists each readable key once, for any keys and permissions', async () => {
    const random = seededRandom(7n);
    const pick = (max: number) => random.below(max);
    for (let round = 0; round < 60; round++) {
      const part = () => ['a', 'b', '/', 'c/', '\xff', 'd\0'][pick(6)] ?? '';
      const keys = Array.from({ length: pick(400) }, () =>
        Array.from({ length: 1 + pick(5) }, part).join(''),
      );
      const spans = pick(2) === 0 ? [EVERYTHING] : [spanOf('a'), { from: 'c/', to: 'c/c' }];
      const prefix = ['', 'a', 'c/', 'c/b'][pick(4)] ?? '';
      const { tree } = treeOf(keys, spans, prefix);
      const found: Bytes[] = [];
      const visit = async (folder: Folder): Promise<void> => {
        await whole(tree, folder);
        for (const child of folder.children) {
          if (child.kind === 'key') found.push(child.path);
          else {
            const before = found.length;
            await visit(child);
            expect(found.length - before).toBe(child.keys);
          }
        }
      };
      await visit(tree.root);
      const readable = (key: Bytes) =>
        spans.some(({ from, to }) => key >= from && isBefore(key, to));
      const wanted = [...new Set(keys)].filter((key) => readable(key) && key.startsWith(prefix));
      expect(found.toSorted()).toEqual(wanted.sort());
    }
  });

  it('expands to show a requested key, even if many sibling keys precede it', async () => {
    const keys = Array.from({ length: 3000 }, (_, i) => `${i % 100}/${i}`);
    const { tree } = treeOf([...keys, 'z/y/x', 'z/z']);
    await tree.reveal('z/y/x');
    const last = tree.rows.slice(-4).map(({ node, depth }) => `${depth}${node.name}`);
    expect(last).toEqual(['0z/', '1y/', '2x', '1z']);
  });

  it('does not retry a failed read in a loop', async () => {
    const tree = new Tree(() => Promise.reject(new Error('away')), [EVERYTHING]);
    await expect(tree.more(tree.root)).rejects.toThrow('away');
    expect(tree.root).toMatchObject({ hasFailed: true, reading: null });
    await expect(tree.refresh()).rejects.toThrow('away');
  });

  it('keeps folders open across a refresh', async () => {
    const keys = ['a/b/c', 'a/d', 'e/f'];
    const { tree } = treeOf(keys);
    await tree.reveal('a/b/c');
    const names = () => tree.rows.map(({ node, depth }) => `${depth}${node.name}`);
    const before = ['0a/', '1b/', '2c', '1d', '0e/'];
    expect(names()).toEqual(before);
    await tree.refresh();
    expect(names()).toEqual(before);
  });
});
