/**
 * Stores the latest state digest in a file beside the backend, so it survives the backend's loss.
 *
 * The file is written after the flush that it describes, and is never synced. After a power loss,
 * it either holds a valid, possibly older digest, or fails its checksum and is ignored.
 */

import { closeSync, constants, openSync, writeSync } from 'node:fs';
import { readFile, rm } from 'node:fs/promises';
import type { Index } from '../base/types.ts';
import type { Log } from '../log/log.ts';
import { parseDigest, type StateDigest } from '../replica/apply/state-digest.ts';
import { StaleBackendError } from '../replica/bootstrap/bootstrap-error.ts';
import { lostWalError } from '../replica/data-loss/policy.ts';
import { FILE_MODE } from '../storage/files.ts';
import type { RecoveredLog } from '../wal/recover.ts';

function pathIn(snapDir: string): string {
  return `${snapDir}/db.digest`;
}

/**
 * Returns a function that stores a digest. A failed write is only logged, because its sole effect
 * is that the next repair has less to verify against.
 */
export function digestWriter(snapDir: string, log: Log): (digest: Uint8Array) => void {
  const path = pathIn(snapDir);
  let hasFailed = false;
  return (digest) => {
    try {
      const file = openSync(path, constants.O_WRONLY | constants.O_CREAT, FILE_MODE);
      try {
        writeSync(file, digest, 0, digest.length, 0);
      } finally {
        closeSync(file);
      }
      hasFailed = false;
    } catch (error) {
      if (!hasFailed) log.warn('failed to record the state digest', { path, error: String(error) });
      hasFailed = true;
    }
  };
}

/** Returns `null` if the file is missing, unreadable or corrupt. */
export function readDigest(snapDir: string): Promise<StateDigest | null> {
  return readFile(pathIn(snapDir), 'utf8').then(parseDigest, () => null);
}

/**
 * Throws if the backend's applied `index` is lower than the digest's. The digest is written after a
 * flush, so such a backend has lost flushed data.
 */
export function checkReached(index: Index, digest: StateDigest | null): void {
  if (digest === null || index >= digest.index) return;
  throw new StaleBackendError(`database is at index ${index}, but had reached ${digest.index}`);
}

/** Throws if the WAL ends before the digest's index, which means that it lost entries. */
export function checkWalReaches(
  walDir: string,
  { snapshot, entries }: Pick<RecoveredLog, 'snapshot' | 'entries'>,
  digest: StateDigest | null,
): void {
  const end = snapshot.index + entries.length;
  if (digest === null || end >= digest.index) return;
  throw lostWalError(walDir, `it ends at entry ${end}, but entry ${digest.index} was applied`);
}

export function removeDigest(snapDir: string): Promise<void> {
  return rm(pathIn(snapDir), { force: true });
}
