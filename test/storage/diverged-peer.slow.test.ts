// One peer holds another value under the same revision. A repair must not call that verified.
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { damage, type Node, newNodes, pad, remove, restore, root, text } from './nodes.ts';

const [RIGHT, WRONG] = [text('right', 80), text('wrong', 80)];
// The comparison after a start would stop the diverged member, which these repairs must meet.
const OPTIONS = { heartbeatInterval: 50, electionTimeout: 500, extSkipDataCheck: true };

async function restoreWith(value: string, nodes: readonly Node[]): Promise<void> {
  await restore(nodes, (client) => client.put('key', value).then(() => pad(client)));
}

async function withDiverged(size: number) {
  const [victim, diverged, ...sound] = (await newNodes(size)) as [Node, Node, ...Node[]];
  await restoreWith(WRONG, [diverged]);
  await remove(join(root, 'origin'));
  await restoreWith(RIGHT, [victim, ...sound]);
  return { victim, diverged, sound };
}

it('a repair rejects the data of a diverged peer, and waits for a peer with correct data', async () => {
  const { victim, diverged, sound } = await withDiverged(3);
  damage(victim, RIGHT);
  const starts = [victim, diverged].map((node) => node.start(OPTIONS));
  await expect
    .poll(() => victim.lines.join())
    .toContain("differs from the damaged backend's digest");
  await Promise.all([...starts, ...sound.map((node) => node.start(OPTIONS))]);
  expect(await victim.etcd.client.get('key')).toBe(RIGHT);
  expect(victim.lines.join()).toContain('the damaged one can be deleted');
});

it.each([
  ['that no second member confirms', 2],
  ['on which the peers disagree', 3],
])('calls a snapshot unverified %s', async (_, size) => {
  const { victim, diverged, sound } = await withDiverged(size);
  await remove(victim.db);
  await Promise.all([victim, diverged, ...sound].map((node) => node.start(OPTIONS)));
  expect(await victim.metric('unverified_repairs_total'), 'unverified repairs').toBe(1);
  expect(victim.lines.join()).toContain('it is unverified');
});
