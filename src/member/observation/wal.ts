/** The metrics of WAL writes, and the warning about a slow fsync. */

import { goDuration } from '../../go-forms/duration.ts';
import type { Log } from '../../log/log.ts';
import type { Metrics } from '../../metrics/metrics.ts';
import type { WalObserver } from '../../wal/wal.ts';

/** An fsync that takes longer than this logs a warning, as in etcd. */
const SLOW_SYNC_SECONDS = 1;

export function walObserver({ disk, snap }: Metrics, log: Log): WalObserver {
  return {
    snapshotSaved(seconds) {
      // In etcd, these metrics time the writing of a snapshot file. This server writes no such
      // file, so they time the write and fsync of the WAL's snapshot record.
      snap.saveTotalDurationSeconds.observe(seconds);
      snap.fsyncDurationSeconds.observe(seconds);
    },
    wrote(bytes, seconds) {
      disk.walWriteBytesTotal.inc(bytes);
      disk.walWriteDurationSeconds.observe(seconds);
    },
    synced(seconds) {
      disk.walFsyncDurationSeconds.observe(seconds);
      if (seconds > SLOW_SYNC_SECONDS) {
        log.warn('slow fdatasync', {
          took: goDuration(seconds * 1000),
          'expected-duration': goDuration(SLOW_SYNC_SECONDS * 1000),
        });
      }
    },
  };
}
