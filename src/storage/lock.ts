/**
 * An exclusive lock on a directory, released when its thread or process exits.
 *
 * Node has no file locks, so the lock of an empty LevelDB keeps other processes out. On POSIX that
 * lock belongs to the whole process, and a second attempt by the same process would release it. So
 * we first create a claim: an open file whose name contains its descriptor number. All threads and
 * module copies share descriptors, so each can check whether this process holds a claim.
 */

import { randomUUID } from 'node:crypto';
import { closeSync, fstatSync, mkdirSync, openSync, readdirSync, rmSync, statSync } from 'node:fs';
import { mkdtemp, rm, symlink } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import { errorCode } from '../base/errors.ts';
import { unsandboxed } from '../base/unsandboxed.ts';
import { systemDisk } from '../platform/disk.ts';

export type Unlock = () => Promise<void>;

const CLAIM = /^claim-(\d{1,9})-/;
const CLAIM_ATTEMPTS_MAX = 1000;

/**
 * Locks `dir`, creating it if needed. The directory must be used for nothing else. Resolves with a
 * function that unlocks it, or with `null` if it is already locked.
 */
export async function tryLock(dir: string): Promise<Unlock | null> {
  mkdirSync(dir, { recursive: true, mode: 0o700 });
  const own = claim(dir);
  let unlock: Unlock | null = null;
  try {
    const others = readdirSync(dir).filter((name) => CLAIM.test(name) && name !== own.name);
    if (others.some((name) => isHeldHere(dir, name))) return null;
    unlock = await lockLevel(dir).catch(async () => {
      // LevelDB syncs the directory too, but its error does not say that this is what failed.
      await systemDisk.syncDir(dir);
      // The lock's database holds no data, so if it is damaged, recreate it rather than fail.
      const files = readdirSync(dir).filter((name) => /^(CURRENT|MANIFEST|LOG|\d)/i.test(name));
      for (const name of files) rmSync(join(dir, name), { force: true });
      return lockLevel(dir);
    });
    if (unlock === null) return null;
    for (const name of others) rmSync(join(dir, name), { force: true });
    const close = unlock;
    let unlocked: Promise<void> | null = null;
    return () => {
      unlocked ??= close().finally(own.release);
      return unlocked;
    };
  } finally {
    if (unlock === null) own.release();
  }
}

/**
 * Opens a file whose name contains its own descriptor. The file is not renamed to that name, because
 * a descriptor does not survive that on a Windows folder under WSL. Instead, each attempt expects
 * the descriptor of the previous one, which is right unless another thread has opened or closed a
 * file in between.
 */
function claim(dir: string): { readonly name: string; readonly release: () => void } {
  let expected = 0;
  for (let attempt = 0; attempt < CLAIM_ATTEMPTS_MAX; attempt++) {
    const name = `claim-${expected}-${randomUUID()}`;
    const fd = openSync(join(dir, name), 'wx', 0o600);
    const release = (): void => {
      closeSync(fd);
      rmSync(join(dir, name), { force: true });
    };
    if (fd === expected) return { name, release };
    release();
    expected = fd;
  }
  throw new Error(`cannot lock ${dir}: other threads keep opening and closing files`);
}

function isHeldHere(dir: string, name: string): boolean {
  try {
    const open = fstatSync(Number(CLAIM.exec(name)?.[1]), { bigint: true });
    const named = statSync(join(dir, name), { bigint: true });
    // On Windows, stat and fstat can disagree about the device.
    return open.ino === named.ino && (open.dev === named.dev || process.platform === 'win32');
  } catch {
    // The descriptor in the file's name is not open in this process, or the file was just removed.
    return false;
  }
}

async function lockLevel(dir: string): Promise<Unlock | null> {
  const { ClassicLevel } =
    unsandboxed<typeof import('classic-level')>('classic-level') ?? (await import('classic-level'));
  const db = new ClassicLevel(dir);
  try {
    await db.open();
    return () => db.close();
  } catch (error) {
    const { cause } = error as { readonly cause?: { readonly code?: string } };
    if (cause?.code === 'LEVEL_LOCKED') return null;
    throw cause ?? error;
  }
}

/** libuv's UV_FS_O_EXLOCK on Windows: open without sharing. */
const WINDOWS_EXCLUSIVE = 0x1000_0000;

/**
 * Locks an existing file without changing the file or its directory. Resolves with `null` if the
 * file is locked by another process, or by this process through `tryLock`. On POSIX, LevelDB takes
 * the lock through a symbolic link in the directory `scratch`, and needs permission to write the
 * file.
 */
export async function tryLockFile(path: string, scratch: string): Promise<Unlock | null> {
  if (process.platform === 'win32') {
    try {
      const fd = openSync(path, WINDOWS_EXCLUSIVE);
      return async () => closeSync(fd);
    } catch (error) {
      if (errorCode(error) === 'EBUSY') return null;
      throw error;
    }
  }
  const home = dirname(path);
  if (readdirSync(home).some((name) => CLAIM.test(name) && isHeldHere(home, name))) return null;
  const dir = await mkdtemp(join(scratch, 'probe-'));
  const remove = (): Promise<void> => rm(dir, { recursive: true, force: true });
  let unlock: Unlock | null = null;
  try {
    await symlink(resolve(path), join(dir, 'LOCK'));
    const close = await lockLevel(dir);
    if (close !== null) unlock = () => close().finally(remove);
    return unlock;
  } finally {
    if (unlock === null) await remove();
  }
}

/**
 * Whether another process holds a lock on the file, as Go's etcd does on its last WAL segment.
 * LevelDB's fcntl lock conflicts with etcd's lock on Linux (an open file description lock) and on
 * macOS and the BSDs (flock).
 */
export async function isFileLocked(path: string, scratch: string): Promise<boolean> {
  const unlock = await tryLockFile(path, scratch);
  await unlock?.();
  return unlock === null;
}
