/** Checks that the backend and the WAL of a stopped member match, by the rules of startup. */

import type { Disk } from '../../base/ports.ts';
import type { Index } from '../../base/types.ts';
import { configFromOptions } from '../../config/options.ts';
import { effective } from '../../config/start.ts';
import { checkReached, checkWalReaches, readDigest } from '../../repair/digest-file.ts';
import { type GetRow, receivedIndex, storedPosition } from '../../replica/apply/position.ts';
import { checkPosition } from '../../replica/bootstrap/bootstrap.ts';
import { StaleBackendError } from '../../replica/bootstrap/bootstrap-error.ts';
import { hasMarker, readMarkers } from '../../replica/data-loss/markers.ts';
import { lostWalError, verdictOn } from '../../replica/data-loss/policy.ts';
import { type RecoveredLog, recoverLog } from '../../wal/recover.ts';
import { listSegments } from '../../wal/scan.ts';

/** Damage that has no error class of its own. */
export class DamageError extends Error {}

export interface StoppedMember {
  readonly disk: Disk;
  readonly dataDir: string;
  readonly walDir: string;
}

interface BackendPosition {
  readonly applied: Index;
  /** Whether the backend is a snapshot from a peer, with no entry applied since. */
  readonly isReceived: boolean;
}

export function backendPosition(get: GetRow): BackendPosition {
  const applied = storedPosition(get).index;
  return { applied, isReceived: receivedIndex(get) === applied };
}

/** Reads the member's WAL without changing any file. */
export async function readWal({ disk, walDir }: StoppedMember): Promise<RecoveredLog> {
  const segments = await listSegments(disk, walDir);
  if (segments.length === 0) throw new DamageError(`there is no WAL in ${walDir} (see --wal-dir)`);
  return recoverLog(disk, walDir, segments);
}

/**
 * Throws if a marker file says that the member's data differs from its cluster's. The directory can
 * still be the source of a restore.
 */
export async function checkDataLossMarkers({ disk, dataDir }: StoppedMember): Promise<void> {
  const { config } = configFromOptions({ dataDir });
  const verdict = verdictOn.markers(config, await readMarkers({ disk, config }));
  if (verdict.action === 'stop') throw verdict.error;
}

export async function checkConsistency(
  { disk, dataDir, walDir }: StoppedMember,
  { applied, isReceived }: BackendPosition,
  log: RecoveredLog,
): Promise<void> {
  const { config } = configFromOptions({ dataDir });
  if (await hasMarker({ disk, config }, 'wal-lost')) {
    throw lostWalError(walDir, 'the member lost entries earlier and has not caught up');
  }
  // The backend may be ahead of the WAL here without being damaged, because a snapshot from a peer
  // is installed before its record is written to the WAL.
  if (isReceived && applied > log.snapshot.index) return;
  const digest = await readDigest(effective(config).snapDir);
  checkWalReaches(walDir, log, digest);
  try {
    checkPosition(applied, log, walDir);
    checkReached(applied, digest);
  } catch (cause) {
    if (!(cause instanceof StaleBackendError)) throw cause;
    throw new DamageError(`${cause.message}; start the member, so that it rebuilds its backend`, {
      cause,
    });
  }
}
