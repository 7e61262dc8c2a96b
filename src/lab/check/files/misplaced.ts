/** Finds settings that Patroni ignores because they are misplaced, and names the right section. */

import { isDeepStrictEqual } from 'node:util';
import { shownKey } from '../../config/differences.ts';
import { mappingAt, valueAt } from '../../config/directory.ts';
import type { Settings } from '../../config/options.ts';
import { canonical, KNOWN_PATHS } from '../../config/settings-table.ts';
import { isMapping } from '../../config/user-config.ts';
import type { Warning } from '../trials/evidence.ts';
import { type ClusterFiles, DCS } from './cluster-files.ts';

const PARAMETERS = `${DCS}.postgresql.parameters`;
/** Patroni takes these parameters only from the dynamic configuration. */
const CLUSTER_WIDE =
  /^(wal_(level|keep_(size|segments))|track_commit_timestamp|max_(connections|wal_senders|replication_slots|worker_processes|prepared_transactions|locks_per_transaction))$/;
/** Other PostgreSQL parameters that affect the outcome of a failover. */
const OF_POSTGRES =
  /^(synchronous_(commit|standby_names)|wal_log_hints|hot_standby\w*|archive_\w+|restore_command)$/;
/** Keys too generic to report as misplaced: they also occur as labels or PostgreSQL parameters. */
const AMBIGUOUS =
  /^(name|type|level|format|dir|hosts?|port|url|key|database|method|auth|username|password)$/;

/** Returns the path at which Patroni reads `key`, or undefined unless that path is unambiguous. */
function placeOf(key: string): string | undefined {
  if (key === 'pg_hba') return 'postgresql.pg_hba';
  if (/^(use_slots|parameters)$/.test(key)) return `${DCS}.postgresql.${key}`;
  const places = KNOWN_PATHS.map((path) => path.split('.'))
    .filter((keys) => keys.includes(key) && !keys.includes('ROLE'))
    .map((keys) => keys.slice(0, keys.indexOf(key) + 1).join('.'));
  return new Set(places).size === 1 && !AMBIGUOUS.test(key) ? places[0] : undefined;
}

/** The paths in a file that Patroni is not known to read. */
export function* unknownIn(settings: Settings, prefix = ''): Generator<string> {
  // Skip tags and custom bootstrap or replica methods, because users choose their names.
  const methods = ['method', 'create_replica_methods', 'create_replica_method'];
  const named = methods.flatMap((key) => settings[key] ?? []);
  for (const [key, value] of Object.entries(settings)) {
    const path = prefix + key;
    const isMethod = named.includes(key) || (isMapping(value) && 'command' in value);
    if (value === null || path === 'tags' || isMethod) continue;
    const isSection = KNOWN_PATHS.some((known) => known.startsWith(`${canonical(path)}.`));
    if (isSection && isMapping(value)) yield* unknownIn(value, `${path}.`);
    else if (isSection || !KNOWN_PATHS.includes(canonical(path))) yield path;
  }
}

function* placesIn(settings: Settings): Generator<[path: string, place: string | undefined]> {
  for (const path of unknownIn(settings)) {
    const key = path.replace(/.*\./, '');
    yield [
      path,
      CLUSTER_WIDE.test(key) || OF_POSTGRES.test(key) ? `${PARAMETERS}.${key}` : placeOf(key),
    ];
  }
  for (const section of ['postgresql.parameters', PARAMETERS]) {
    for (const key of Object.keys(mappingAt(settings, section))) {
      const place = CLUSTER_WIDE.test(key) ? `${PARAMETERS}.${key}` : placeOf(key);
      if (place !== undefined) yield [`${section}.${key}`, place];
    }
  }
  yield ['postgresql.use_slots', `${DCS}.postgresql.use_slots`];
}

/** Warns of misplaced settings. `unread` lists keys with no known place, such as misspellings. */
export function misplacedIn({ nodes }: ClusterFiles): { warnings: Warning[]; unread: string[] } {
  const warnings = new Map<string, Warning>();
  const unread = new Set<string>();
  for (const { settings } of nodes) {
    for (const [path, place] of placesIn(settings)) {
      const [given, used] = [path, place ?? ''].map((one) => valueAt(settings, one));
      if (place === undefined) unread.add(shownKey(path));
      else if (given !== undefined && !isDeepStrictEqual(given, used)) {
        warnings.set(path, {
          id: path,
          text: `Patroni ignores ${path}. The right place is ${place}.`,
        });
      }
    }
  }
  return { warnings: [...warnings.values()], unread: [...unread] };
}
