/**
 * The database of a member that does not run. Its lock is taken for as long as it is open, so a
 * member that does run is left alone.
 */

import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { pause } from '../base/ports.ts';
import { join } from '../commands/files.ts';
import type { Log } from '../log/log.ts';
import { systemClock } from '../platform/clock.ts';
import { systemDisk } from '../platform/disk.ts';
import { EngineError } from '../storage/errors.ts';
import { FORMAT_FILE, generationPath } from '../storage/format.ts';
import { legacyGeneration } from '../storage/legacy.ts';
import { assertUnlocked } from '../storage/level.ts';
import type { LevelEngineOptions } from '../storage/level-engine.ts';
import { hasDatabase, LevelEngine } from '../storage/level-engine.ts';
import { tryLock, type Unlock } from '../storage/lock.ts';
import { withCopy } from '../storage/open-copy.ts';

/** etcd: how long until the lock is tried again. */
const LOCK_RETRY_MS = 50;

export function databaseOf(dataDir: string): string {
  return join(dataDir, 'member', 'snap', 'db');
}

/** A data folder, or the database in one, given by its path; null: it is neither. */
export async function findDatabase(path: string): Promise<string | null> {
  for (const folder of [path, databaseOf(path)]) {
    const names = await systemDisk.list(folder).catch((): readonly string[] => []);
    if (hasDatabase(names)) return folder;
  }
  return null;
}

/**
 * Holds the directory lock until the engine is closed. A timeout of 0 waits indefinitely. An older
 * format is migrated, and `log` is the only one to learn of damage that the migration finds.
 */
export async function openDatabase(
  folder: string,
  timeoutMs: number,
  log: Log | null,
): Promise<LevelEngine> {
  const unlock = await retryWhileLocked(timeoutMs, () => lockOwner(folder));
  const options: LevelEngineOptions = {
    onClosed: unlock,
    onNotice: (level, message, fields) => log?.[level](message, fields),
  };
  try {
    return await retryWhileLocked(timeoutMs, () => LevelEngine.open(folder, options));
  } catch (error) {
    await unlock();
    throw error;
  }
}

/** For commands that only read. An older format is read from a copy, since migration is one-way. */
export async function readDatabase<T>(
  folder: string,
  timeoutMs: number,
  read: (engine: LevelEngine) => Promise<T>,
): Promise<T> {
  if (await isOlderFormat(folder)) {
    return whileLocked(folder, timeoutMs, () => withCopy(folder, {}, read));
  }
  const engine = await openDatabase(folder, timeoutMs, null);
  return read(engine).finally(() => engine.close());
}

async function isOlderFormat(folder: string): Promise<boolean> {
  const names = await systemDisk.list(folder).catch((): readonly string[] => []);
  return hasDatabase(names) && !names.includes(FORMAT_FILE);
}

/** Keeps a member from starting while `read` runs. Works on a read-only file system too. */
export async function whileLocked<T>(
  folder: string,
  timeoutMs: number,
  read: () => Promise<T>,
): Promise<T> {
  const unlock = await retryWhileLocked(timeoutMs, () => lockOwner(folder)).catch(
    (error: NodeJS.ErrnoException) => {
      if (error.code === 'EROFS') return null;
      throw error.cause instanceof EngineError ? error.cause : error;
    },
  );
  return read().finally(unlock);
}

/** Runs `use` on a temporary copy of the backend, once all its checksums have been verified. */
export async function withVerifiedCopy<T>(
  folder: string,
  options: Pick<LevelEngineOptions, 'onNotice'> & { readonly signal: AbortSignal },
  use: (engine: LevelEngine) => Promise<T>,
): Promise<T> {
  return withCopy(folder, options, async (engine) => {
    await engine.scrub(async () => options.signal.throwIfAborted());
    return use(engine);
  });
}

/** A copied backend, or a directory of an earlier release, has no directory lock. */
async function lockOwner(folder: string): Promise<Unlock> {
  const lock = resolve(folder, '..', '..', 'lock');
  const isInDataDir = resolve(folder) === resolve(lock, '..', 'snap', 'db');
  // A running member of an earlier release holds only LevelDB's lock.
  if (isInDataDir && (await isOlderFormat(folder))) {
    await assertUnlocked(generationPath(folder, await legacyGeneration(folder)));
  }
  if (!isInDataDir || !existsSync(lock)) return async () => {};
  const unlock = await tryLock(lock);
  if (unlock === null) throw new EngineError('locked', folder, 'stop the member first');
  return unlock;
}

async function retryWhileLocked<T>(timeoutMs: number, attempt: () => Promise<T>): Promise<T> {
  const { signal } = new AbortController();
  const since = systemClock.monotonic();
  for (;;) {
    try {
      return await attempt();
    } catch (error) {
      if (!(error instanceof EngineError) || error.kind !== 'locked') throw error;
      const waited = systemClock.monotonic() - since;
      // etcd's word for it.
      if (timeoutMs !== 0 && waited >= timeoutMs) throw new Error('timeout', { cause: error });
      await pause(systemClock, LOCK_RETRY_MS, signal);
    }
  }
}
