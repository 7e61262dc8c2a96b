/** How old a state may be for this member's WAL to bring it up to date. */

import type { Disk } from '../base/ports.ts';
import type { Index } from '../base/types.ts';
import { readHistory } from '../wal/history.ts';
import type { Wal } from '../wal/wal.ts';

export type WalReach = (index: Index, signal: AbortSignal) => Promise<boolean>;

export function walReach(disk: Disk, walDir: string, wal: Pick<Wal, 'snapshotIndex'>): WalReach {
  /** Each check may read the whole WAL, and what is out of reach stays so. */
  let tooOld = -1;
  return async (index, signal) => {
    if (index <= tooOld) return false;
    const range = { after: index, upTo: wal.snapshotIndex };
    const reaches = await readHistory(disk, walDir, range, async () =>
      signal.throwIfAborted(),
    ).catch((error: NodeJS.ErrnoException) => {
      // A running member has just purged the segment.
      if (error.code === 'ENOENT') return false;
      throw error;
    });
    if (!reaches) tooOld = index;
    return reaches;
  };
}
