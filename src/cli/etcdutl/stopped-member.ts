/** Finds the backend of a stopped member, and opens it for the commands that change it. */

import { existsSync, readdirSync } from 'node:fs';
import { resolve } from 'node:path';
import { errorCode } from '../../base/errors.ts';
import { pause } from '../../base/ports.ts';
import type { Log } from '../../log/log.ts';
import { systemClock } from '../../platform/clock.ts';
import { EngineError } from '../../storage/errors.ts';
import type { LevelEngineOptions } from '../../storage/level-engine.ts';
import { hasDatabase, LevelEngine } from '../../storage/level-engine.ts';
import { tryLock, type Unlock } from '../../storage/lock.ts';
import { join, pathError } from '../commands/files.ts';

/** etcd: the interval between attempts to take the lock. */
const LOCK_RETRY_MS = 50;

export function databaseOf(dataDir: string): string {
  return join(dataDir, 'member', 'snap', 'db');
}

/** Returns the backend's directory if `path` is a data directory or a backend, otherwise null. */
export function findDatabase(path: string): string | null {
  return [databaseOf(path), path].find((directory) => hasDatabase(namesIn(directory))) ?? null;
}

/** Lists a directory. Returns an empty list if `path` is missing or not a directory. */
export function namesIn(path: string): readonly string[] {
  try {
    return readdirSync(path);
  } catch (error) {
    if (['ENOENT', 'ENOTDIR'].includes(errorCode(error) ?? '')) return [];
    throw pathError('open', path, error);
  }
}

/**
 * Returns the member's lock directory. Returns null if the backend is outside a data directory, or
 * was written by an earlier release that had no lock directory.
 */
export function lockDirectoryOf(database: string): string | null {
  const lock = resolve(database, '..', '..', 'lock');
  const isInDataDir = resolve(database) === resolve(lock, '..', 'snap', 'db');
  return isInDataDir && existsSync(lock) ? lock : null;
}

/** Runs `change` under the directory lock, if there is one, which keeps the member from starting. */
export async function whileLocked(
  database: string,
  timeoutMs: number,
  change: () => Promise<void>,
): Promise<void> {
  const lock = lockDirectoryOf(database);
  if (lock === null) return change();
  const unlock = await waitForLock(database, timeoutMs, () => tryLock(lock));
  await change().finally(unlock);
}

/**
 * Opens a backend that the caller has locked. An older format is migrated, and damage that the
 * migration finds is reported only to `log`.
 */
export function openDatabase(database: string, timeoutMs: number, log: Log): Promise<LevelEngine> {
  const options: LevelEngineOptions = {
    onNotice: (level, message, fields) => log[level](message, fields),
  };
  return retryWhileLocked(timeoutMs, () => LevelEngine.open(database, options));
}

/** Retries `attempt` until it gets the lock. A timeout of 0 waits indefinitely. */
export function waitForLock(
  database: string,
  timeoutMs: number,
  attempt: () => Promise<Unlock | null>,
): Promise<Unlock> {
  return retryWhileLocked(timeoutMs, async () => {
    const unlock = await attempt();
    if (unlock === null) throw new EngineError('locked', database, 'stop the member first');
    return unlock;
  });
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
      // As in etcd, the message for a lock timeout is just "timeout".
      if (timeoutMs !== 0 && waited >= timeoutMs) throw new Error('timeout', { cause: error });
      await pause(systemClock, LOCK_RETRY_MS, signal);
    }
  }
}
