/** Lists what a check does not test. */

import { namesOf } from '../../config/options.ts';
import { hbaOf } from '../files/cluster-files.ts';
import { planned, type Subject } from '../plan.ts';
import { MB } from '../trials/wal.ts';
import type { Advice } from './advice.ts';

/** Yields the scenarios that `--only` left out. Some may have run to show the price of a change. */
export function* leftOutOf(
  skipped: readonly string[],
  advice: readonly Advice[],
): Generator<string> {
  const priced = advice.flatMap(({ priceRuns }) => priceRuns.map(({ name }) => name));
  const others = skipped.filter((name) => !priced.includes(name));
  if (others.length > 0) yield `What --only left out: ${others.join(', ')}.`;
  for (const name of skipped.filter((one) => priced.includes(one))) {
    yield `${name} with your unchanged files: the check adds it only to show the price of the change.`;
  }
}

/** Yields the gaps that follow from the user's files and flags. */
export function* gapsOf(subject: Subject): Generator<string> {
  const { cluster, walBytes } = subject;
  const { nodes, members } = namesOf(planned(subject).options);
  yield `A cluster of another size: the lab had ${nodes.length} nodes and ${members.length === 1 ? 'one etcd member' : `${members.length} etcd members`}.`;
  if (!cluster.isPerNode) yield 'Differences between your nodes. Give the file of each node.';
  if (!cluster.sources.some(({ isDynamic }) => isDynamic)) {
    yield 'The live settings of your cluster. Add the output of "patronictl show-config" as a file.';
  }
  if (cluster.nodes.some((file) => file.hba && hbaOf(file) !== file.hba)) {
    yield 'The file of --pg-hba, since Patroni overwrites it with postgresql.pg_hba.';
  }
  if (subject.host === undefined && cluster.adaptedPaths.length > 0) {
    yield `Your values of ${cluster.adaptedPaths.join(', ')}.`;
  }
  if (walBytes === 0) yield 'A rejoin after much WAL (--wal).';
}

/** Yields the limits that the check has with any file. */
export function* limitsOf({ options, walBytes }: Subject): Generator<string> {
  yield 'What is not in the files: further variables (--env), ALTER SYSTEM, firewalls, DNS and the logins of applications.';
  yield 'The loss of unsynced pages in a power cut, and disks that are lost, full or slow.';
  yield 'A large database, whose recovery takes longer, and lag beyond maximum_lag_on_failover.';
  if (walBytes > 0) {
    yield `A rejoin after more than ${walBytes / MB} MB of WAL (--wal), or after much WAL in scenarios other than partition and standby-loss.`;
  }
  yield 'Other pairs of faults, and other timings of a fault: each scenario ran once.';
  if (!options.sites) yield 'The loss of a site or of one etcd member among several (--sites).';
  if (!options.haproxy) yield 'Clients behind a load balancer (--haproxy).';
  yield options.allowCommands
    ? 'What a callback does once it has started: Patroni ignores its exit code.'
    : 'Callbacks, fencing scripts and archives (--allow-commands).';
}
