/** Finds settings that Patroni ignores because they are misplaced or misspelt. */

import { isDeepStrictEqual } from 'node:util';
import { DISTANCE_MAX, distance } from '../../../base/spelling.ts';
import { shownKey } from '../../config/differences.ts';
import { mappingAt, valueAt } from '../../config/directory.ts';
import { isNewerThanKnown, NEWEST_KNOWN, watchdogModeOf } from '../../config/features.ts';
import { bytesOf } from '../../config/machine.ts';
import type { Settings } from '../../config/options.ts';
import { PARAMETER_SECTIONS, PROTECTED, ROLES } from '../../config/roles.ts';
import { canonical, isBadSwitch, KNOWN_PATHS } from '../../config/settings-table.ts';
import { isMapping } from '../../config/user-config.ts';
import { KNOWN_TAGS } from '../../observe/settings.ts';
import type { Caveat } from '../../scenario/result.ts';
import { warning } from '../classes.ts';
import { type ClusterFiles, DCS, parameterOf } from './cluster-files.ts';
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
  /^(name|type|level|format|dir|hosts?|port|url|key|database|method|auth|username|password|verify|rewind)$/;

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
  synchronous_cross_site: 'any',
  primary_race_backoff: 0,
  manage_synchronized_standby_slots: false,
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

function isSame(given: unknown, used: unknown): boolean {
  if (typeof given === 'object') return isDeepStrictEqual(given, used);
  if (used === null) return !given;
  const plain = (value: unknown): string =>
    String(value)
      .toLowerCase()
      .replace(/^(on|yes)$/, 'true')
      .replace(/^(off|no)$/, 'false')
      .replace(/^hot_standby$/, 'replica');
  return plain(given) === plain(used);
}

const WAL_LEVELS = ['minimal', 'archive', 'hot_standby', 'replica', 'logical'];
const MB = 2 ** 20;
const SEGMENT_BYTES = 16 * MB;

/** Whether the value of `key` that applies gives the cluster at least as much as `given` would. */
function isCovered(settings: Settings, key: string, given: unknown, used: unknown): boolean {
  if (/^max_(wal_senders|replication_slots)$/.test(key)) return Number(used) >= Number(given);
  if (key === 'wal_level') {
    const [wanted = -1, level = -1] = [given, used].map((one) => WAL_LEVELS.indexOf(String(one)));
    return wanted >= 0 && level >= wanted;
  }
  if (!key.startsWith('wal_keep_')) return false;
  const [size, segments] = ['size', 'segments'].map((one) =>
    parameterOf({ settings }, `wal_keep_${one}`),
  );
  const kept = size === undefined ? bytesOf(segments ?? 8, SEGMENT_BYTES) : bytesOf(size, MB);
  return kept >= bytesOf(given, key === 'wal_keep_size' ? MB : SEGMENT_BYTES);
}

/** Returns the path at which Patroni reads `key`, or undefined unless that path is unambiguous. */
function placeOf(key: string): string | undefined {
  if (key === 'postgresql') return `${DCS}.postgresql`;
  if (/^pg_hba(_primary|_replica)?$/.test(key)) return `postgresql.${key}`;
  if (/^(use_slots|parameters(_primary|_replica)?)$/.test(key)) return `${DCS}.postgresql.${key}`;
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
  for (const section of PARAMETER_SECTIONS) {
    const ignored = section.endsWith('.parameters') ? CLUSTER_WIDE : PROTECTED;
    for (const key of Object.keys(mappingAt(settings, section))) {
      const place = ignored.test(key) ? `${PARAMETERS}.${key}` : placeOf(key);
      if (place !== undefined) yield [`${section}.${key}`, place];
    }
  }
  yield ['postgresql.use_slots', `${DCS}.postgresql.use_slots`];
}

function* misspeltNamesIn(settings: Settings): Generator<Caveat> {
  // These sections take any key, so `unknownIn` passes over them. PostgreSQL's names ignore case.
  const open = ['tags', ...PARAMETER_SECTIONS].flatMap((section) =>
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
      `Patroni does not recognize the value of ${path}, and treats it as off.`,
      path,
    );
  }
}

