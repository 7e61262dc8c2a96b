/**
 * Finds the failures in which an election in etcd can demote the primary. One run rarely shows
 * that, because it depends on which member leads etcd and on the moment in Patroni's cycle.
 */

import { isQuorum, type Names } from '../../config/sites.ts';
import type { Effective } from '../../observe/settings.ts';
import { fails, type Reading } from '../classes.ts';
import type { Failure } from './failures.ts';

/** With etcd's defaults, an election takes up to 2 s, and a lease renewal can take 1 s more. */
const RENEWAL_SECONDS = 3;
/** Patroni divides `retry_timeout` among etcd's members, but gives each at least this long. */
const MEMBER_SECONDS_MIN = 1;

/**
 * Returns a fault if the primary must outlast `failure`, and Patroni may give up before etcd
 * has a new leader. `gone` names the nodes and members that the failure has killed or cut off.
 */
export function electionFaults(
  failure: Pick<Failure, 'course' | 'mayStop'>,
  gone: readonly string[],
  { nodes, members }: Names,
  settings: Pick<Effective, 'retry_timeout' | 'failsafe_mode'>,
): Reading[] {
  const isGone = (name: string): boolean => gone.includes(name);
  const isSplit = (names: readonly string[]): boolean => names.some(isGone) && !names.every(isGone);
  if (failure.course !== 'lasting' || failure.mayStop || !isSplit(members)) return [];
  // In failsafe mode, a primary that reaches all other nodes does not need etcd.
  if (settings.failsafe_mode && !isSplit(nodes)) return [];
  // The side that is cut off can be the one with the quorum.
  const sides = [members.filter(isGone), members.filter((name) => !isGone(name))];
  const quorum = sides.find((side) => isQuorum(side, members));
  const memberSeconds = Math.max(settings.retry_timeout / members.length, MEMBER_SECONDS_MIN);
  if (quorum === undefined || quorum.length * memberSeconds >= RENEWAL_SECONDS) return [];
  const needed = Math.ceil((RENEWAL_SECONDS * members.length) / quorum.length);
  const text =
    `With retry_timeout ${settings.retry_timeout}, the primary can step down while etcd elects ` +
    `a new leader. Set at least ${needed}.`;
  return [fails('etcd-election', { any: ['writes-resume', 'max-downtime'] }, text)];
}
