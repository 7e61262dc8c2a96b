// A repair that is interrupted while it puts the new backend in the place of the damaged one.
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { systemDisk } from '../../src/platform/disk.ts';
import { FROM_WAL, type Node, newNodes, remove } from './nodes.ts';
import { hashesIn } from './rows.ts';

async function stoppedNode(): Promise<Node> {
  const [node] = (await newNodes(1)) as [Node];
  await node.start();
  await node.etcd.client.put('key', 'value');
  await node.etcd.close();
  return node;
}

async function startUntilRenameTo(node: Node, name: string): Promise<void> {
  const { rename } = systemDisk;
  const spy = vi
    .spyOn(systemDisk, 'rename')
    .mockImplementation((from, to) =>
      to.endsWith(`/${name}`) ? Promise.reject(new Error('interrupted')) : rename(from, to),
    );
  onTestFinished(() => spy.mockRestore());
  await expect(node.start()).rejects.toThrow('interrupted');
  spy.mockRestore();
}

it.each(['db.next', 'db.damaged', 'db'])(
  'keeps the damaged backend up to the rename to %s',
  async (name) => {
    const node = await stoppedNode();
    await remove(join(node.db, 'CURRENT'));
    const damaged = await hashesIn(node.db);
    await startUntilRenameTo(node, name);
    const kept = [node.db, `${node.db}.damaged`].filter((path) => existsSync(path)).map(hashesIn);
    expect(await Promise.all(kept), 'the files of the damaged backend').toEqual([damaged]);
    await node.start();
    expect(await node.etcd.client.get('key')).toBe('value');
    expect(await hashesIn(`${node.db}.damaged`)).toEqual(damaged);
  },
);

it('a member repairs its backend again if an interrupted repair left the directory empty', async () => {
  const node = await stoppedNode();
  await Promise.all([remove(node.db), remove(`${node.db}.digest`)]);
  await startUntilRenameTo(node, 'db.damaged');
  await node.start();
  expect(await node.etcd.client.get('key')).toBe('value');
  // Otherwise the WAL is replayed into it without a word, and `db.next` stays behind.
  expect([await node.metric(FROM_WAL), existsSync(`${node.db}.next`)]).toEqual([1, false]);
});
