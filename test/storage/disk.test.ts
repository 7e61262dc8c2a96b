// Runs the `Disk` contract on the real and in-memory disks, plus tests specific to each.
import { mkdtemp, rm, stat } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { systemDisk, unsyncedDisk } from '../../src/platform/disk.ts';
import { BLOCK_BYTES, MemoryDisk } from '../../src/platform/memory-disk.ts';
import { IS_POSIX } from '../support/posix.ts';
import { diskSuite } from './disk-suite.ts';

let root: string;
let places = 0;
beforeAll(async () => {
  root = await mkdtemp(join(tmpdir(), 'disk-contract-'));
});
afterAll(() => rm(root, { recursive: true, force: true }));

diskSuite('disk of the system', async () => {
  const dir = join(root, `${places++}`);
  await systemDisk.makeDir(dir);
  return { disk: systemDisk, dir };
});

diskSuite('disk that is not synced', async () => {
  const dir = join(root, `${places++}`);
  await unsyncedDisk.makeDir(dir);
  return { disk: unsyncedDisk, dir };
});

test.runIf(process.platform === 'linux')(
  'sync() reaches the device on systemDisk, and does nothing on unsyncedDisk',
  async () => {
    // A device that refuses to be synced.
    const synced = await systemDisk.open('/dev/null', 'write');
    expect(() => synced.syncNow()).toThrow('EINVAL');
    await expect(synced.sync()).rejects.toThrow('EINVAL');
    await synced.close();
    const unsynced = await unsyncedDisk.open('/dev/null', 'write');
    unsynced.syncNow();
    await unsynced.sync();
    await unsynced.close();
  },
);

diskSuite('disk in memory', async () => {
  const disk = new MemoryDisk();
  await disk.makeDir('/data');
  return { disk, dir: '/data' };
});

test('files that systemDisk creates are accessible only to their owner', async () => {
  const dir = join(root, 'modes');
  await systemDisk.makeDir(dir);
  const file = await systemDisk.open(join(dir, 'a'), 'create');
  await file.close();
  if (IS_POSIX) expect((await stat(dir)).mode & 0o777).toBe(0o700);
  if (IS_POSIX) expect((await stat(join(dir, 'a'))).mode & 0o777).toBe(0o600);
});

describe('the in-memory disk', () => {
  async function started() {
    const disk = new MemoryDisk();
    await disk.makeDir('/d');
    await disk.syncDir('/');
    const file = await disk.open('/d/a', 'create');
    file.write(0, Buffer.alloc(3 * BLOCK_BYTES, 1));
    await file.sync();
    await disk.syncDir('/d');
    return { disk, file };
  }
  async function blocksOf(disk: MemoryDisk): Promise<number[]> {
    const file = await disk.open('/d/a', 'read');
    const all = await file.read(0, await file.size());
    return Array.from(
      { length: Math.ceil(all.length / BLOCK_BYTES) },
      (_, b) => all[b * BLOCK_BYTES] ?? -1,
    );
  }

  test('keeps synced blocks in a crash, and lets a callback decide which unsynced blocks survive', async () => {
    const { disk, file } = await started();
    file.write(BLOCK_BYTES - 1, Buffer.alloc(BLOCK_BYTES + 2, 2));
    file.write(3 * BLOCK_BYTES, Buffer.alloc(2 * BLOCK_BYTES, 3));
    const asked: number[] = [];
    disk.crash((what) => {
      if (what.kind === 'block') asked.push(what.block);
      return what.kind === 'block' && what.block === 1;
    });
    expect(asked.sort()).toEqual([0, 1, 2, 3, 4]);
    expect(await blocksOf(disk)).toEqual([1, 2, 1]);
  });

  test('fills a block lost in a crash with zeros if a later block survived', async () => {
    const { disk, file } = await started();
    file.write(3 * BLOCK_BYTES, Buffer.alloc(2 * BLOCK_BYTES, 3));
    disk.crash((what) => what.kind === 'block' && what.block === 4);
    expect(await blocksOf(disk)).toEqual([1, 1, 1, 0, 3]);
  });

  test('undoes an unsynced truncation in a crash', async () => {
    const { disk, file } = await started();
    await file.truncate(10);
    disk.crash(() => false);
    expect(await blocksOf(disk)).toEqual([1, 1, 1]);
  });

  test('undoes unsynced renames and file creations in a crash, and invalidates open handles', async () => {
    const { disk, file } = await started();
    await disk.rename('/d/a', '/d/b');
    await (await disk.open('/d/c', 'create')).close();
    disk.crash(() => false);
    expect(await disk.list('/d')).toEqual(['a']);
    expect(() => file.write(0, Buffer.from('x'))).toThrow('EBADF');
    await disk.rename('/d/a', '/d/b');
    await disk.syncDir('/d');
    disk.crash(() => false);
    expect(await disk.list('/d')).toEqual(['b']);
  });

  test('loses the blocks of a failed sync in a crash, unless they were written again', async () => {
    const { disk, file } = await started();
    file.write(0, Buffer.alloc(2 * BLOCK_BYTES, 2));
    file.failSync();
    file.write(0, Buffer.from([3]));
    await file.sync();
    expect(await blocksOf(disk)).toEqual([3, 2, 1]);
    disk.crash(() => false);
    expect(await blocksOf(disk)).toEqual([3, 1, 1]);
  });

  test('leaves a file unchanged when an injected fault fails a write', async () => {
    const { disk, file } = await started();
    disk.setFault((operation, path) => {
      if (operation === 'write' && path === '/d/a') throw new Error('EIO');
    });
    expect(() => file.write(0, Buffer.from([9]))).toThrow('EIO');
    disk.setFault(null);
    expect(await blocksOf(disk)).toEqual([1, 1, 1]);
  });
});
