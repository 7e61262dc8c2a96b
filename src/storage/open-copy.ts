/**
 * Copies a stopped backend, so that a check, a restore or a repair leaves the original unchanged.
 */

import {
  appendFile,
  chmod,
  copyFile,
  mkdtemp,
  open,
  readdir,
  stat,
  truncate,
} from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, relative, resolve } from 'node:path';
import { systemDisk } from '../platform/disk.ts';
import { fsync } from '../platform/file-sync.ts';
import { LAST_BATCH_FILE, readNumberedLogs } from './batch-numbers.ts';
import { EngineError } from './errors.ts';
import { FILE_MODE, listBackend, readRequired } from './files.ts';
import { FORMAT_FILE, generationPath, readGeneration } from './format.ts';
import { legacyGeneration, readLegacyLogs } from './legacy.ts';
import { LevelEngine, type LevelEngineOptions } from './level-engine.ts';
import { readManifest } from './leveldb-format/directory.ts';

export interface CopyOptions extends Pick<LevelEngineOptions, 'onNotice'> {
  /** The directory in which the copy is made. Default: the system's temporary directory. */
  readonly scratch?: string;
}

/** Opens a temporary copy for `use`. Corruption errors name the files of the original. */
export async function withCopy<T>(
  path: string,
  options: CopyOptions,
  use: (engine: LevelEngine) => Promise<T>,
): Promise<T> {
  const copy = resolve(await mkdtemp(join(options.scratch ?? tmpdir(), 'etcd-backend-')));
  const onClosed = (): Promise<void> => systemDisk.remove(copy);
  try {
    await copyTree(path, copy);
    const engine = await LevelEngine.open(copy, { ...options, syncs: false, onClosed });
    return await use(engine).finally(() => engine.close());
  } catch (error) {
    await onClosed();
    // Report corruption and format errors with the original's path. Others concern only the copy.
    const isRead = error instanceof EngineError && ['corrupt', 'format'].includes(error.kind);
    if (!isRead || !error.path.startsWith(copy)) throw error;
    throw new EngineError(error.kind, join(path, relative(copy, error.path)), error.cause);
  }
}

/**
 * Copies a backend, but drops the first damaged or missing batch and all later ones. The result is
 * a consistent, older state, which the WAL may bring up to date. The copy is durable and fully
 * verified. Rejects, leaving no copy, if there is other damage.
 */
export async function copyIntactPrefix(from: string, to: string): Promise<void> {
  const isLegacy = !(await listBackend(from)).includes(FORMAT_FILE);
  const generation = await (isLegacy ? legacyGeneration : readGeneration)(from);
  const directory = generationPath(from, generation);
  const manifest = await readManifest(directory);
  const { parts } = await (isLegacy ? readLegacyLogs : readNumberedLogs)(directory, manifest);
  try {
    await copyTree(from, to);
    await systemDisk.remove(join(generationPath(to, generation), LAST_BATCH_FILE));
    for (const { path, bytes } of parts) {
      const log = join(to, relative(from, path));
      await appendFile(log, '', { mode: FILE_MODE });
      await truncate(log, bytes);
    }
    await syncTree(to);
    const engine = await LevelEngine.open(to);
    await engine.scrub(async () => {}).finally(() => engine.close());
  } catch (error) {
    await systemDisk.remove(to);
    throw error;
  }
}

async function copyTree(from: string, to: string): Promise<void> {
  await systemDisk.makeDir(to);
  for (const name of await readdir(from)) {
    // Skip LOCK: copying opens and closes it, which would release this process's POSIX lock on it.
    if (name.toUpperCase() === 'LOCK' || name === 'lost+found') continue;
    const source = join(from, name);
    const target = join(to, name);
    await ((await stat(source)).isDirectory() ? copyTree : copyWritable)(source, target);
  }
}

async function copyWritable(source: string, target: string): Promise<void> {
  await copyFile(source, target).catch(async (error: unknown) => {
    // The error does not say which file is at fault, so check whether the source is readable.
    await readRequired(source);
    throw error;
  });
  await chmod(target, FILE_MODE);
}

async function syncTree(directory: string): Promise<void> {
  for (const entry of await readdir(directory, { withFileTypes: true })) {
    const path = join(directory, entry.name);
    if (entry.isDirectory()) await syncTree(path);
    else {
      const file = await open(path, 'r+');
      await fsync(file).finally(() => file.close());
    }
  }
  await systemDisk.syncDir(directory);
}
