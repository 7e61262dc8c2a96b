/**
 * Reads a bbolt file supplied by an operator: a saved snapshot, or the database of a Go member.
 * Errors about the file as a whole use bbolt's messages.
 */

import { createHash } from 'node:crypto';
import { closing } from '../../base/closing.ts';
import { errorMessage } from '../../base/errors.ts';
import type { DiskFile } from '../../base/ports.ts';
import { readMeta } from '../../bbolt/format.ts';
import { type BboltReader, openBboltFile } from '../../bbolt/reader.ts';
import { yieldToLoop } from '../../platform/clock.ts';
import { systemDisk } from '../../platform/disk.ts';
import { pathError } from '../commands/files.ts';

interface SnapshotFile {
  readonly file: DiskFile;
  readonly bytes: number;
}

/** A snapshot ends with the SHA-256 of all that comes before. */
export const HASH_BYTES = 32;
const SECTOR_BYTES = 512;
const READ_BYTES = 256 * 1024;
const FIRST_BYTES = 4096;
const META_PAGES = 2;
const MAGIC = 0xed0c_daed;
const MAGIC_AT = 16;
const VERSION = 2;

/** Opens the file read-only, and closes it once `use` has settled. */
export async function withFile<T>(path: string, use: (file: SnapshotFile) => Promise<T>) {
  const fail = (error: unknown): never => {
    throw pathError('open', path, error);
  };
  await using file = closing(await systemDisk.open(path, 'read').catch(fail));
  return await use({ file, bytes: await file.size() });
}

/** Throws if bbolt would refuse the file, or if it is truncated. */
export async function openSnapshot({ file, bytes }: SnapshotFile): Promise<BboltReader> {
  const first = await file.read(0, FIRST_BYTES).catch(() => Buffer.alloc(0));
  try {
    return await openBboltFile(file);
  } catch (error) {
    throw new Error(openProblem(Buffer.from(first), bytes) ?? integrityText(error), {
      cause: error,
    });
  }
}

/**
 * Verifies the SHA-256 at the end of a snapshot. As in etcd, the file size shows whether there is
 * one, because the bbolt pages before it take a multiple of 512 bytes.
 */
export async function checkHash(
  { file, bytes }: SnapshotFile,
  advance: (bytes: number) => void,
): Promise<void> {
  if (bytes % SECTOR_BYTES !== HASH_BYTES) {
    throw new Error('snapshot missing hash but --skip-hash-check=false');
  }
  const hash = createHash('sha256');
  const end = bytes - HASH_BYTES;
  const memory = Buffer.allocUnsafeSlow(READ_BYTES);
  for (let at = 0; at < end; await yieldToLoop()) {
    const chunk = memory.subarray(0, file.readNow(at, memory.subarray(0, end - at)));
    if (chunk.length === 0) throw new Error('the snapshot was truncated while it was read');
    hash.update(chunk);
    at += chunk.length;
    advance(chunk.length);
  }
  const expected = await file.read(end, HASH_BYTES);
  const got = hash.digest();
  if (got.equals(expected)) return;
  throw new Error(`expected sha256 [${[...expected].join(' ')}], got [${[...got].join(' ')}]`);
}

/** Returns bbolt's error for a file that it cannot open; null if it would open it. */
function openProblem(first: Buffer, bytes: number): string | null {
  if (first.length < FIRST_BYTES) return 'invalid database';
  if (bytes < META_PAGES * FIRST_BYTES) return `file size too small ${bytes}`;
  if (readMeta(first) !== null) return null;
  if (first.readUInt32LE(MAGIC_AT) !== MAGIC) return 'invalid database';
  return first.readUInt32LE(MAGIC_AT + 4) === VERSION ? 'checksum error' : 'version mismatch';
}

/** etcd's message for a failed integrity check. We report only the first error. */
export function integrityText(error: unknown): string {
  const reason = errorMessage(error);
  return `snapshot file integrity check failed. 1 errors found.\n${reason}`;
}
