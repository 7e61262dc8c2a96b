// What an assembled member does with a data directory that it cannot use as it is. The slow suite
// has the many kinds of damage.
import { existsSync } from 'node:fs';
import { cp, readdir, readFile, rename, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { expect, it, vi } from 'vitest';
import { toEtcd } from '../../src/cli/etcdutl/to-etcd.ts';
import { silentLog } from '../../src/log/log.ts';
import { systemDisk } from '../../src/platform/disk.ts';
import * as locks from '../../src/storage/lock.ts';
import { startEtcd } from '../support/kit.ts';
import { freePort } from '../support/ports.ts';
import { mustPost } from '../support/post.ts';
import { v2 } from '../support/v2.ts';
import {
  damage,
  damageValue,
  type Node,
  newNodes,
  remove,
  restore,
  root,
  SCRUB,
  text,
  VALUE,
} from './nodes.ts';

const VERIFIED = 'the damaged one can be deleted';
const UNVERIFIED = 'it is unverified';

const copy = (from: string, to: string) => cp(from, to, { recursive: true });
const newNode = async () => (await newNodes(1))[0] as Node;

async function write(node: Node, value: string): Promise<void> {
  await node.start({ enableV2: true, snapshotCount: 2 });
  await v2(node.url, `PUT /keys/key?value=${value}`);
  await node.etcd.client.put('key', value);
  await node.etcd.close();
}

async function expectValue(node: Node, value: string): Promise<void> {
  await node.start({ enableV2: true });
  expect(await node.etcd.client.get('key')).toBe(value);
  expect((await v2(node.url, 'GET /keys/key')).text).toContain(value);
  await node.etcd.close();
}

it('a member rebuilds an outdated or lost backend from the WAL, unless the WAL is outdated or has another history', async () => {
  const node = await newNode();
  const older = join(root, 'older');
  await write(node, 'first');
  await copy(node.dataDir, older);
  await write(node, 'second');
  const digest = await readFile(`${node.db}.digest`);

  await remove(node.db);
  await copy(join(older, 'member/snap/db'), node.db);
  await expectValue(node, 'second');
  expect(node.lines.splice(0).join()).toMatch(new RegExp(`but had reached.*${VERIFIED}`, 's'));
  expect(existsSync(`${node.db}.damaged/FORMAT`)).toBe(true);

  await Promise.all([remove(node.db), remove(`${node.db}.digest`)]);
  await expectValue(node, 'second');
  expect(node.lines.join()).toContain(UNVERIFIED);

  await Promise.all([remove(node.db), remove(node.wal)]);
  await copy(join(older, 'member/wal'), node.wal);
  await expect(node.start()).rejects.toThrow(/truncated or lost.*was applied/);

  await remove(node.dataDir);
  await rename(older, node.dataDir);
  await write(node, 'other');
  await remove(node.db);
  await writeFile(`${node.db}.digest`, digest);
  await expect(node.start()).rejects.toThrow('from the WAL is wrong');
});

it('a running member repairs a damaged value, and does not repeat --force-new-cluster', async () => {
  const node = await newNode();
  await node.start();
  await node.etcd.client.put('large', VALUE);
  await node.etcd.close();
  await node.start({ forceNewCluster: true, ...SCRUB });
  const peerUrls = [`http://127.0.0.1:${await freePort()}`];
  await node.etcd.client.rpc.memberAdd({ peerUrls, isLearner: true });
  await damageValue(node);
  await expect.poll(() => node.lines.join()).toContain(VERIFIED);
  await expect.poll(() => node.get('/health')).toContain('"true"');
  expect((await mustPost(node, 'cluster/member/list')).members).toHaveLength(2);
  expect((await mustPost(node, 'kv/range', { key: btoa('large') })).kvs).toMatchObject([
    { value: btoa(VALUE) },
  ]);
});

it('a member whose keys are in no WAL waits for a peer, and refuses its data if that contradicts its own', async () => {
  const [victim, peer] = (await newNodes(2)) as [Node, Node];
  const options = { heartbeatInterval: 50, electionTimeout: 500 };
  const dataOf = ({ name }: Node) => text(name, 80);
  for (const node of [victim, peer]) {
    await restore([node], async (client) => {
      await client.put('key', dataOf(node));
      // These keep the key out of the table block that has the member's position.
      await Promise.all(
        Array.from({ length: 100 }, (_, i) => client.put(`pad${i}`, text(`${i}`, 800))),
      );
    });
    await remove(join(root, 'origin'));
  }
  damage(victim, dataOf(victim));
  await expect(victim.start({ forceNewCluster: true })).rejects.toThrow('cannot be repaired');

  const failure = victim.start(options).catch(String);
  await expect.poll(() => victim.lines.join()).toContain('waiting for a snapshot');
  expect(await victim.get('/health')).toContain('STORAGE DAMAGED');
  for (const url of [`${victim.url}/readyz`, `${victim.peerUrl}/members`]) {
    expect((await fetch(url)).status).toBe(503);
  }
  await expect(startEtcd({ dataDir: victim.dataDir })).rejects.toThrow('has locked the directory');
  const starting = peer.start(options);
  expect(await failure).toContain("differs from the damaged backend's digest");

  // Without the old backend nothing contradicts the peer, and nothing confirms it.
  await remove(victim.db);
  await Promise.all([starting, victim.start(options)]);
  expect(await victim.etcd.client.get('key')).toBe(dataOf(peer));
  expect(victim.lines.join()).toContain(UNVERIFIED);
});

it("a takeover from Go's etcd refuses an emptied or locked database, keeps the old one, and survives an interrupted swap", async () => {
  const node = await newNode();
  const { dataDir, db, wal: walDir } = node;
  await node.start();
  await node.etcd.client.put('key', 'value');
  await node.etcd.close();
  await toEtcd({ disk: systemDisk, dataDir, walDir, timeoutMs: 1, log: silentLog() });

  await rename(db, join(root, 'bbolt'));
  await writeFile(db, '');
  await expect(node.start()).rejects.toThrow('cannot take over');
  // etcd has received a snapshot, and stopped before it made that its database.
  const snapDir = dirname(db);
  const index = (await readdir(snapDir)).find((name) => name.endsWith('.snap'))?.slice(17, 33);
  await rename(join(root, 'bbolt'), join(snapDir, `${index}.snap.db`));
  const isLocked = vi.spyOn(locks, 'isFileLocked').mockResolvedValue(true);
  await expect(node.start().finally(() => isLocked.mockRestore())).rejects.toThrow(
    'an etcd is running',
  );
  await node.start();
  await node.etcd.close();
  expect([`${db}.old`, `${db}.old.2`].map(existsSync)).toEqual([true, true]);

  await rename(db, `${db}.next`);
  await node.start();
  expect(await node.etcd.client.get('key')).toBe('value');
  expect(node.lines.join()).not.toContain('damage');
});
