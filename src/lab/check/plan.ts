/** Turns a user's cluster and the flags of `check` into jobs for the labs. */

import { valueAt } from '../config/directory.ts';
import { isNewerThanKnown, isOn, tooNewIn } from '../config/features.ts';
import { namesOf } from '../config/options.ts';
import type { Host } from '../sandbox/host.ts';
import type { Options } from '../scenario/scenario.ts';
import { onlyIf, type Reading } from './classes.ts';
import { etcdHostsOf } from './files/access.ts';
import { ownHostsOf } from './files/addresses.ts';
import { type ClusterFiles, hbaOf, type NodeFile, parameterOf } from './files/cluster-files.ts';
import { EVERYTHING, readingsOf } from './files/reading.ts';
import { siteReadings, takesSites } from './files/site-rules.ts';
import { watchdogFaults } from './files/watchdog.ts';
import { listsAllMembers } from './sandboxed/etcd-layout.ts';
import { layoutOf } from './sandboxed/machines.ts';
import { type Failure, failuresOf } from './trials/failures.ts';
import type { Demands } from './trials/findings.ts';
import type { Job } from './trials/runner.ts';
import { type Trial, unfinished } from './trials/trial.ts';
import { MB } from './trials/wal.ts';

/** The cluster that `check` tests, and the requirements that it must meet. */
export interface Subject
  extends Pick<Demands, 'walBytes' | 'maxDowntimeMs' | 'failsConditional' | 'accepted'> {
  readonly cluster: ClusterFiles;
  /**
   * The lab options from the command line. `members` is unset unless the user chose a number.
   * Patroni's settings are in `cluster`.
   */
  readonly options: Options;
  /** The machine that hosts the sandbox. Absent if no sandbox is used. */
  readonly host?: Host;
  /** Whether the files are read as for a sandbox, although it has no host. */
  readonly assumesSandbox?: boolean;
  /** The version of Patroni. It can be unknown if the files are only read. */
  readonly patroni?: string | undefined;
  /** Whether there is no sandbox, although the user has not turned it off. */
  readonly lacksSandbox?: boolean;
  /** Whether the last node is added by the recommended change. */
  readonly addsNode?: boolean;
}

/**
 * Returns the options and the sandbox plan, if any, of the lab that tests the user's cluster. Also
 * returns `readings`, the static findings on the settings that this lab cannot run, and the
 * `suspected` faults in those that it does run.
 */
export function planned(subject: Subject) {
  const { cluster, host, addsNode, lacksSandbox, patroni } = subject;
  const { setsSite: isAdvised = false, sites } = subject.options;
  const setsSite = isAdvised || (sites !== undefined && takesSites(cluster));
  const given = { ...subject.options, setsSite };
  const layout = host || subject.assumesSandbox ? layoutOf(cluster, given, addsNode, host) : null;
  const blueprint = host && layout ? { host, layout } : undefined;
  const options: Options = layout
    ? { ...given, members: layout.etcd.members.length }
    : { members: given.sites ? 3 : 1, ...given, ...cluster.optionsFor(given.nodes ?? 3) };
  const readings = [
    ...(layout?.readings ?? readingsOnLoopback(subject)),
    ...(lacksSandbox ? withoutSandbox(cluster) : []),
    ...watchdogFaults(cluster, layout !== null && Number(options.members) >= 3),
    ...siteReadings(cluster, given, isAdvised),
    ...(patroni === undefined ? [] : tooNewFor(patroni, cluster)),
    // A later Patroni may look for slots in other places.
  ].filter(({ rule }) => rule !== 'slot-place' || !isNewerThanKnown(patroni));
  return { options, blueprint, readings, suspected: layout?.suspected ?? [] };
}

