/**
 * A restore writes a backend and a WAL. If the member reads its WAL from another directory, it finds
 * the one from before the restore, whose entries would silently bring back the discarded writes.
 */

import { bucketRange, buckets, clusterVersionRow, metaRows } from '../../base/buckets.ts';
import type { Disk, Rows } from '../../base/ports.ts';
import type { Settings } from '../../config/flags.ts';
import { effective } from '../../config/start.ts';
import { BOOTSTRAP_TERM } from '../../raft/recovery.ts';
import type { RecoveredLog } from '../../wal/recover.ts';
import { storedNumber } from '../apply/position.ts';
import { hasMarker } from '../data-loss/markers.ts';
import { BootstrapError } from './bootstrap-error.ts';

/** Throws if the backend has not run since a restore, and `log` is not the WAL of that restore. */
export async function checkRestoredWal(
  directory: { readonly disk: Disk; readonly config: Settings },
  rows: Rows,
  log: Pick<RecoveredLog, 'snapshot' | 'entries'> | null,
): Promise<void> {
  if (storedNumber((key) => rows.get(key), metaRows.term) !== BOOTSTRAP_TERM) return;
  const index = storedNumber((key) => rows.get(key), metaRows.consistentIndex);
  if (log?.snapshot.index === index && log.entries.length === 0) return;
  // The first start writes this marker before it adds to the WAL.
  if (await hasMarker(directory, 'restored')) return;
  // A restore has one entry for each member. etcd 3.4 goes beyond them without updating the term.
  const members = await rows.scan({ ...bucketRange(buckets.members), limit: index });
  if (members.length < index || !(await isFromBackup(rows))) return;
  const { dataDir } = directory.config;
  const { walDir } = effective(directory.config);
  const found = log === null ? 'has no WAL' : 'has a WAL from before that, which would undo it';
  throw new BootstrapError(
    `${dataDir} was restored from a backup, but ${walDir} ${found}; nothing was deleted. Move ` +
      'both directories away, and restore again with the same --wal-dir as this member has, if any',
  );
}

/** The bootstrap entries write neither a cluster version nor keys. */
async function isFromBackup(rows: Rows): Promise<boolean> {
  if (rows.get(clusterVersionRow) !== null) return true;
  return (await rows.scan({ ...bucketRange(buckets.key), limit: 1 })).length > 0;
}
