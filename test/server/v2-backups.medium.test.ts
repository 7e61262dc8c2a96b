// v2 keys, users and roles in snapshots and scheduled backups.
import { readdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { must } from '../../src/base/assert.ts';
import { utl } from '../cli/etcdutl/support.ts';
import { cluster, type Node, newNodes, root } from '../storage/nodes.ts';
import type { Program } from '../support/program.ts';
import { testServer } from '../support/test-server.ts';
import { v2 } from '../support/v2.ts';

const V2 = { enableV2: true, bcryptCost: 4 };
const LACKS = 'the backup lacks any v2 data';

async function keysOf({ url }: Node): Promise<string> {
  const { text } = await v2(url, 'GET /keys?recursive=true&sorted=true&quorum=true');
  return text.replace(/"ttl":\d+/g, '');
}

async function saved() {
  const { leader: node } = await cluster(1, 'new', V2);
  for (const line of ['a/b/%C3%BC?value=1', 'dir?dir=true', 'leader?value=pg1&ttl=3600']) {
    expect((await v2(node.url, `PUT /keys/${line}`)).status).toBe(201);
  }
  for (let i = 0; i < 40; i++) await v2(node.url, `POST /keys/queue?value=${'x'.repeat(2000)}`);
  const body = JSON.stringify({ user: 'root', password: 'secret' });
  await fetch(`${node.url}/v2/auth/users/root`, { method: 'PUT', body });
  expect((await v2(node.url, 'PUT /auth/enable')).status).toBe(200);
  const [keys, file] = [await keysOf(node), join(root, 'saved.snapshot')];
  await writeFile(file, node.etcd.client.maintenance.snapshot());
  await node.etcd.close();
  return { node, keys, file };
}

/** As a process, because the program that writes backups exists only in the build. */
async function withBackups(node: Node): Promise<Program> {
  const server = (await testServer(node)).spawn(['--enable-v2', `--ext-backup-dir=${root}`]);
  await server.saw('saved backup');
  return server;
}

function restore(source: string, node: Node, ...flags: string[]) {
  return utl(
    ...['snapshot', 'restore', source, `--name=${node.name}`, `--data-dir=${node.dataDir}`],
    `--initial-cluster=${node.initialCluster}`,
    `--initial-advertise-peer-urls=${node.peerUrl}`,
    ...flags,
  );
}

it('the v2 store can be restored from a snapshot, a scheduled backup or a backend directory', async () => {
  const { node, keys, file } = await saved();
  const server = await withBackups(node);
  await server.stop();
  expect(server.log).not.toContain(LACKS);
  const backup = (await readdir(root)).find((name) => name.endsWith('.db'));
  for (const [i, source] of [file, join(root, `${backup}`), node.dataDir].entries()) {
    const nodes = await newNodes(i === 0 ? 3 : 1, `restored${i}`);
    for (const each of nodes) expect((await restore(source, each)).stderr).toContain('restored v2');
    await Promise.all(nodes.map((each) => each.start(V2)));
    for (const each of nodes) {
      expect(await keysOf(each)).toBe(keys);
      expect((await v2(each.url, 'GET /auth/users')).status).toBe(401);
    }
    for (const { url } of nodes) expect((await v2(url, 'POST /keys/queue')).status).toBe(201);
    expect(new Set(await Promise.all(nodes.map(keysOf))).size).toBe(1);
  }
});

it('a member restored with --skip-v2 refuses v2 reads, and logs that its backups lack v2', async () => {
  const { keys, file } = await saved();
  const [whole, lacking] = (await newNodes(2, 'restored')) as [Node, Node];
  await restore(file, whole);
  await restore(file, lacking, '--skip-v2');
  const [server] = await Promise.all([withBackups(lacking), whole.start(V2)]);
  expect(await keysOf(lacking)).toContain('missed v2 entries');
  expect(await keysOf(whole)).toBe(keys);
  await server.saw(LACKS);
  await server.stop();
});

it.each([
  ['has an unknown format', /1(?= \d+ \d+\0\0\0)/],
  ['is damaged', /v(?=n\/1\/leader)/],
])('a restore refuses v2 data that %s', async (problem, place) => {
  const { file } = await saved();
  await writeFile(file, (await readFile(file, 'latin1')).replace(place, '2'), 'latin1');
  const node = must((await newNodes(1, 'restored'))[0], 'a member');
  const stderr = expect.stringContaining(problem);
  expect(await restore(file, node, '--skip-hash-check')).toMatchObject({ code: 1, stderr });
  expect((await restore(file, node, '--skip-hash-check', '--skip-v2')).code).toBe(0);
});
