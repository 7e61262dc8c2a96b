/** Metrics of the scrub, self-repair and the comparison with peers, which etcd does not have. */

import type { Families } from './instruments.ts';

export type RepairMetrics = ReturnType<typeof repairMetrics>;

export function repairMetrics(make: Families) {
  const corruptions = make.counterVec(
    'etcd_ext_storage_corruptions_total',
    'The total number of times that damage was found on disk.',
    ['part'],
  );
  const repairs = make.counterVec(
    'etcd_ext_storage_repairs_total',
    'The total number of times that the backend was repaired.',
    ['source'],
  );
  for (const part of ['backend', 'wal']) corruptions.with({ part });
  for (const source of ['peer', 'wal']) repairs.with({ source });
  return {
    corruptions,
    repairs,
    unverified: make.counter(
      'etcd_ext_storage_unverified_repairs_total',
      'The total number of rebuilt backends that no evidence could confirm.',
    ),
    damaged: make.gauge(
      'etcd_ext_storage_damaged',
      'Whether the backend is damaged and not repaired yet (1) or not (0).',
    ),
    uncompared: make.gauge(
      'etcd_ext_data_uncompared',
      "Whether a quorum has yet to confirm this member's keys since it started (1) or not (0).",
    ),
    differingPeers: make.gauge(
      'etcd_ext_data_differing_peers',
      "The number of running peers whose keys are known to differ from this member's.",
    ),
    olderAuthPeers: make.gauge(
      'etcd_ext_auth_older_peers',
      'The number of peers with older permission rules, while authentication is on.',
    ),
    scrubbedBytes: make.counter(
      'etcd_ext_storage_scrubbed_bytes_total',
      'The total number of bytes that the background scrub has verified.',
    ),
    lastScrub: make.gauge(
      'etcd_ext_storage_last_scrub_timestamp_seconds',
      'When the last background scrub finished. 0 before the first.',
    ),
  };
}
