// Each command that writes a file, on an imitation of a VirtualBox shared folder. Needs Linux, gcc
// and a fresh build.
import { execFileSync } from 'node:child_process';
import { cpSync, mkdtempSync, readdirSync, readFileSync, realpathSync, rmSync } from 'node:fs';
import { constants, tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { startEtcd } from '../support/kit.ts';
import { freeAddress } from '../support/member-flags.ts';
import { Program } from '../support/program.ts';
import { MEMBER_FLAGS, Server } from '../support/server.ts';

const DIST = join(import.meta.dirname, '../../dist');
const local = realpathSync(mkdtempSync(join(tmpdir(), 'unsyncable-')));
const [preload, stopped] = [join(local, 'preload.so'), join(local, 'stopped')];

beforeAll(async () => {
  const source = join(import.meta.dirname, '../support/unsyncable-folder.c');
  execFileSync('gcc', ['-Wall', '-shared', '-fPIC', '-o', preload, source]);
  await (await startEtcd({ dataDir: stopped, seed: { key: 'value' } })).close();
});
afterAll(() => rmSync(local, { recursive: true }));

function sharedFolder(error: 'EINVAL' | 'EIO' = 'EINVAL') {
  const path = mkdtempSync(join(local, 'shared-'));
  const errno = String(constants.errno[error]);
  const env = { LD_PRELOAD: preload, SHARED_FOLDER: path, SHARED_FOLDER_ERRNO: errno };
  return {
    path,
    env,
    /** A member whose data is in `dataDir`, or else on an ordinary disk. */
    async member(options: { dataDir?: string; flags?: readonly string[] } = {}) {
      const flags = [...MEMBER_FLAGS, ...(options.flags ?? [])];
      const server = new Server({ ...(await freeAddress('twin')), ...options, env, flags });
      onTestFinished(() => server.close('SIGKILL'));
      return server;
    },
    async run(name: string, ...args: string[]) {
      const program = new Program([process.execPath, join(DIST, `${name}.js`), ...args], { env });
      return { code: (await program.end()).code, log: program.output + program.log };
    },
  };
}

const REFUSED = { code: 1, log: expect.stringContaining('cannot sync a directory') };

describe.each([
  ['EINVAL', true],
  ['EIO', false],
] as const)('if syncing a directory fails with %s, success is %s', (error, isWritten) => {
  it('for snapshots and backups', async () => {
    const { path, member, run } = sharedFolder(error);
    const flags = [`--ext-backup-dir=${path}`, '--ext-backup-interval=1s'];
    const server = await member({ flags });
    await server.start();
    const at = `--endpoints=${server.url}`;
    const saved = await run('etcdctl', at, 'snapshot', 'save', join(path, 'saved.db'));
    expect(saved.code === 0, saved.log).toBe(isWritten);
    const metrics = async () => (await fetch(`${server.url}/metrics`)).text();
    const counter = isWritten ? 'last_success_timestamp_seconds' : 'failures_total';
    await expect.poll(metrics).toMatch(new RegExp(`^etcd_ext_backup_${counter} [1-9]`, 'm'));
    await server.stop();
    expect(readdirSync(path).some((name) => /^etcd-.*\.db$/.test(name))).toBe(isWritten);
  });

  it('for salvage, which leaves no scratch files', async () => {
    const { path, run } = sharedFolder(error);
    const { code, log } = await run('etcdutl', 'salvage', stopped, join(path, 'out.db'));
    expect(code === 0, log).toBe(isWritten);
    expect(log).toContain(isWritten ? '1 keys' : error);
    expect(readdirSync(path)).toEqual(isWritten ? ['out.db'] : []);
  });
});

it('a member writes its log and its audit log there', async () => {
  const { path, member, run } = sharedFolder();
  const flags = [`--log-outputs=stderr,${path}/log`, `--ext-audit-log-path=${path}/audit`];
  const server = await member({ flags });
  await server.start();
  await run('etcdctl', `--endpoints=${server.url}`, 'put', 'a', 'b');
  await server.stop();
  expect(readFileSync(join(path, 'log'), 'utf8')).toContain('ready to serve');
  expect(readFileSync(join(path, 'audit'), 'utf8')).toContain('Put');
});

it('go-package copies its files there', async () => {
  const { path, run } = sharedFolder();
  expect(await run('etcd', 'go-package', join(path, 'etcdtest'))).toMatchObject({ code: 0 });
  expect(readdirSync(join(path, 'etcdtest'))).toContain('etcdtest.go');
});

it('a copy of a data directory there is read, but not changed', async () => {
  const { path, run, member } = sharedFolder();
  const dataDir = join(path, 'copy');
  cpSync(stopped, dataDir, { recursive: true });
  for (const args of [
    ['verify', dataDir],
    ['hashkv', dataDir],
    ['salvage', dataDir, join(path, 'out.db')],
    ['snapshot', 'status', join(path, 'out.db')],
    ['snapshot', 'restore', dataDir, `--data-dir=${path}-restored`],
  ]) {
    expect(await run('etcdutl', ...args), args.join(' ')).toMatchObject({ code: 0 });
  }
  expect(await run('etcdutl', 'defrag', `--data-dir=${dataDir}`)).toEqual(REFUSED);
  expect(await run('etcdutl', 'migrate', '--to-etcd', dataDir)).toEqual(REFUSED);
  const server = await member({ dataDir });
  expect({ code: (await server.spawn().end()).code, log: server.log }).toEqual(REFUSED);
  expect(await run('etcdutl', 'verify', dataDir)).toMatchObject({ code: 0 });
});

it('no data directory is created there, and the error says why', async () => {
  const { path, member, run } = sharedFolder();
  const snapshot = join(path, 'out.db');
  await run('etcdutl', 'salvage', stopped, snapshot);
  for (const source of [snapshot, stopped]) {
    for (const target of [`${path}/data`, mkdtempSync(join(path, 'empty-'))]) {
      const restore = ['snapshot', 'restore', source, `--data-dir=${target}`];
      expect(await run('etcdutl', ...restore)).toEqual(REFUSED);
    }
  }
  for (const flags of [[], ['--unsafe-no-fsync']]) {
    const server = await member({ dataDir: join(path, `new${flags.length}`), flags });
    expect({ code: (await server.spawn().end()).code, log: server.log }).toEqual(REFUSED);
  }
});

it('if TMPDIR is there too, the error names it', async () => {
  const { path, env } = sharedFolder();
  Object.assign(env, { TMPDIR: path });
  const command = [process.execPath, join(DIST, 'etcdutl.js'), 'hashkv', stopped];
  const program = new Program(command, { env });
  expect((await program.end()).code).toBe(1);
  expect(program.log).toContain('set TMPDIR');
});
