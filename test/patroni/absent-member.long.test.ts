// Patroni on a cluster of which one initial member has never run. The cluster version is then
// 3.0.0, at which Patroni would not log in. Needs root, to run as `postgres`.
import { expect, it, onTestFinished } from 'vitest';
import { freeAddresses } from '../support/member-flags.ts';
import { LEADS, startPatroni } from '../support/patroni-node.ts';
import { mustPost } from '../support/post.ts';
import { ProcessCluster } from '../support/process-cluster.ts';
import type { Server } from '../support/server.ts';
import { commandOf } from '../support/shipped.ts';

it('Patroni logs in and elects a primary while one etcd member has never run, and keeps it when that member starts', async () => {
  const cluster = ProcessCluster.of(await freeAddresses(3), { command: commandOf('etcd') });
  onTestFinished(() => cluster.close());
  const [absent, first, second] = cluster.members as [Server, Server, Server];
  await Promise.all([first, second].map((member) => cluster.restart(member)));
  const version = async () => (await fetch(`${first.url}/version`)).text();
  await expect.poll(version).toContain('"etcdcluster":"3.0.0"');
  await mustPost(first, 'auth/user/add', { name: 'root', password: 'secret' });
  await mustPost(first, 'auth/user/grant', { user: 'root', role: 'root' });
  await mustPost(first, 'auth/enable');
  const etcd3 = { hosts: [first.endpoint], username: 'root', password: 'secret' };
  const { patroni } = await startPatroni({ etcd3 });
  await patroni.saw(LEADS);
  expect(await version()).toContain('"etcdcluster":"3.0.0"');

  const seen = patroni.log.length;
  await cluster.restart(absent);
  await expect.poll(version).toContain('"etcdcluster":"3.7.0"');
  const cycles = () => patroni.log.split(LEADS).length;
  const before = cycles();
  await expect.poll(cycles).toBeGreaterThan(before + 3);
  expect(patroni.log.slice(seen)).not.toMatch(/ERROR|demot/);
});
