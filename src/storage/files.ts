/** File operations that the parts of the backend share. `syncs` is false for --unsafe-no-fsync. */

import { existsSync } from 'node:fs';
import { open, readFile, rm, statfs } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { closing } from '../base/closing.ts';
import { systemDisk } from '../platform/disk.ts';
import { fdatasync } from '../platform/file-sync.ts';
import { readError } from './errors.ts';

export const FILE_MODE = 0o600;

const UPPER_CASE_NAME = /^(format|creating|current|lock|log|last-batch|manifest-\d+)(?=(\.old)?$)/;

/** Lists a directory, restoring the upper-case names that some file systems fold to lower case. */
export async function listBackend(path: string): Promise<readonly string[]> {
  const names = await systemDisk.list(path);
  return names.map((name) => {
    const upper = name.replace(UPPER_CASE_NAME, (stem) => stem.toUpperCase());
    const isFolded = upper !== name && !names.includes(upper) && existsSync(join(path, upper));
    return isFolded ? upper : name;
  });
}

export async function syncDirectory(path: string, syncs: boolean): Promise<void> {
  if (syncs) await systemDisk.syncDir(path);
}

/** Creates a file and syncs its content. The caller must sync the directory. */
export async function createFile(
  path: string,
  parts: readonly Buffer[],
  syncs: boolean,
): Promise<void> {
  await using file = closing(await open(path, 'wx', FILE_MODE));
  for (const part of parts) {
    for (let at = 0; at < part.length;) at += (await file.write(part, at)).bytesWritten;
  }
  if (syncs) await fdatasync(file);
}

/** Replaces a file atomically and durably. */
export async function replaceFile(path: string, text: string, syncs: boolean): Promise<void> {
  const temporary = `${path}.tmp`;
  await rm(temporary, { force: true });
  await createFile(temporary, [Buffer.from(text)], syncs);
  await systemDisk.rename(temporary, path);
  await syncDirectory(dirname(path), syncs);
}

export function readRequired(path: string): Promise<Buffer> {
  return readFile(path).catch((error: unknown) => {
    throw readError(path, error);
  });
}

export async function hasSpace(path: string, bytes: number): Promise<boolean> {
  const { blocks, bavail, bsize } = await statfs(path);
  // Some file systems do not report their size.
  return blocks === 0 || bavail * bsize >= bytes;
}
