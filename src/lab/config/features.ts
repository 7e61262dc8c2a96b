/** Parses on/off settings as Patroni does, and knows which versions read which settings. */

import { isOlder } from '../../base/patroni-version.ts';
import { valueAt } from './directory.ts';

/** The newest Patroni whose settings are all in settings-table.ts. */
export const NEWEST_KNOWN = '5.0.0';

/** Whether this Patroni may read settings that the lab does not know. */
export const isNewerThanKnown = (version: string | undefined): boolean =>
  version !== undefined && isOlder(NEWEST_KNOWN, version);

const OF_ROLES = ['parameters', 'pg_hba', 'pg_ident', 'pg_hosts'].flatMap((name) =>
  ['primary', 'replica', 'standby_leader'].map((role) => `${name}_${role}`),
);
const NEW_IN_5 = [
  'site',
  'citus.databases',
  ...['synchronous_cross_site', 'primary_race_backoff', 'manage_synchronized_standby_slots'].map(
    (key) => `bootstrap.dcs.${key}`,
  ),
  ...['verify', 'verify_hostname', 'hostname_checks_common_name'].flatMap((key) => [
    `etcd.${key}`,
    `etcd3.${key}`,
  ]),
  ...['rewind', ...OF_ROLES].flatMap((key) => [
    `postgresql.${key}`,
    `bootstrap.dcs.postgresql.${key}`,
  ]),
];

/**
 * The Patroni version that introduced each setting, from the release notes. An older version
 * ignores the setting but still reports it through its REST API, so only the version can tell.
 */
export const INTRODUCED = {
  'bootstrap.dcs.failsafe_mode': '3.0.0',
  'restapi.request_queue_size': '3.0.3',
  'tags.failover_priority': '3.2.0',
  'tags.nostream': '3.3.0',
  'bootstrap.dcs.member_slots_ttl': '4.0.0',
  'tags.sync_priority': '4.1.0',
  'restapi.server_tokens': '4.1.0',
  'restapi.thread_pool_size': '4.1.1',
  thread_pool_size: '4.1.1',
  thread_stack_size: '4.1.1',
  ...Object.fromEntries(NEW_IN_5.map((path) => [path, '5.0.0'])),
};
const QUORUM_INTRODUCED = '4.0.0';

/** Yields the settings of a file that this Patroni is too old to read. */
export function* tooNewIn(file: unknown, version: string): Generator<[path: string, why: string]> {
  const needs = (since: string): string => `needs Patroni ${since}, and this is ${version}`;
  for (const [path, since] of Object.entries(INTRODUCED)) {
    const isSet = (valueAt(file, path) ?? false) !== false;
    if (isSet && isOlder(version, since)) yield [path, `it ${needs(since)}`];
  }
  const mode = valueAt(file, 'bootstrap.dcs.synchronous_mode');
  if (isOn(mode) && synchronousModeOf(mode, version) === false) {
    yield ['bootstrap.dcs.synchronous_mode', `quorum ${needs(QUORUM_INTRODUCED)}`];
  }
}

/** Whether a setting is enabled. `quorum`, a value of synchronous_mode, counts as enabled. */
export const isOn = (value: unknown): boolean => /^(true|on|yes|1|quorum)$/i.test(String(value));

/** Parses synchronous_mode. Patroni versions without quorum mode treat `quorum` as off. */
export function synchronousModeOf(value: unknown, version: string): boolean | 'quorum' {
  if (!/^quorum$/i.test(String(value))) return isOn(value);
  return isOlder(version, QUORUM_INTRODUCED) ? false : 'quorum';
}

/**
 * Parses watchdog.mode as Patroni does: the default is `automatic`, and unknown values mean `off`.
 */
export function watchdogModeOf(mode: unknown = 'automatic'): 'required' | 'automatic' | 'off' {
  if (/^required?$/i.test(String(mode))) return 'required';
  return /^auto(matic)?$/i.test(String(mode)) ? 'automatic' : 'off';
}
