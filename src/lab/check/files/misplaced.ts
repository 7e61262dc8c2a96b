/** Finds settings that Patroni does not read where they stand, and says where they belong. */

import { valueAt } from '../../config/directory.ts';
import type { Settings } from '../../config/options.ts';
import { shownKey } from '../../config/user-config.ts';
import type { Warning } from '../trials/evidence.ts';
import { type ClusterFiles, DCS, sectionOf } from './cluster-files.ts';
import { placeOf, unknownIn } from './settings-table.ts';

const PARAMETERS = `${DCS}.postgresql.parameters`;
/** Patroni takes these parameters only from the dynamic configuration. */
const CLUSTER_WIDE =
  /^(wal_(level|keep_(size|segments))|track_commit_timestamp|max_(connections|wal_senders|replication_slots|worker_processes|prepared_transactions|locks_per_transaction))$/;
/** Other parameters of PostgreSQL that decide a failover. */
const OF_POSTGRES =
  /^(synchronous_(commit|standby_names)|wal_log_hints|hot_standby\w*|archive_\w+|restore_command)$/;

function* placesIn(settings: Settings): Generator<[path: string, place: string | undefined]> {
  for (const path of unknownIn(settings)) {
    const key = path.replace(/.*\./, '');
    yield [
      path,
      CLUSTER_WIDE.test(key) || OF_POSTGRES.test(key) ? `${PARAMETERS}.${key}` : placeOf(key),
    ];
  }
  for (const section of ['postgresql.parameters', PARAMETERS]) {
    for (const key of Object.keys(sectionOf(settings, section))) {
      const place = CLUSTER_WIDE.test(key) ? `${PARAMETERS}.${key}` : placeOf(key);
      if (place !== undefined) yield [`${section}.${key}`, place];
    }
  }
  yield ['postgresql.use_slots', `${DCS}.postgresql.use_slots`];
}

/** `unread` are the keys that Patroni reads nowhere, such as labels and misspelt settings. */
export function misplacedIn({ nodes }: ClusterFiles): { warnings: Warning[]; unread: string[] } {
  const [warnings, unread] = [new Map<string, Warning>(), new Set<string>()];
  for (const { settings } of nodes) {
    for (const [path, place] of placesIn(settings)) {
      const [given, used] = [path, place ?? ''].map((one) =>
        JSON.stringify(valueAt(settings, one)),
      );
      if (place === undefined) unread.add(shownKey(path));
      else if (given !== undefined && given !== used) {
        warnings.set(path, {
          id: path,
          text: `Patroni ignores ${path}. The right place is ${place}.`,
        });
      }
    }
  }
  return { warnings: [...warnings.values()], unread: [...unread] };
}
