/** Writes a snapshot file as `etcdctl snapshot save` does, and verifies it by reading it back. */

import { createHash } from 'node:crypto';
import { type FileHandle, open, stat, statfs } from 'node:fs/promises';
import { allBuckets } from '../base/buckets.ts';
import { closing } from '../base/closing.ts';
import { errorMessage } from '../base/errors.ts';
import type { SnapshotImage } from '../base/ports.ts';
import { readInOrder } from '../bbolt/in-order.ts';
import { humanBytes } from '../go-forms/human-bytes.ts';
import { fdatasync, fsync } from '../platform/file-sync.ts';
import { type Pace, rowsIn } from '../replica/snapshot/snapshot-file.ts';

const OWNER_ONLY = 0o600;
const SHA_256_BYTES = 32;
/**
 * Reads are small, because an in-memory member verifies its backups on its own event loop, which is
 * blocked while a chunk is hashed and parsed.
 */
const READ_BYTES = 32 * 1024;
/**
 * The backup is synced after this many bytes, because a large sync would delay WAL syncs on the
 * same device.
 */
const SYNC_BYTES = 128 * 1024;
/** The space to leave free on the member's file system. A member exits if a WAL write fails. */
const RESERVED_BYTES = 256 * 1024 * 1024;

/** Writes a backup and returns its SHA-256. `ownDirs` are the member's data and WAL directories. */
export async function writeBackup(
  path: string,
  image: SnapshotImage,
  ownDirs: readonly string[],
): Promise<Buffer> {
  await using file = closing(await open(path, 'wx', OWNER_ONLY));
  const isShared = await sharesFileSystem(file, ownDirs);
  const hash = createHash('sha256');
  let written = 0;
  let syncedAt = 0;
  for await (const chunk of image.read()) {
    // Recheck the free space after every sync, since other writers share this file system.
    if (isShared && written === syncedAt) await checkSpace(path, image.bytes - written);
    hash.update(chunk);
    await file.writeFile(chunk);
    written += chunk.length;
    if (written - syncedAt < SYNC_BYTES) continue;
    await fdatasync(file);
    syncedAt = written;
  }
  const digest = hash.digest();
  await file.writeFile(digest);
  await fsync(file);
  return digest;
}

async function sharesFileSystem(file: FileHandle, dirs: readonly string[]): Promise<boolean> {
  const { dev } = await file.stat();
  for (const dir of dirs) if ((await stat(dir)).dev === dev) return true;
  return false;
}

async function checkSpace(path: string, neededBytes: number): Promise<void> {
  const { blocks, bavail, bsize } = await statfs(path);
  // Some file systems do not report their size.
  if (blocks === 0 || bavail * bsize >= neededBytes + RESERVED_BYTES) return;
  throw new Error(
    `not enough space: ${humanBytes(bavail * bsize)} are free, the backup needs ` +
      `${humanBytes(neededBytes)}, and ${humanBytes(RESERVED_BYTES)} are reserved for the member`,
  );
}

/** Rejects unless the file is a restorable database of size `bytes`, followed by `digest`. */
export async function verifyBackup(
  path: string,
  { bytes, digest }: { readonly bytes: number; readonly digest: Buffer },
  pace: Pace,
): Promise<void> {
  await using file = closing(await open(path, 'r'));
  const hash = createHash('sha256');
  const buffer = Buffer.allocUnsafeSlow(READ_BYTES);
  async function* chunks(): AsyncGenerator<Uint8Array> {
    for (let at = 0; at < bytes;) {
      const { bytesRead } = await file.read(buffer, 0, Math.min(READ_BYTES, bytes - at), at);
      if (bytesRead === 0) return;
      at += bytesRead;
      hash.update(buffer.subarray(0, bytesRead));
      yield buffer.subarray(0, bytesRead);
      await pace();
    }
  }
  try {
    // Parse the file only to check its pages and the buckets that a restore needs; skip all rows.
    for await (const _ of rowsIn({
      items: readInOrder(chunks()),
      without: allBuckets,
      yieldToLoop: pace,
    }));
    const { bytesRead } = await file.read(buffer, 0, READ_BYTES, bytes);
    if (!digest.equals(hash.digest()) || !digest.equals(buffer.subarray(0, bytesRead))) {
      throw new Error('SHA-256 mismatch');
    }
  } catch (cause) {
    throw new Error(`verifying ${path}: ${errorMessage(cause)}`, { cause });
  }
}

/** Verifies an existing backup against the SHA-256 at its end. */
export async function isIntactBackup(path: string, pace: Pace): Promise<boolean> {
  const digest = Buffer.alloc(SHA_256_BYTES);
  try {
    const file = await open(path, 'r');
    const bytes = (await file.stat().catch(() => ({ size: 0 }))).size - digest.length;
    await file.read(digest, 0, digest.length, Math.max(0, bytes)).finally(() => file.close());
    await verifyBackup(path, { bytes, digest }, pace);
    return true;
  } catch {
    return false;
  }
}
