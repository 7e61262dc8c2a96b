/**
 * Compares a watchdog's timeout with the time for which a silent etcd can block Patroni. In failsafe
 * mode the primary should outlast that silence, but Patroni sends no keepalive while it waits.
 */

import { mappingAt, valueAt } from '../../config/directory.ts';
import { isOn, watchdogModeOf } from '../../config/features.ts';
import { fails, type Reading } from '../classes.ts';
import { etcdHostsOf, etcdOf } from './access.ts';
import { type ClusterFiles, DCS, type NodeFile } from './cluster-files.ts';
import { FAILSAFE } from './reading.ts';

/**
 * How often one cycle can wait for all members: for its request, and then for the member list. Once
 * in ten times ttl it also reads the list first, which a run of the check is too short to show. With
 * `use_proxies`, Patroni never reads the list.
 */
const ROUNDS = 3;
/** The time allowed for the rest of the cycle, which calls the other nodes. */
const SLACK_SECONDS = 2;

/** Returns the lowest ttl with which the node's watchdog outlasts a silent etcd, if it has less. */
function neededTtlOf({ settings }: NodeFile): number | undefined {
  const { mode, safety_margin: margin = 5 } = mappingAt(settings, 'watchdog');
  const hasWatchdog = 'watchdog' in settings && watchdogModeOf(mode) !== 'off';
  if (!hasWatchdog || !isOn(valueAt(settings, `${DCS}.failsafe_mode`))) return undefined;
  const seconds = (key: string, byDefault: number): number =>
    Number(valueAt(settings, `${DCS}.${key}`)) || byDefault;
  const etcd = etcdOf(settings);
  const rounds = isOn(etcd['use_proxies']) || 'proxy' in etcd ? 1 : ROUNDS;
  // Patroni divides retry_timeout among the members, but gives each at least a second.
  const round = Math.max(seconds('retry_timeout', 10), etcdHostsOf(settings).length);
  const timeout = seconds('loop_wait', 10) + rounds * round + SLACK_SECONDS;
  // The watchdog's timeout is ttl minus the margin, or half of ttl for a margin of -1.
  const ttl = Number(margin) === -1 ? 2 * timeout : timeout + Number(margin);
  return seconds('ttl', 30) < ttl ? ttl : undefined;
}

/** Returns the lowest ttl that suits the watchdogs of all nodes, if the files have less. */
export function ttlForWatchdogs({ nodes }: ClusterFiles): number | undefined {
  const all = nodes.flatMap((file) => neededTtlOf(file) ?? []);
  return all.length === 0 ? undefined : Math.max(...all);
}

/**
 * Returns a fault if a watchdog can reset the primary during an outage of etcd. `waitsInFull`
 * says whether Patroni waits as long in the lab as on real machines. It does not outside a sandbox,
 * where the lab sets `use_proxies`, or if one member takes the place of several.
 */
export function watchdogFaults(cluster: ClusterFiles, waitsInFull: boolean): Reading[] {
  const ttl = ttlForWatchdogs(cluster);
  if (ttl === undefined) return [];
  const text =
    'Patroni can wait for a silent etcd until the watchdog resets a healthy primary. ' +
    `Set ttl to at least ${ttl}, or lower retry_timeout.`;
  const checks = FAILSAFE['dcs-outage'];
  const affects = { 'dcs-hang': checks, ...(!waitsInFull && { 'dcs-cut': checks }) };
  return [fails('watchdog-timeout', affects, text)];
}
