// The programs on an imitation of a Windows host's shared folder. Expects a fresh build.
import { mkdtempSync, readdirSync, realpathSync, rmSync, truncateSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { freeAddress } from '../support/member-flags.ts';
import { Program } from '../support/program.ts';
import { MEMBER_FLAGS, Server } from '../support/server.ts';

const PRELOAD = join(import.meta.dirname, '../support/shared-folder.cjs');
const DIST = join(import.meta.dirname, '../../dist');

function sharedFolder() {
  const path = realpathSync(mkdtempSync(join(tmpdir(), 'shared-')));
  onTestFinished(() => rmSync(path, { recursive: true, force: true }));
  const env = {
    NODE_OPTIONS: `--require ${JSON.stringify(PRELOAD)}`,
    SHARED_FOLDER: path,
  };
  return {
    path,
    /** A member whose data is in `dataDir`, or else on an ordinary disk. */
    async member(options: { dataDir?: string; flags?: readonly string[] } = {}) {
      const flags = [...MEMBER_FLAGS, ...(options.flags ?? [])];
      const server = new Server({ ...(await freeAddress('twin')), ...options, env, flags });
      onTestFinished(() => server.close('SIGKILL'));
      return server;
    },
    async run(name: string, ...args: string[]) {
      const program = new Program([process.execPath, join(DIST, `${name}.js`), ...args], { env });
      return { code: (await program.end()).code, log: program.log };
    },
  };
}

async function call({ url }: Server, method: string, request: object) {
  const body = JSON.stringify({ key: btoa('key'), ...request });
  const response = await fetch(`${url}/v3/kv/${method}`, { method: 'POST', body });
  expect(response.status).toBe(200);
  return (await response.json()) as { kvs?: { version: string }[] };
}

const put = (server: Server, bytes = 1) => call(server, 'put', { value: btoa('x'.repeat(bytes)) });

async function putsAfterStart(server: Server): Promise<number> {
  await server.start();
  return Number((await call(server, 'range', {})).kvs?.[0]?.version);
}

const OK = { code: 0, log: expect.any(String) };

describe.runIf(process.platform === 'linux')('where nothing that is open can be renamed', () => {
  it('a member starts a new WAL segment, and loses no write', async () => {
    const folder = sharedFolder();
    const server = await folder.member({ dataDir: join(folder.path, 'data') });
    await server.start();
    const files = () => readdirSync(join(server.dataDir, 'member/wal'));
    let puts = 0;
    for (; !files().some((name) => name.startsWith('0000000000000001-')); puts++) {
      await put(server, 1_400_000);
    }
    await put(server);
    await server.kill();
    expect(await putsAfterStart(server)).toBe(puts + 1);
  });

  it('a data directory is restored, converted in both directions, and rebuilt', async () => {
    const { path, member, run } = sharedFolder();
    const [snapshot, dataDir] = [join(path, 'saved.db'), join(path, 'data')];
    const source = await member();
    await source.start();
    await put(source);
    expect(await run('etcdctl', `--endpoints=${source.url}`, 'snapshot', 'save', snapshot)).toEqual(
      OK,
    );
    const inDir = `--data-dir=${dataDir}`;
    expect(await run('etcdutl', 'snapshot', 'restore', snapshot, inDir, ...MEMBER_FLAGS)).toEqual(
      OK,
    );
    const restored = await member({ dataDir });
    expect(await putsAfterStart(restored)).toBe(1);
    await restored.stop();
    expect(await run('etcdutl', 'defrag', inDir)).toEqual(OK);
    expect(await run('etcdutl', 'migrate', '--to-etcd', dataDir)).toEqual(OK);
    expect(await putsAfterStart(restored)).toBe(1);

    const damaged = await member({ dataDir: join(path, 'damaged') });
    await damaged.start();
    await put(damaged);
    await damaged.stop();
    truncateSync(join(damaged.dataDir, 'member/snap/db/CURRENT'));
    expect(await putsAfterStart(damaged)).toBe(1);
    expect(readdirSync(join(damaged.dataDir, 'member/snap'))).toContain('db.damaged');
  });
});
