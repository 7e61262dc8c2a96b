import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { systemDisk } from '../platform/disk.ts';
import { LevelEngine } from './level-engine.ts';

it('a backend can be reopened on a file system that lists names in lower case', async () => {
  const path = await mkdtemp(join(tmpdir(), 'lower-case-'));
  const { list } = systemDisk;
  const folded = vi
    .spyOn(systemDisk, 'list')
    .mockImplementation(async (dir) => (await list(dir)).map((name) => name.toLowerCase()));
  onTestFinished(async () => {
    folded.mockRestore();
    await rm(path, { recursive: true });
  });
  await (await LevelEngine.open(path)).close();
  await expect(LevelEngine.open(path).then((engine) => engine.close())).resolves.toBeUndefined();
});