/** Returns the value that applies at `place`. A parameter has one in each role. */
function usedAt(settings: Settings, place: string): unknown[] {
  const key = place.replace(/.*\./, '');
  const values = place.startsWith(`${PARAMETERS}.`)
    ? ROLES.map((role) => parameterOf({ settings }, key, role))
    : [
        valueAt(settings, place) ??
          (/^postgresql\./.test(place) ? valueAt(settings, `${DCS}.${place}`) : undefined),
      ];
  return values.map((value) => value ?? VITAL[key]);
}

/** Judges a value that Patroni ignores, and that belongs at `place`. */
function harmOf(settings: Settings, place: string, given: unknown): 'none' | 'harmless' | 'vital' {
  const key = place.replace(/.*\./, '');
  const used = usedAt(settings, place);
  if (given === undefined || given === null || used.some((one) => isSame(given, one)))
    return 'none';
  const isVital = Object.hasOwn(VITAL, key) || place.startsWith('watchdog.');
  return isVital && !isCovered(settings, key, given, used[0]) ? 'vital' : 'harmless';
}

/** Yields the vital settings inside an ignored block whose values do not apply. */
function* lostWith(block: unknown, settings: Settings): Generator<string> {
  for (const [key, value] of isMapping(block) ? Object.entries(block) : []) {
    const place = rightPlaceOf(key);
    if (place !== undefined && harmOf(settings, place, value) === 'vital') yield key;
    else yield* lostWith(value, settings);
  }
}

function* misplacedSettingsIn(settings: Settings): Generator<Caveat> {
  for (const [path, place] of placesIn(settings)) {
    const given = valueAt(settings, path);
    const harm = place === undefined ? 'none' : harmOf(settings, place, given);
    const lost = harm === 'vital' ? [] : [...lostWith(given, settings)];
    if (harm === 'none' && lost.length === 0) continue;
    const id = shownKey(path);
    const inside = lost.length === 0 ? '' : `, and with it ${lost.join(', ')}`;
    const hint = place === undefined ? '' : ` The right place is ${place}.`;
    const rule = harm === 'vital' || lost.length > 0 ? 'ignored-setting' : 'ignored-harmless';
    yield warning(rule, `Patroni ignores ${id}${inside}.${hint}`, id);
  }
}

/**
 * Finds misplaced and misspelt settings. `unread` lists the other keys with no known place. Safety:
 * a `patroni` that is newer than the lab's table may read any of them, so none can pass.
 */
export function misplacedIn({ nodes }: ClusterFiles, patroni?: string) {
  const files = nodes.map(({ settings }) => settings);
  const found = files.flatMap((settings) => [
    ...misplacedSettingsIn(settings),
    ...misspeltNamesIn(settings),
    ...misspeltValuesIn(settings),
  ]);
  const warnings = new Map(found.map((one) => [one.id, one]));
  const unknown = [...new Set(files.flatMap((settings) => [...unknownIn(settings)]))];
  if (!isNewerThanKnown(patroni)) {
    const unread = unknown.filter((path) => rightPlaceOf(path) === undefined).map(shownKey);
    return { warnings: [...warnings.values()], unread: unread.filter((id) => !warnings.has(id)) };
  }
  const tags = files
    .flatMap((settings) => Object.keys(mappingAt(settings, 'tags')))
    .flatMap((tag) => (KNOWN_TAGS.test(tag) ? [] : `tags.${tag}`));
  const ids = new Set([...warnings.keys(), ...[...unknown, ...tags].map(shownKey)]);
  const doubtOn = (id: string): Caveat => {
    const text = `The check knows the settings up to Patroni ${NEWEST_KNOWN}, and cannot tell what ${patroni} does with ${id}.`;
    return warning('unknown-setting', text, id);
  };
  return { warnings: [...ids].map(doubtOn), unread: [] };
}
