// Patroni on a cluster of which one initial member has never run. The cluster version is then
// 3.0.0, for which Patroni uses the gateway's prefix /v3alpha. Needs root, to run as `postgres`.
import { execFileSync } from 'node:child_process';
import { chown, mkdtemp, readdir, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { freeAddresses } from '../support/member-flags.ts';
import { freePort } from '../support/ports.ts';
import { ProcessCluster } from '../support/process-cluster.ts';
import { Program } from '../support/program.ts';
import type { Server } from '../support/server.ts';
import { commandOf } from '../support/shipped.ts';

const LEADS = 'the leader with the lock';

async function startPatroni({ endpoint }: Server): Promise<Program> {
  const user = Number(execFileSync('id', ['-u', 'postgres']));
  const cwd = await mkdtemp(join(tmpdir(), 'etcd-patroni-'));
  await chown(cwd, user, user);
  const addresses = (port: number) => ({
    listen: `127.0.0.1:${port}`,
    connect_address: `127.0.0.1:${port}`,
  });
  const config = {
    scope: 'absent',
    name: 'pg1',
    etcd3: { hosts: [endpoint] },
    restapi: addresses(await freePort()),
    bootstrap: { dcs: { ttl: 20, loop_wait: 1, retry_timeout: 5 } },
    postgresql: {
      ...addresses(await freePort()),
      data_dir: join(cwd, 'data'),
      pgpass: join(cwd, 'pgpass'),
      bin_dir: `/usr/lib/postgresql/${(await readdir('/usr/lib/postgresql')).at(-1)}/bin`,
      parameters: { unix_socket_directories: cwd },
      authentication: { superuser: { username: 'postgres' }, replication: { username: 'replica' } },
    },
  };
  await writeFile(join(cwd, 'patroni.yml'), JSON.stringify(config));
  const patroni = new Program([process.env['PATRONI'] ?? 'patroni', 'patroni.yml'], { user, cwd });
  onTestFinished(async () => {
    await patroni.shutDown('SIGTERM', 30_000);
    await rm(cwd, { recursive: true });
  });
  return patroni;
}

it('Patroni elects a primary while one etcd member has never run, and keeps it when that member starts', async () => {
  const cluster = ProcessCluster.of(await freeAddresses(3), { command: commandOf('etcd') });
  onTestFinished(() => cluster.close());
  const [absent, first, second] = cluster.members as [Server, Server, Server];
  await Promise.all([first, second].map((member) => cluster.restart(member)));
  const version = async () => (await fetch(`${first.url}/version`)).text();
  await expect.poll(version).toContain('"etcdcluster":"3.0.0"');
  const patroni = await startPatroni(first);
  await patroni.saw(LEADS);
  expect(patroni.log).toContain('Detected Etcd version 3.0.0');

  const seen = patroni.log.length;
  await cluster.restart(absent);
  await expect.poll(version).toContain('"etcdcluster":"3.7.0"');
  const cycles = () => patroni.log.split(LEADS).length;
  const before = cycles();
  await expect.poll(cycles).toBeGreaterThan(before + 3);
  expect(patroni.log.slice(seen)).not.toMatch(/ERROR|demot/);
});
