/**
 * `salvage`: an ordinary snapshot of what is readable in a damaged data directory.
 *
 * Invariant: a key that is not listed among the losses has the value and lease that the member last
 * had, or is absent if it was deleted. A listed key is left out, unless uncertain ones are kept.
 */

import { createHash, randomUUID } from 'node:crypto';
import { realpathSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { dirname, join, sep } from 'node:path';
import { assert } from '../../../base/assert.ts';
import { closing } from '../../../base/closing.ts';
import type { Engine } from '../../../base/ports.ts';
import { syncOutputDir, systemDisk } from '../../../platform/disk.ts';
import { fsync } from '../../../platform/file-sync.ts';
import { openImage } from '../../../replica/snapshot/snapshot-file.ts';
import { LevelEngine } from '../../../storage/level-engine.ts';
import { exists, statOf } from '../../commands/files.ts';
import { whileStopped } from '../read-only.ts';
import { snapshotStatus } from '../snapshot-status.ts';
import { findDatabase } from '../stopped-member.ts';
import { rebuild } from './rebuild.ts';
import type { Report } from './report.ts';

interface SalvageOptions {
  readonly dataDir: string;
  readonly walDir: string;
  readonly output: string;
  readonly keepUncertain: boolean;
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

export async function salvage(options: SalvageOptions): Promise<Report> {
  const { dataDir, output } = options;
  statOf(dataDir);
  const database = findDatabase(dataDir);
  if (database === null) throw new Error(`${dataDir} has no backend of this server`);
  const scratchIn = dirname(output);
  statOf(scratchIn);
  if (exists(output)) throw new Error(`${output} exists`);
  if ((realpathSync(scratchIn) + sep).startsWith(realpathSync(dataDir) + sep)) {
    throw new Error(`${output} is inside ${dataDir}, which salvage does not change`);
  }
  const draft = `${output}.${randomUUID()}.part`;
  await using files = new AsyncDisposableStack();
  files.defer(() => systemDisk.remove(draft));
  const report = await whileStopped({ ...options, database, scratchIn }, async (scratch) => {
    await using engines = new AsyncDisposableStack();
    let count = 0;
    const newEngine = async (): Promise<Engine> =>
      engines.use(closing(await LevelEngine.open(join(scratch, `${count++}`), { syncs: false })));
    const { engine, ...result } = await rebuild({ ...options, database, newEngine });
    await writeSnapshot(engine, draft, options.signal);
    return { path: output, keepsUncertain: options.keepUncertain, ...result };
  });
  const { totalKey } = await snapshotStatus(draft, false, () => options.signal.throwIfAborted());
  assert(totalKey === report.keys, 'the snapshot holds the keys that were salvaged');
  options.signal.throwIfAborted();
  await systemDisk.rename(draft, output);
  await syncOutputDir(scratchIn);
  return report;
}

async function writeSnapshot(engine: Engine, path: string, signal: AbortSignal): Promise<void> {
  await using file = closing(await open(path, 'wx', 0o600));
  await using image = closing(await openImage(engine, async () => signal.throwIfAborted()));
  const hash = createHash('sha256');
  for await (const chunk of image.read()) {
    hash.update(chunk);
    await file.appendFile(chunk);
  }
  await file.appendFile(hash.digest());
  await fsync(file);
}
