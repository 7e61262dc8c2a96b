/** Checks whether the WAL reaches back far enough to replay from a given applied index. */

import type { Disk } from '../base/ports.ts';
import type { Index } from '../base/types.ts';
import { readHistory } from '../wal/history.ts';
import type { Wal } from '../wal/wal.ts';

export type WalReach = (index: Index, signal: AbortSignal) => Promise<boolean>;

export function walReach(disk: Disk, walDir: string, wal: Pick<Wal, 'snapshotIndex'>): WalReach {
  /**
   * The highest applied index from which the WAL is known to be too short to replay. It is cached
   * because finding that out may read the whole WAL.
   */
  let tooOld = -1;
  return async (index, signal) => {
    if (index <= tooOld) return false;
    const range = { after: index, upTo: wal.snapshotIndex };
    const reaches = await readHistory(disk, walDir, range, async () =>
      signal.throwIfAborted(),
    ).catch((error: NodeJS.ErrnoException) => {
      // A missing file means that the running member has just purged that WAL segment.
      if (error.code === 'ENOENT') return false;
      throw error;
    });
    if (!reaches) tooOld = index;
    return reaches;
  };
}
