// A member and the offline tools delete only what they have written, and keep links.
import {
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { beforeAll, expect, it } from 'vitest';
import type { EtcdOptions } from '../../../src/index.ts';
import { startEtcd } from '../../support/kit.ts';
import { IS_POSIX } from '../../support/posix.ts';
import { copyOf, DB, newDirectory, newPath, utl } from './support.ts';

let origin: string;

beforeAll(async () => {
  origin = newPath();
  await putAndRestart({ dataDir: origin });
});

async function putAndRestart(options: EtcdOptions): Promise<void> {
  const first = await startEtcd(options);
  await first.client.put('key', 'value').finally(() => first.close());
  const second = await startEtcd(options);
  expect(await second.dump().finally(() => second.close())).toEqual({ key: 'value' });
}

/** Returns a check that they are still there. */
function plant(...paths: readonly string[]): () => void {
  for (const path of paths) {
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, path);
  }
  return () => expect(paths.map((path) => readFileSync(path, 'utf8'))).toEqual(paths);
}

function linkTo(target: string): string {
  const link = newPath('link');
  symlinkSync(target, link);
  return link;
}

it('a member keeps unrelated files in and beside its directories', async () => {
  const [dataDir, walDir] = [newPath(), newPath()];
  const check = plant(
    ...['backup.db', 'notes.tmp', 'other.wal'].map((name) => join(walDir, name)),
    join(`${walDir}.tmp`, 'file'),
    join(dataDir, 'member/snap/backup.snap.db'),
  );
  await putAndRestart({ dataDir, walDir });
  check();
});

it('the WAL can be in the data directory itself', async () => {
  const dataDir = newPath();
  await putAndRestart({ dataDir, walDir: dataDir });
});

it('a member follows symlinks to its data and WAL directories', async () => {
  const [data, wal] = [newDirectory(), newDirectory()];
  const [dataDir, walDir] = [linkTo(data), linkTo(wal)];
  await putAndRestart({ dataDir, walDir });
  expect([dataDir, walDir].map((path) => lstatSync(path).isSymbolicLink())).toEqual([true, true]);
  expect([readdirSync(data), readdirSync(wal)]).toEqual([
    ['member'],
    [expect.stringMatching(/wal$/)],
  ]);
});

it('a member refuses to listen on a Unix socket path that is a regular file, and keeps the file', async ({
  skip,
}) => {
  skip(!IS_POSIX);
  const path = newPath('socket');
  const check = plant(path);
  await expect(startEtcd({ listenClientUrls: [`unix://${path}`] })).rejects.toThrow('in use');
  check();
});

it('snapshot restore follows symlinked directories, and removes only its own files if it fails', async () => {
  const [data, wal] = [newDirectory(), newDirectory()];
  const [dataDir, walDir] = [linkTo(data), linkTo(wal)];
  const check = plant(join(`${walDir}.tmp`, 'file'));
  const words = ['snapshot', 'restore', origin, '--data-dir', dataDir, '--wal-dir', walDir];
  expect((await utl(...words, '--revision=99')).stderr).toContain('in the future');
  expect([readdirSync(dataDir), readdirSync(walDir)]).toEqual([[], []]);
  expect((await utl(...words)).code).toBe(0);
  expect((await utl('verify', data, '--wal-dir', wal)).code).toBe(0);
  check();
});

it('snapshot restore fails if the data directory is a dangling symlink, and keeps the symlink', async () => {
  const dataDir = linkTo(newPath());
  expect((await utl('snapshot', 'restore', origin, '--data-dir', dataDir)).code).toBe(1);
  expect(lstatSync(dataDir).isSymbolicLink()).toBe(true);
});

it("converting a data directory to etcd's format and back does not overwrite an existing db.old", async () => {
  const dataDir = copyOf(origin);
  const check = plant(join(dataDir, `${DB}.old`));
  expect((await utl('migrate', '--to-etcd', dataDir)).stderr).toContain('db.old.2');
  await putAndRestart({ dataDir });
  check();
  expect(readdirSync(join(dataDir, 'member/snap'))).toContain('db.old.3');
});
