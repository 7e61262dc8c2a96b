/**
 * Checks the data and WAL directories that a restore writes to, and cleans them up if it fails.
 * Either directory may be a link or a mount point.
 */

import { lstatSync, readdirSync, rmdirSync } from 'node:fs';
import { join, resolve, sep } from 'node:path';
import { missingDirs, storeNames, systemDisk } from '../../platform/disk.ts';
import { RESTORING_DIR } from '../../replica/bootstrap/bootstrap.ts';
import { isTempSegment, parseSegmentFile } from '../../wal/segment.ts';
import { exists } from '../commands/files.ts';
import { namesIn } from './stopped-member.ts';

/** The staging directory, renamed to `member` when the restore is complete. */
export function stagingDirOf(dataDir: string): string {
  return join(dataDir, RESTORING_DIR);
}

export function stagingWalDir(dataDir: string, walDir: string): string {
  const member = resolve(dataDir, 'member');
  const wal = resolve(walDir);
  return wal.startsWith(member + sep) ? join(stagingDirOf(dataDir), wal.slice(member.length)) : wal;
}

export function checkTargets(dataDir: string, walDir: string): void {
  if (!isFree(dataDir)) {
    throw new Error(`data-dir ${JSON.stringify(dataDir)} not empty or could not be read`);
  }
  if (!isFree(walDir)) throw new Error(`wal-dir ${JSON.stringify(walDir)} exists`);
}

/** Whether `path` is missing, or a directory that is empty except for `lost+found`. */
function isFree(path: string): boolean {
  try {
    if (lstatSync(path, { throwIfNoEntry: false }) === undefined) return true;
    return readdirSync(path).every((name) => name === 'lost+found');
  } catch {
    return false;
  }
}

/**
 * Makes the directories that `restore` creates durable. If it fails, removes the files and
 * directories that it has created, and no others.
 */
export async function removingOnError(
  dataDir: string,
  walDir: string,
  restore: () => Promise<void>,
): Promise<void> {
  const created = [walDir, dataDir].flatMap(missingDirs);
  try {
    await restore();
  } catch (error) {
    await systemDisk.remove(stagingDirOf(dataDir));
    for (const name of namesIn(walDir)) {
      if (isTempSegment(name) || parseSegmentFile(name))
        await systemDisk.remove(join(walDir, name));
    }
    for (const path of created) if (exists(path) && namesIn(path).length === 0) rmdirSync(path);
    throw error;
  }
  await storeNames(systemDisk, created);
}