function readingsOnLoopback({ cluster, options }: Subject): Reading[] {
  const own = cluster.nodes.flatMap(ownHostsOf);
  const isApart = etcdHostsOf(cluster.merged).every(({ name }) => !own.includes(name));
  const outlivesNodes = isApart && listsAllMembers(cluster, options);
  return readingsOf(cluster, options.allowCommands).filter(
    ({ rule }) => rule !== 'etcd-hosts' || !outlivesNodes,
  );
}

function tooNewFor(version: string, { nodes }: ClusterFiles): Reading[] {
  const ignored = new Map(nodes.flatMap(({ settings }) => [...tooNewIn(settings, version)]));
  return [...ignored].map(([path, why]) =>
    onlyIf('patroni-version', EVERYTHING, `your Patroni also ignores ${path}: ${why}`),
  );
}

/** The addresses, logins and DCS, which only the sandbox runs. */
const CONNECTIONS = [
  ...['listen', 'connect_address', 'authentication'].map((key) => `postgresql.${key}`),
  ...'restapi ctl etcd etcd3 consul exhibitor kubernetes raft zookeeper'.split(' '),
];

function withoutSandbox({ nodes }: ClusterFiles): Reading[] {
  const isReplaced = (file: NodeFile): boolean =>
    hbaOf(file) !== undefined || CONNECTIONS.some((path) => valueAt(file.settings, path));
  const text = 'your addresses, logins and DCS work: without a sandbox, the lab replaced them';
  return nodes.some(isReplaced) ? [onlyIf('no-sandbox', EVERYTHING, text)] : [];
}

/** PostgreSQL's default for shared_buffers, and the most that a node of a check gets. */
export const BUFFERS_BYTES = 128 * MB;

/** Limit: returns how many labs' shared memory fits in a quarter of `memoryBytes`, at least 1. */
export function labsThatFit({ cluster: { nodes }, options }: Subject, memoryBytes: number): number {
  const count = (name: string, min: number) =>
    Math.max(Number(parameterOf(nodes[0], name)) || 0, min);
  const backends = count('max_connections', 100) + count('max_prepared_transactions', 0);
  // Rounded up from the shared_memory_size that PostgreSQL 15 computes.
  const backendBytes = 40_000 + 500 * count('max_locks_per_transaction', 64);
  const nodeBytes = BUFFERS_BYTES + 32 * MB + backends * backendBytes;
  return Math.max(Math.floor(memoryBytes / 4 / (nodeBytes * Math.max(options.nodes ?? 3, 3))), 1);
}

export function failuresFor(subject: Subject): Failure[] {
  const { dynamic } = subject.cluster;
  const isStrict = isOn(dynamic['synchronous_mode']) && isOn(dynamic['synchronous_mode_strict']);
  return failuresOf(namesOf(planned(subject).options), isStrict);
}

/**
 * Returns a job for each failure. Also appends a placeholder result to `into(name)`, which the job
 * replaces with its real result.
 */
export function jobsFor(
  subject: Subject,
  failures: readonly Failure[],
  into: (name: string) => Trial[],
  suffix = '',
): Job[] {
  const { cluster, options: given, host: _host, ...limits } = subject;
  const { options, blueprint, readings } = planned(subject);
  // With restore_command, an archive would supply missing WAL. The lab has no archive, so it writes
  // no extra WAL, and the result is unknown instead of failed.
  const lacksArchive =
    !given.allowCommands &&
    cluster.nodes.every((file) => parameterOf(file, 'restore_command', 'replica'));
  const common: Demands = {
    ...limits,
    ...(lacksArchive && { walBytes: 0 }),
    readings,
    slots: [...cluster.logicalSlots.keys()],
  };
  return failures.map((failure, i) => {
    const results = into(failure.name);
    const index = results.push(unfinished(failure, 'it has not run', '')) - 1;
    const onResult = (trial: Trial): void => void results.splice(index, 1, trial);
    const demands = { ...common, watchesHealthy: i === 0 && suffix === '' };
    return { options, blueprint, demands, failure, label: failure.name + suffix, onResult };
  });
}
