// `etcdutl verify`, and `snapshot restore` from a backend directory and at a revision.

import { existsSync } from 'node:fs';
import { cp, mkdtemp, readdir, rename, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { beforeAll, describe, expect, it } from 'vitest';
import { execute } from '../../../src/cli/commands/command-line.ts';
import { etcdutl } from '../../../src/cli/etcdutl/commands.ts';
import { filesIn, flipBit, largeValue } from '../../support/damage.ts';
import { startEtcd } from '../../support/kit.ts';
import { appendToWal, putEntry } from '../../support/log-tail.ts';

const VALUE = largeValue();
const DB = 'member/snap/db';
const COMPACTED = 4;
const LEASED = 6;
const LATEST = 8;
/** By revision. */
const dumps = new Map<number, Record<string, string>>();
let root: string;
let count = 0;

beforeAll(async () => {
  root = await mkdtemp(join(tmpdir(), 'etcd-verify-'));
  const etcd = await startEtcd({ dataDir: join(root, 'origin') });
  const { client } = etcd;
  const lease = await client.lease(1000);
  const changes = [
    () => client.put('large', VALUE),
    () => client.put('a', '1'),
    () => client.delete('a'),
    () => client.put('a', '2'),
    () => client.put('leased', 'yes', { lease }),
    () => lease.revoke(),
    () => client.put('a', '3'),
  ];
  for (const [at, change] of changes.entries()) {
    await change();
    dumps.set(at + 2, await etcd.dump());
  }
  await client.rpc.compact({ revision: COMPACTED, physical: true });
  await etcd.close();
  return () => rm(root, { recursive: true, force: true });
});

async function copyOf(part = ''): Promise<string> {
  const copy = join(root, `${++count}`);
  await cp(join(root, 'origin', part), copy, { recursive: true });
  return copy;
}

async function run(...words: string[]): Promise<{ code: number; text: string }> {
  let text = '';
  const out = (more: unknown): void => {
    text += String(more);
  };
  const code = await execute(etcdutl, words, { out, err: out });
  return { code, text };
}

async function restored(source: string, ...flags: string[]) {
  const dataDir = join(root, `${++count}`);
  const { code, text } = await run(
    'snapshot',
    'restore',
    source,
    `--data-dir=${dataDir}`,
    ...flags,
  );
  expect(existsSync(dataDir)).toBe(code === 0);
  if (code !== 0) throw new Error(text);
  const etcd = await startEtcd({ dataDir });
  try {
    const { leases, header } = await etcd.client.rpc.leaseLeases({});
    return { keys: await etcd.dump(), revision: header?.revision, leases: leases.length };
  } finally {
    await etcd.close();
  }
}

describe('verify', () => {
  it('passes an intact directory or backend, and changes no data', async () => {
    const dir = await copyOf();
    const files = () =>
      [DB, 'member/wal'].map((part) =>
        [...filesIn(join(dir, part))].map(([name, bytes]) => name + bytes.toString('base64')),
      );
    const before = files();
    expect(await run('verify', dir)).toEqual({
      code: 0,
      text: expect.stringContaining('consistency: ok'),
    });
    expect(files()).toEqual(before);
    const { text } = await run('verify', await copyOf(DB), '-w', 'json');
    expect(JSON.parse(text)).toMatchObject([{ part: 'backend', ok: true }]);
  });

  it.each([DB, 'member/wal'])('names a damaged file in %s', async (part) => {
    const dir = await copyOf();
    const file = `${flipBit(join(dir, part), VALUE)}`;
    const named = part === DB ? file : basename(file);
    expect(await run('verify', dir)).toEqual({ code: 1, text: expect.stringContaining(named) });
    await rm(join(dir, part), { recursive: true });
    expect((await run('verify', dir)).code).toBe(1);
  });

  it('refuses a running member and an unrelated directory', async () => {
    const dataDir = await copyOf();
    const etcd = await startEtcd({ dataDir });
    const { text } = await run('verify', dataDir, '--timeout=1ms').finally(() => etcd.close());
    expect(text).toContain('stop the member first');
    expect((await run('verify', join(dataDir, 'member/wal'))).text).toContain('neither');
  });
});

describe('verify and migrate --to-etcd', () => {
  async function expectRefusal(dir: string, reason: string) {
    const refused = { code: 1, text: expect.stringContaining(reason) };
    const names = await readdir(join(dir, 'member/snap'));
    expect(await run('verify', dir)).toEqual(refused);
    expect(await run('migrate', '--to-etcd', dir)).toEqual(refused);
    expect(await readdir(join(dir, 'member/snap'))).toEqual(names);
  }

  it.each([
    [DB, 'start the member, so that it rebuilds its backend'],
    ['member/wal', 'is truncated or lost'],
  ])('refuse a data directory in which %s was replaced by an older copy', async (part, reason) => {
    const dataDir = await copyOf();
    const etcd = await startEtcd({ dataDir, snapshotCount: 2 });
    for (let i = 0; i < 10; i++) await etcd.client.put('later', `${i}`);
    await etcd.close();
    await rm(join(dataDir, part), { recursive: true });
    await cp(join(root, 'origin', part), join(dataDir, part), { recursive: true });
    await expectRefusal(dataDir, reason);
  });

  it('refuse a member that has lost its WAL and not caught up', async () => {
    const dataDir = await copyOf();
    await writeFile(join(dataDir, 'member/wal-lost'), '');
    await expectRefusal(dataDir, 'has not caught up');
  });
});

it('snapshot status suggests etcdutl verify if it is given a backend directory', async () => {
  expect((await run('snapshot', 'status', await copyOf(DB))).text).toContain('etcdutl verify');
});

describe('snapshot restore', () => {
  it('accepts a copied backend, unless it is damaged', async () => {
    const copy = await copyOf(DB);
    expect((await restored(copy, '--skip-wal')).keys).toEqual(dumps.get(LATEST));
    flipBit(copy, VALUE);
    await expect(restored(copy, '--skip-wal')).rejects.toThrow('corrupt');
  });

  describe('of a directory with a write that is only in the WAL', () => {
    const all = () => ({ ...dumps.get(LATEST), acknowledged: 'yes' });

    async function crashed(): Promise<string> {
      const dataDir = await copyOf();
      await appendToWal(dataDir, [putEntry('acknowledged', 'yes')]);
      return dataDir;
    }

    it('includes it, also if it is given the backend inside', async () => {
      const dataDir = await crashed();
      expect((await restored(dataDir)).keys).toEqual(all());
      expect((await restored(join(dataDir, DB))).keys).toEqual(all());
      const target = `--data-dir=${join(root, `${++count}`)}`;
      const { text } = await run('snapshot', 'restore', dataDir, target);
      expect(text).toMatch(/"entries": ?1, ?"not-known-to-be-committed": ?1/);
    });

    it('fails without the WAL, unless it is told where that is, or to skip it', async () => {
      const dataDir = await crashed();
      const walDir = `${dataDir}-wal`;
      await rename(join(dataDir, 'member/wal'), walDir);
      const cure = /there is no WAL.*--source-wal-dir.*--skip-wal/;
      await expect(restored(dataDir)).rejects.toThrow(cure);
      await expect(restored(dataDir, '--skip-hash-check')).rejects.toThrow(cure);
      expect((await restored(dataDir, `--source-wal-dir=${walDir}`)).keys).toEqual(all());
      expect((await restored(dataDir, '--skip-wal')).keys).toEqual(dumps.get(LATEST));
    });

    it("refuses the WAL of another cluster's member", async () => {
      const other = join(root, `${++count}`);
      const etcd = await startEtcd({ dataDir: other, initialClusterToken: 'other' });
      for (let i = 0; i < 30; i++) await etcd.client.put('foreign', `${i}`);
      await etcd.close();
      const flag = `--source-wal-dir=${join(other, 'member/wal')}`;
      await expect(restored(await crashed(), flag)).rejects.toThrow('which is not a member');
    });
  });

  it.each([COMPACTED, 5, LEASED, 7, LATEST])(
    'with --revision=%i restores the keys and leases as of that revision',
    async (revision) => {
      expect(await restored(await copyOf(), `--revision=${revision}`)).toEqual({
        keys: dumps.get(revision),
        revision,
        leases: revision === LEASED ? 1 : 0,
      });
    },
  );

  it("restores an earlier revision of a bbolt file, and adds --bump-revision to the file's latest revision", async () => {
    const dir = await copyOf();
    await run('migrate', '--to-etcd', dir);
    const flags = ['--skip-hash-check', '--revision=5', '--bump-revision=100', '--mark-compacted'];
    expect(await restored(join(dir, DB), ...flags)).toMatchObject({
      keys: dumps.get(5),
      revision: LATEST + 100,
    });
  });

  it.each([
    [1, 'is compacted; the oldest is 4'],
    [COMPACTED - 1, 'is compacted; the oldest is 4'],
    [LATEST + 1, 'is in the future; the latest is 8'],
  ])('rejects --revision=%i, which is compacted or in the future', async (revision, reason) => {
    await expect(restored(await copyOf(), `--revision=${revision}`)).rejects.toThrow(reason);
  });
});
