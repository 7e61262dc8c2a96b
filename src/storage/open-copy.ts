/** Opens a stopped backend without changing it, for tools that verify or restore it. */

import { cp, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { LevelEngine } from './level-engine.ts';

/** The copy is in the temporary directory and is removed when the engine closes. */
export async function openCopy(path: string): Promise<LevelEngine> {
  const copy = await mkdtemp(join(tmpdir(), 'etcd-backend-'));
  const onClosed = (): Promise<void> => rm(copy, { recursive: true, force: true });
  try {
    await cp(path, copy, { recursive: true });
    return await LevelEngine.open(copy, { syncs: false, onClosed });
  } catch (error) {
    await onClosed();
    throw error;
  }
}
