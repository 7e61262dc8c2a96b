/** Preserves file ownership, so that a member can still use a data directory that root changed. */

import { lchownSync, lstatSync, statSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { interruptible } from '../commands/interruptible.ts';
import { lockDirectoryOf, namesIn } from './stopped-member.ts';

const WRITABLE_BY_ALL = 0o002;

/**
 * Runs `change`. If the process is root, the files that `change` creates are then given to the
 * backend's owner, even if `change` fails.
 */
export async function keepingOwner(
  database: string,
  walDir: string | null,
  change: () => Promise<void>,
): Promise<void> {
  const { uid, gid, mode } = statSync(database);
  const user = process.geteuid?.() ?? uid;
  // A non-owner may change a world-writable backend, because some shared file systems show one
  // owner for all files and let every user write.
  if (user === uid || (user !== 0 && (mode & WRITABLE_BY_ALL) !== 0)) return change();
  if (user !== 0) {
    throw new Error(`${database} belongs to user ${uid}; run the command as that user or as root`);
  }
  const roots = [dirname(database), database, lockDirectoryOf(database) ?? []].flat();
  // Touch only the WAL's segments, because other programs may share its directory.
  const segments = () => (walDir === null ? [] : filesIn(walDir, /\.wal$/));
  const ofRoot = () =>
    [...roots.flatMap((root) => filesIn(root)), ...segments()].filter((file) => file.uid === 0);
  const before = new Set(ofRoot().map(({ id }) => id));
  // Defer signals until the ownership has been restored.
  await interruptible(() =>
    change().finally(() => {
      for (const { path, id } of ofRoot()) if (!before.has(id)) lchownSync(path, uid, gid);
    }),
  );
}

/** Lists files recursively, without following links. `id` identifies a file across renames. */
function filesIn(directory: string, names = /./): { path: string; id: string; uid: number }[] {
  return namesIn(directory).flatMap((name) => {
    const path = join(directory, name);
    const stats = lstatSync(path, { throwIfNoEntry: false });
    if (stats === undefined || !names.test(name)) return [];
    const file = { path, id: `${stats.dev} ${stats.ino} ${stats.birthtimeMs}`, uid: stats.uid };
    return stats.isDirectory() ? [file, ...filesIn(path)] : [file];
  });
}
