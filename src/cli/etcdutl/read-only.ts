/**
 * Reads the directory of a stopped member without writing to it, which works even if the directory
 * is full, read-only or another user's. All writes go to a scratch directory elsewhere.
 */

import { accessSync, constants, statSync } from 'node:fs';
import { mkdtemp } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { systemDisk, trySyncDir } from '../../platform/disk.ts';
import { EngineError } from '../../storage/errors.ts';
import { FORMAT_FILE, generationPath } from '../../storage/format.ts';
import { legacyGeneration } from '../../storage/legacy.ts';
import type { LevelEngine } from '../../storage/level-engine.ts';
import { tryLockFile, type Unlock } from '../../storage/lock.ts';
import { type CopyOptions, withCopy } from '../../storage/open-copy.ts';
import { lockDirectoryOf, namesIn, waitForLock } from './stopped-member.ts';

export interface ReadOnly {
  readonly database: string;
  /** The WAL's directory, if the caller reads the WAL as well as the backend. */
  readonly walDir?: string;
  /** How long to wait for a running member to stop; 0 waits indefinitely. */
  readonly timeoutMs: number;
  /** The preferred place for the scratch directory. Default: the system's temporary directory. */
  readonly scratchIn?: string;
  readonly signal: AbortSignal;
}

/**
 * Runs `read` while holding the member's lock, so that the member cannot start. If the lock file is
 * not writable, a running member is detected by changes to its files, and the call rejects.
 */
export async function whileStopped<T>(
  source: ReadOnly,
  read: (scratch: string) => Promise<T>,
): Promise<T> {
  await using held = new AsyncDisposableStack();
  const scratch = await makeScratch(source.scratchIn);
  held.defer(() => systemDisk.remove(scratch));
  for (const file of await lockFilesOf(source.database)) {
    held.defer(await lock(source, file, scratch));
  }
  const before = stateOf(source);
  return await read(scratch).finally(() => {
    if (stateOf(source) !== before) throw new EngineError('locked', source.database, CHANGED);
  });
}

/** LevelDB syncs its directory even for scratch data, which a shared folder may not support. */
async function makeScratch(preferred = tmpdir()): Promise<string> {
  for (const parent of new Set([preferred, tmpdir()])) {
    const scratch = await mkdtemp(join(parent, 'etcdutl-'));
    let isUsable = false;
    try {
      isUsable = await trySyncDir(scratch);
    } finally {
      if (!isUsable) await systemDisk.remove(scratch);
    }
    if (isUsable) return scratch;
  }
  throw new Error(
    `the file system of ${tmpdir()} cannot sync a directory: set TMPDIR to a local one`,
  );
}

const CHANGED = 'its files changed while they were read; stop the member first';

/** Runs `read` on a copy of the backend, since LevelDB writes to whatever it opens. */
export function readDatabase<T>(
  source: ReadOnly,
  read: (engine: LevelEngine) => Promise<T>,
): Promise<T> {
  return whileStopped(source, (scratch) => withCopy(source.database, { scratch }, read)).catch(
    (error: Error) => {
      // As in etcd's etcdutl, the error is just "timeout" if the lock cannot be acquired.
      throw error instanceof LockTimeout ? new Error('timeout', { cause: error }) : error;
    },
  );
}

/** Runs `use` on a copy of the backend, once all its checksums have been verified. */
export function withVerifiedCopy<T>(
  database: string,
  options: CopyOptions & { readonly signal: AbortSignal },
  use: (engine: LevelEngine) => Promise<T>,
): Promise<T> {
  return withCopy(database, options, async (engine) => {
    await engine.scrub(async () => options.signal.throwIfAborted());
    return use(engine);
  });
}

class LockTimeout extends Error {}

async function lockFilesOf(database: string): Promise<readonly string[]> {
  const directories = [lockDirectoryOf(database)];
  // A running member of an earlier release holds only LevelDB's lock.
  if (!namesIn(database).includes(FORMAT_FILE)) {
    directories.push(generationPath(database, await legacyGeneration(database)));
  }
  return directories
    .flatMap((path) => (path === null ? [] : join(path, 'LOCK')))
    .filter(isWritable);
}

function lock({ database, timeoutMs, signal }: ReadOnly, file: string, scratch: string) {
  const attempt = (): Promise<Unlock | null> => {
    signal.throwIfAborted();
    return tryLockFile(file, scratch).catch((error: NodeJS.ErrnoException) => {
      // Locking needs a symbolic link. On a file system that has none, continue without the lock.
      if (error.syscall === 'symlink' && error.code !== 'ENOSPC') return async () => {};
      throw error;
    });
  };
  return waitForLock(database, timeoutMs, attempt).catch((error: Error) => {
    throw error.cause instanceof EngineError ? new LockTimeout(error.cause.message) : error;
  });
}

function isWritable(path: string): boolean {
  try {
    accessSync(path, constants.W_OK);
    return true;
  } catch {
    return false;
  }
}

function stateOf({ database, walDir }: ReadOnly): string {
  const segments = walDir === undefined ? [] : namesIn(walDir).map((name) => join(walDir, name));
  return [...filesBelow(database), ...segments.filter((path) => path.endsWith('.wal'))]
    .map((path) => {
      const stats = statSync(path, { throwIfNoEntry: false });
      return `${path} ${stats?.size} ${stats?.mtimeMs}`;
    })
    .join('\n');
}

function filesBelow(directory: string): readonly string[] {
  return namesIn(directory)
    .filter((name) => name !== 'lost+found')
    .flatMap((name) => [join(directory, name), ...filesBelow(join(directory, name))]);
}
