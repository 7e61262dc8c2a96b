// One node of real Patroni, whose program PATRONI can name. Needs root, to run as `postgres`.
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

/** What a primary logs in each cycle. */
export const LEADS = 'the leader with the lock';

/** `dcs` holds the section `etcd3` or `etcd`. The node is stopped after the test. */
export async function startPatroni(
  dcs: object,
  timing = { ttl: 20, loop_wait: 1, retry_timeout: 5 },
) {
  const user = Number(execFileSync('id', ['-u', 'postgres']));
  const cwd = await mkdtemp(join(tmpdir(), 'etcd-patroni-'));
  await chown(cwd, user, user);
  const addresses = (port: number) => ({
    listen: `127.0.0.1:${port}`,
    connect_address: `127.0.0.1:${port}`,
  });
  const config = {
    scope: 'test',
    name: 'pg1',
    ...dcs,
    restapi: addresses(await freePort()),
    bootstrap: { dcs: timing },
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
  const program = process.env['PATRONI'] ?? 'patroni';
  const patroni = new Program([program, 'patroni.yml'], { user, cwd });
  onTestFinished(async () => {
    // PostgreSQL would outlive a Patroni that has to be killed, and keep its output open.
    const stopped = patroni.shutDown('SIGTERM', 30_000);
    await poll(() => !patroni.isRunning, 35_000);
    const pid = await readFile(join(cwd, 'data/postmaster.pid'), 'utf8').catch(() => null);
    if (pid !== null) process.kill(Number.parseInt(pid, 10), 'SIGQUIT');
    await stopped;
    await rm(cwd, { recursive: true });
  });
  const ctl = async (...words: string[]): Promise<string> => {
    const options = { cwd, timeout: 60_000 };
    return (await run(`${program}ctl`, ['-c', 'patroni.yml', ...words], options)).stdout;
  };
  return { patroni, ctl };
}
