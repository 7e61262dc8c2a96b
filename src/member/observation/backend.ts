/** The metrics and log lines about the backend's size: quota, compaction and defragmentation. */

import type { DefragmentationObserver } from '../../background/defragmentation.ts';
import type { DatabaseSize } from '../../background/space.ts';
import type { Settings } from '../../config/flags.ts';
import { DEFAULT_QUOTA_BYTES } from '../../config/start.ts';
import { goDuration } from '../../go-forms/duration.ts';
import { humanBytes } from '../../go-forms/human-bytes.ts';
import type { Log, LogFields } from '../../log/log.ts';
import type { Metrics } from '../../metrics/metrics.ts';
import type { CompactionObserver } from '../../replica/apply/compaction-runner.ts';

/** Sets the gauge that shows whether the database has reached the space warning level. */
export function showSpaceWarning({ disk }: Metrics, isActive: boolean): void {
  disk.spaceWarning.with({}).set(Number(isActive));
}

/**
 * The largest recommended `--quota-backend-bytes`. A larger quota is allowed but logs a warning, as
 * in etcd.
 */
const QUOTA_BYTES_MAX = 8 * 1024 * 1024 * 1024;

export function logQuota({ quotaBackendBytes: bytes }: Settings, log: Log): void {
  const name = { 'quota-name': 'v3-applier' };
  if (bytes < 0) {
    log.info('disabled backend quota', { ...name, 'quota-size-bytes': bytes });
    return;
  }
  const fields = { ...name, ...sized('quota-size', bytes || DEFAULT_QUOTA_BYTES) };
  if (bytes === 0) {
    log.info('enabled backend quota with default value', fields);
    return;
  }
  if (bytes > QUOTA_BYTES_MAX) {
    const maximum = sized('quota-maximum-size', QUOTA_BYTES_MAX);
    log.warn('quota exceeds the maximum value', { ...fields, ...maximum });
  }
  log.info('enabled backend quota', fields);
}

/**
 * Logs that a request exceeded the quota. As in etcd, the line shows the flag's value (0 for the
 * default quota), and an internal error text that differs from the one that the client gets.
 */
export function logQuotaExceeded(quotaBackendBytes: number, log: Log): void {
  log.warn('message exceeded backend quota; raising alarm', {
    ...sized('quota-size', quotaBackendBytes),
    error: 'etcdserver: no space',
  });
}

export function compactionObserver(
  { mvcc }: Metrics,
  log: Log,
  size: DatabaseSize,
  now: () => number,
): CompactionObserver {
  return {
    began(revision) {
      log.info('compact tree index', { revision });
    },
    indexTrimmed(milliseconds) {
      mvcc.indexCompactionPauseDurationMilliseconds.observe(Math.floor(milliseconds));
    },
    batchCompacted(milliseconds) {
      mvcc.dbCompactionPauseDurationMilliseconds.observe(Math.floor(milliseconds));
    },
    finished({ revision, rowsDeleted, hash, hashKept }, milliseconds) {
      mvcc.dbCompactionTotalDurationMilliseconds.observe(Math.floor(milliseconds));
      mvcc.dbCompactionKeysTotal.inc(rowsDeleted);
      mvcc.dbCompactionLast.set(Math.floor(now() / 1000));
      log.info('finished scheduled compaction', {
        'compact-revision': revision,
        took: goDuration(milliseconds),
        'number-of-keys-compacted': rowsDeleted,
        hash: hash ?? 'unavailable',
        ...sized('current-db-size', size.total),
        ...sized('current-db-size-in-use', size.inUse),
      });
      if (hashKept) return;
      log.info('previous compaction was interrupted, skip storing compaction hash value');
    },
  };
}

export function defragmentationObserver(
  { disk }: Metrics,
  log: Log,
  path: string,
): DefragmentationObserver {
  return {
    began({ total, inUse }) {
      disk.defragInflight.set(1);
      log.info('defragmenting', {
        path,
        ...sized('current-db-size', total),
        ...sized('current-db-size-in-use', inUse),
      });
    },
    ended(before, after, milliseconds) {
      disk.defragInflight.set(0);
      if (after === null) return;
      disk.backendDefragDurationSeconds.observe(milliseconds / 1000);
      log.info('finished defragmenting directory', {
        path,
        'current-db-size-bytes-diff': after.total - before.total,
        ...sized('current-db-size', after.total),
        'current-db-size-in-use-bytes-diff': after.inUse - before.inUse,
        ...sized('current-db-size-in-use', after.inUse),
        took: goDuration(milliseconds),
      });
    },
    skipped({ total, inUse }, thresholdBytes) {
      log.info('Skipping defragmentation', {
        ...sized('current-db-size', total),
        ...sized('current-db-size-in-use', inUse),
        ...sized('bootstrap-defrag-threshold', thresholdBytes),
      });
    },
  };
}

/** Returns two log fields for a size: in bytes, and in human-readable form. */
function sized(name: string, bytes: number): LogFields {
  return { [`${name}-bytes`]: bytes, [name]: humanBytes(bytes) };
}
