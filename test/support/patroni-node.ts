// Nodes of real Patroni, whose program PATRONI can name. Needs root, to run as `postgres`.
import { execFile, execFileSync } from 'node:child_process';
import { chown, mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { onTestFinished } from 'vitest';
import { freePort } from './ports.ts';
import { Program } from './program.ts';
import { poll } from './until.ts';

const run = promisify(execFile);

export const PATRONI = process.env['PATRONI'] ?? 'patroni';
/** What a primary logs in each cycle. */
export const LEADS = 'the leader with the lock';

export type PatroniNode = Awaited<ReturnType<typeof startPatroni>>;

/**
 * `dcs` holds the section `etcd3` or `etcd`. The node is stopped after the test, for which a
 * concurrent test passes the hook of its context.
 */
export async function startPatroni(
  dcs: object,
  dynamic: object = { ttl: 20, loop_wait: 1, retry_timeout: 5 },
  name = 'pg1',
  afterTest = onTestFinished,
) {
  const user = Number(execFileSync('id', ['-u', 'postgres']));
  const cwd = await mkdtemp(join(tmpdir(), 'etcd-patroni-'));
  await chown(cwd, user, user);
  const addresses = (port: number) => ({
    listen: `127.0.0.1:${port}`,
    connect_address: `127.0.0.1:${port}`,
  });
  const port = await freePort();
  const bin = `/usr/lib/postgresql/${(await readdir('/usr/lib/postgresql')).at(-1)}/bin`;
  const config = {
    scope: 'test',
    name,
    ...dcs,
    restapi: addresses(await freePort()),
    watchdog: { mode: 'off' },
    bootstrap: { dcs: dynamic, initdb: ['no-sync', 'data-checksums'] },
    postgresql: {
      ...addresses(port),
      data_dir: join(cwd, 'data'),
      pgpass: join(cwd, 'pgpass'),
      bin_dir: bin,
      basebackup: ['no-sync', { checkpoint: 'fast' }],
      parameters: { unix_socket_directories: cwd, shared_buffers: '16MB', fsync: 'off' },
      authentication: { superuser: { username: 'postgres' }, replication: { username: 'replica' } },
    },
  };
  await writeFile(join(cwd, 'patroni.yml'), JSON.stringify(config));
  const spawn = () => new Program([PATRONI, 'patroni.yml'], { user, cwd });
  const options = { cwd, timeout: 60_000 };
  const node = {
    name,
    /** The most recent process. */
    patroni: spawn(),
    start(): void {
      node.patroni = spawn();
    },
    async stop(): Promise<void> {
      // PostgreSQL would outlive a Patroni that has to be killed, and keep its output open.
      const stopped = node.patroni.shutDown('SIGTERM', 30_000);
      await poll(() => !node.patroni.isRunning, 35_000);
      const pid = await readFile(join(cwd, 'data/postmaster.pid'), 'utf8').catch(() => null);
      if (pid !== null) process.kill(Number.parseInt(pid, 10), 'SIGQUIT');
      await stopped;
    },
    async ctl(...words: string[]): Promise<string> {
      return (await run(`${PATRONI}ctl`, ['-c', 'patroni.yml', ...words], options)).stdout;
    },
    /** Resolves with the output of the statement, or with null if it fails. */
    sql(statement: string): Promise<string | null> {
      const words = ['-XAtq', '-h', cwd, '-p', `${port}`, '-U', 'postgres', '-c', statement];
      return run(join(bin, 'psql'), words, options).then(
        ({ stdout }) => stdout.trim(),
        () => null,
      );
    },
  };
  afterTest(async () => {
    await node.stop();
    await rm(cwd, { recursive: true });
  });
  return node;
}
