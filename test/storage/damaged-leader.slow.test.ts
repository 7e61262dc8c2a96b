// The only quorum is a damaged leader and a follower that needs its snapshot. The third member
// accepts connections and never responds. The simulator's liveness mode has more combinations.
import { once } from 'node:events';
import { createServer, type Socket } from 'node:net';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { execute } from '../../src/cli/commands/command-line.ts';
import { etcdutl } from '../../src/cli/etcdutl/commands.ts';
import type { EtcdClient } from '../../src/index.ts';
import { spawnNode } from './member.ts';
import {
  damage,
  type Node,
  newNodes,
  pad,
  remove,
  restore,
  restoreFrom,
  root,
  text,
} from './nodes.ts';

const OPTIONS = { snapshotCatchupEntries: 5, heartbeatInterval: 50, electionTimeout: 500 };
const VALUES = { large: text('large', 4000), small: text('small', 80), late: text('late', 4000) };

/** The follower has never run, and has the restored keys but not `late`. */
async function withoutQuorum() {
  const nodes = (await newNodes(3)) as [Node, Node, Node];
  const [leader, follower, third] = nodes;
  await restore(nodes, async (client) => {
    for (const key of ['large', 'small'] as const) await client.put(key, VALUES[key]);
    await pad(client);
  });
  await Promise.all([leader.start(OPTIONS), third.start(OPTIONS)]);
  const { client } = leader.etcd;
  await client.put('late', VALUES.late);
  for (let i = 0; i < 40; i++) await client.put(`pad${i}`, 'overwritten');
  const { revision } = await client.delete('pad50');
  await client.rpc.compact({ revision, physical: true });
  // This flushes.
  await client.rpc.hash({});
  await third.etcd.close();
  return { nodes, leader, follower, third };
}

async function silence({ peerUrl }: Node): Promise<void> {
  const sockets: Socket[] = [];
  const server = createServer((socket) => sockets.push(socket.on('error', () => {})));
  await once(server.listen(Number(new URL(peerUrl).port), '127.0.0.1'), 'listening');
  onTestFinished(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
}

async function expectValues(client: EtcdClient, expected: Record<string, string | null> = VALUES) {
  await client.put('after', 'yes', { repeatable: true });
  for (const [key, value] of Object.entries(expected))
    expect((await client.get(key)) ?? null).toBe(value);
}

it.each([
  ['a large value', 'large', /replaced damaged values/],
  ['a small one, in a range that it has compacted', 'small', /1 records from peers.*be deleted/],
  ['a value that is only in its own WAL', 'late', /hash of the whole backend.*can be deleted/],
] as const)(
  'a leader repairs damage once a follower returns (damaged: %s)',
  { timeout: 90_000 },
  async (_, key, line) => {
    const { leader, follower, third } = await withoutQuorum();
    await silence(third);
    damage(leader, VALUES[key]);
    await follower.start(OPTIONS);
    for (const node of [follower, leader]) await expectValues(node.etcd.client);
    expect(leader.lines.join()).toMatch(line);
  },
);

it('a leader that is still starting repairs a damaged value', { timeout: 90_000 }, async () => {
  const { leader, follower } = await withoutQuorum();
  await leader.etcd.close();
  damage(leader, VALUES.large);
  await Promise.all([leader.start(OPTIONS), follower.start(OPTIONS)]);
  await expectValues(leader.etcd.client);
  expect(leader.lines.join()).toContain('replaced damaged values');
  expect(await leader.get('/health')).toContain('"true"');
});

/** Both have lost the same record. The follower is a process, as it never finishes starting. */
async function withoutCopy(key: 'large' | 'small', advice: string) {
  const cluster = await withoutQuorum();
  const { leader, follower } = cluster;
  for (const node of [leader, follower]) damage(node, VALUES[key]);
  const program = await spawnNode(follower);
  await expect.poll(() => leader.lines.join()).toContain(advice);
  return { ...cluster, program };
}

it('a damaged leader is repaired once a stopped member that has an intact copy starts', async () => {
  const { leader, third, program } = await withoutCopy('large', 'start the members that are down');
  await third.start(OPTIONS);
  await expect.poll(() => leader.get('/health')).toContain('"true"');
  await expectValues(leader.etcd.client);
  await program.stop('SIGKILL');
});

it.each(['large', 'small'] as const)(
  'etcdutl salvage recovers everything except a damaged %s value of which no member has a copy',
  async (key) => {
    const { nodes, leader, follower, program } = await withoutCopy(key, 'etcdutl salvage on each');
    await Promise.all([leader.etcd.close(), program.stop()]);
    let best = { revision: 0, file: '' };
    for (const { name, dataDir } of [follower, leader]) {
      const file = join(root, `${name}.db`);
      const lines: unknown[] = [];
      const print = (line: unknown) => void lines.push(line);
      expect(await execute(etcdutl, ['salvage', dataDir, file], { out: print, err: print })).toBe(
        3,
      );
      const revision = Number(/keys at revision (\d+)/.exec(lines.join())?.[1]);
      if (revision > best.revision) best = { revision, file };
    }
    for (const node of nodes) await remove(node.dataDir);
    await restoreFrom(best.file, [leader, follower]);
    await Promise.all([leader.start(OPTIONS), follower.start(OPTIONS)]);
    await expectValues(follower.etcd.client, { ...VALUES, [key]: null, pad0: 'overwritten' });
  },
);
