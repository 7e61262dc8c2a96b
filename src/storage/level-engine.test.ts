import fs, { mkdtemp, rm } from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, vi } from 'vitest';
import { keyFromText, type RowKey } from '../base/types.ts';
import { LevelEngine } from './level-engine.ts';

it('defragmentation fails on a full disk, but runs if the disk size is unknown', async () => {
  const path = await mkdtemp(join(tmpdir(), 'level-engine-'));
  const engine = await LevelEngine.open(path);
  const statfs = vi.spyOn(fs, 'statfs');
  syncBuiltinESMExports();
  const fileSystem = (blocks: number) =>
    statfs.mockResolvedValue({ blocks, bavail: 0, bsize: 4096 } as never);
  try {
    const key = keyFromText('a') as string as RowKey;
    await engine.write([{ key, value: Buffer.from('b') }]);
    fileSystem(100);
    await expect(engine.compact()).rejects.toThrow('no space left on device');
    // This is what ramfs and an unlimited tmpfs report.
    fileSystem(0);
    await engine.compact();
    expect(engine.get(key)).toEqual(Buffer.from('b'));
  } finally {
    statfs.mockRestore();
    syncBuiltinESMExports();
    await engine.close();
    await rm(path, { recursive: true });
  }
});
