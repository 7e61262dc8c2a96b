/** Finds settings that Patroni ignores because they are misplaced or misspelt. */

import { isDeepStrictEqual } from 'node:util';
import { DISTANCE_MAX, distance } from '../../../base/spelling.ts';
import { shownKey } from '../../config/differences.ts';
import { mappingAt, valueAt } from '../../config/directory.ts';
import { watchdogModeOf } from '../../config/features.ts';
import type { Settings } from '../../config/options.ts';
import { canonical, isBadSwitch, KNOWN_PATHS } from '../../config/settings-table.ts';
import { isMapping } from '../../config/user-config.ts';
import type { Caveat } from '../../scenario/result.ts';
import { warning } from '../classes.ts';
import { type ClusterFiles, DCS } from './cluster-files.ts';
import { isPlaceholder } from './supplements.ts';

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

/**
 * The settings of replication, failsafe mode and the watchdog, with the values that apply without
 * them. It is a fault if Patroni ignores another value.
 */
const VITAL: Settings = {
  ttl: 30,
  loop_wait: 10,
  retry_timeout: 10,
  failsafe_mode: false,
  check_timeline: false,
  synchronous_mode: false,
  synchronous_mode_strict: false,
  synchronous_node_count: 1,
  maximum_lag_on_failover: 1_048_576,
  maximum_lag_on_syncnode: -1,
  member_slots_ttl: '30min',
  use_pg_rewind: false,
  use_slots: true,
  watchdog: null,
  safety_margin: 5,
  nofailover: false,
  nosync: false,
  nostream: false,
  replicatefrom: null,
  failover_priority: 1,
  sync_priority: 1,
  synchronous_commit: true,
  synchronous_standby_names: '',
  hot_standby: true,
  wal_level: 'replica',
  wal_log_hints: true,
  wal_keep_size: '128MB',
  wal_keep_segments: 8,
  max_wal_senders: 10,
  max_replication_slots: 10,
  hot_standby_feedback: false,
  archive_mode: false,
  archive_command: '',
  restore_command: '',
};
/** A shorter name differs from other words by two letters, as `nosync` does from `sync`. */
const LONG_NAME = 8;

/** Returns the vital setting of which `key` is a misspelling, if there is one. */
function meantBy(key: string): string | undefined {
  const typed = key.toLowerCase().replaceAll('-', '_');
  if (Object.hasOwn(VITAL, key)) return undefined;
  return Object.keys(VITAL).find(
    (name) => distance(typed, name) <= (name.length < LONG_NAME ? 1 : DISTANCE_MAX),
  );
}

const hasVitalTag = (place: string, tags: unknown): boolean =>
  place === 'tags' &&
  Object.entries(Object(tags)).some(
    ([key, value]) => Object.hasOwn(VITAL, key) && !isSame(value, VITAL[key]),
  );

function isSame(given: unknown, used: unknown): boolean {
  if (typeof given === 'object') return isDeepStrictEqual(given, used);
  const plain = (value: unknown): string =>
    String(value)
      .toLowerCase()
      .replace(/^(on|yes)$/, 'true')
      .replace(/^(off|no)$/, 'false')
      .replace(/^hot_standby$/, 'replica');
  return plain(given) === plain(used);
}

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

function rightPlaceOf(path: string): string | undefined {
  const key = path.replace(/.*\./, '');
  return CLUSTER_WIDE.test(key) || OF_POSTGRES.test(key) ? `${PARAMETERS}.${key}` : placeOf(key);
}

function* placesIn(settings: Settings): Generator<[path: string, place: string | undefined]> {
  for (const path of unknownIn(settings)) yield [path, rightPlaceOf(path)];
  for (const section of ['postgresql.parameters', PARAMETERS]) {
    for (const key of Object.keys(mappingAt(settings, section))) {
      const place = CLUSTER_WIDE.test(key) ? `${PARAMETERS}.${key}` : placeOf(key);
      if (place !== undefined) yield [`${section}.${key}`, place];
    }
  }
  yield ['postgresql.use_slots', `${DCS}.postgresql.use_slots`];
}

function* misspeltNamesIn(settings: Settings): Generator<Caveat> {
  // These sections take any key, so `unknownIn` passes over them. PostgreSQL's names ignore case.
  const open = ['tags', 'postgresql.parameters', PARAMETERS].flatMap((section) =>
    Object.keys(mappingAt(settings, section))
      .filter((key) => section === 'tags' || !Object.hasOwn(VITAL, key.toLowerCase()))
      .map((key) => `${section}.${key}`),
  );
  const unknown = [...unknownIn(settings)].filter((path) => rightPlaceOf(path) === undefined);
  for (const path of [...unknown, ...open]) {
    const meant = meantBy(path.replace(/.*\./, ''));
    const isVital = unknown.includes(path) && /(^|\.)(sync|failsafe|watchdog)/i.test(path);
    if (meant === undefined && !isVital) continue;
    const hint = meant === undefined ? '' : ` Did you mean ${meant}?`;
    yield warning('ignored-setting', `Patroni ignores ${shownKey(path)}.${hint}`, shownKey(path));
  }
}

function* misspeltValuesIn(settings: Settings): Generator<Caveat> {
  const paths = Object.entries(mappingAt(settings, DCS))
    .filter(([key, value]) => isBadSwitch(key, value))
    .map(([key]) => `${DCS}.${key}`);
  const mode = valueAt(settings, 'watchdog.mode');
  const isMeantOff = /^(off|false|no|0|disabled?)$/i.test(String(mode));
  if (watchdogModeOf(mode) === 'off' && !isMeantOff) paths.push('watchdog.mode');
  for (const path of paths.filter((one) => !isPlaceholder(valueAt(settings, one)))) {
    yield warning(
      'ignored-setting',
      `Patroni does not know the value of ${path}, and takes it for off.`,
      path,
    );
  }
}

/** Finds misplaced and misspelt settings. `unread` lists the keys with no known place. */
export function misplacedIn({ nodes }: ClusterFiles): { warnings: Caveat[]; unread: string[] } {
  const warnings: Caveat[] = [];
  const unread = new Set<string>();
  for (const { settings } of nodes) {
    for (const [path, place] of placesIn(settings)) {
      if (place === undefined) {
        unread.add(shownKey(path));
        continue;
      }
      const key = place.replace(/.*\./, '');
      const given = valueAt(settings, path);
      const isVital =
        Object.hasOwn(VITAL, key) || place.startsWith('watchdog.') || hasVitalTag(place, given);
      const dynamic = place.startsWith('postgresql.')
        ? valueAt(settings, `${DCS}.${place}`)
        : undefined;
      const used = valueAt(settings, place) ?? dynamic ?? VITAL[key];
      if (given === undefined || given === null || isSame(given, used)) continue;
      const text = `Patroni ignores ${path}. The right place is ${place}.`;
      warnings.push(warning(isVital ? 'ignored-setting' : 'ignored-harmless', text, path));
    }
    warnings.push(...misspeltNamesIn(settings), ...misspeltValuesIn(settings));
  }
  const distinct = new Map(warnings.map((one) => [one.id, one]));
  return {
    warnings: [...distinct.values()],
    unread: [...unread].filter((path) => !distinct.has(path)),
  };
}
