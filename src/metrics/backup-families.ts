/** Metrics of scheduled backups, which etcd lacks. They have no series while backups are off. */

import type { Families } from './instruments.ts';

export type BackupMetrics = ReturnType<typeof backupMetrics>;

export function backupMetrics(make: Families) {
  return {
    lastSuccess: make.gaugeVec(
      'etcd_ext_backup_last_success_timestamp_seconds',
      "When this member's newest verified backup was taken. 0 if there is none.",
      [],
    ),
    interval: make.gaugeVec(
      'etcd_ext_backup_interval_seconds',
      'The configured time between backups.',
      [],
    ),
    failures: make.counterVec(
      'etcd_ext_backup_failures_total',
      'The total number of scheduled backups that failed.',
      [],
    ),
  };
}
