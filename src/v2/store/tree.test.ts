// A long listing reads the tree over several turns, and must show it at one index.
import { expect, it } from 'vitest';
import { childrenOf, newDirectory, Tree } from './tree.ts';

it('a read view of the v2 tree does not see writes and deletes made after it was opened', async () => {
  const tree = new Tree();
  const paths = (children: typeof childrenOf, node = tree.root): string[] =>
    children(node).flatMap((child) => [child.path, ...paths(children, child)]);
  for (const path of ['/1/a', '/1/a/x', '/1/b']) tree.set(newDirectory(path, 1));
  await tree.withView(async (children) => {
    expect([...tree.remove(tree.closest('/1/a'))]).toHaveLength(2);
    for (const path of ['/1/a', '/1/b/y']) tree.set(newDirectory(path, 2));
    expect(paths(children)).toEqual(['/1', '/1/a', '/1/a/x', '/1/b']);
    expect(paths(childrenOf)).toEqual(['/1', '/1/b', '/1/b/y', '/1/a']);
  });
});
