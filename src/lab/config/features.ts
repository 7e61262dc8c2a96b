/**
 * Parses on/off settings as Patroni does, and lists the versions that introduced newer settings.
 */

import { isOlder } from '../../base/patroni-version.ts';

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
};
export const QUORUM_INTRODUCED = '4.0.0';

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
