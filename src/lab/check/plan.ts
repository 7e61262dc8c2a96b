/** Turns a user's cluster and the flags of `check` into jobs for the labs. */

import { isOn } from '../config/features.ts';
import { namesOf } from '../config/options.ts';
import { isQuorum } from '../config/sites.ts';
import { skipsLogin } from '../sandbox/build.ts';
import type { Host } from '../sandbox/host.ts';
import type { Options } from '../scenario/scenario.ts';
import { type ClusterFiles, parameterOf } from './files/cluster-files.ts';
import { FOLLOWING, onlyIf, readingsOf } from './files/reading.ts';
import { readingsInSandbox } from './files/sandbox-reading.ts';
import { layoutOf } from './sandboxed/machines.ts';
import type { Warning } from './trials/evidence.ts';
import { type Failure, failuresOf } from './trials/failures.ts';
import type { Demands } from './trials/findings.ts';
import type { Job } from './trials/runner.ts';
import { type Trial, unfinished } from './trials/trial.ts';

/** What is checked, and how strictly. */
export interface Subject
  extends Pick<Demands, 'walBytes' | 'maxDowntimeMs' | 'failsConditional' | 'accepted'> {
  readonly cluster: ClusterFiles;
  /** Those of the lab, without the cluster's settings. `members` is absent unless it was chosen. */
  readonly options: Options;
  /** Absent without the sandbox. */
  readonly host?: Host;
  /** The last node is one that the advice adds. */
  readonly addsNode?: boolean;
}

/** The lab for a subject, and the findings by reading on what that lab does not run. */
export function planned({ cluster, options: given, host, addsNode }: Subject) {
  const blueprint = host && { host, layout: layoutOf(cluster, given, addsNode) };
  const options: Options = blueprint
    ? { ...given, members: blueprint.layout.etcd.members.length }
    : { members: given.sites ? 3 : 1, ...given, ...cluster.optionsFor(given.nodes ?? 3) };
  const readings = blueprint
    ? readingsInSandbox(cluster, blueprint.layout, given.allowCommands)
    : readingsOf(cluster, given.allowCommands);
  if (blueprint && skipsLogin(given, blueprint)) {
    const text =
      'this Patroni can log in at your etcd, as it cannot at etcd 3.7 (use --etcd or --patroni)';
    readings.push(onlyIf('etcd-version', FOLLOWING, text));
  }
  return { options, blueprint, readings };
}

export function failuresFor(subject: Subject): Failure[] {
  const { dynamic } = subject.cluster;
  const isStrict = isOn(dynamic['synchronous_mode']) && isOn(dynamic['synchronous_mode_strict']);
  return failuresOf(namesOf(planned(subject).options), isStrict);
}

/** The double failures test Patroni's settings, so they spare the member that etcd's quorum needs. */
export function warningsOnEtcd(subject: Subject, chosen: readonly Failure[]): Warning[] {
  const { options, blueprint } = planned(subject);
  const [{ members }, machines] = [namesOf(options), blueprint?.layout.machines ?? []];
  const hosted = machines.map((one) => one.members).sort((a, b) => b.length - a.length);
  const counts: Readonly<Record<string, number>> = {
    ...{ 'node-crash': 1, partition: 1, 'standby-then-primary': 2 },
    'standby-loss': machines.length - 1,
  };
  const names = chosen
    .map(({ name }) => name)
    .filter((name) => {
      const gone = hosted.slice(0, counts[name] ?? 0).flat();
      return !isQuorum(
        members.filter((member) => !gone.includes(member)),
        members,
      );
    });
  const text = `etcd runs on the machines of the nodes, so ${names.join(' and ')} can also take its quorum. Writes then stop until the repair, whatever the table says: the lab kept the quorum.`;
  return names.length === 0 ? [] : [{ id: 'etcd-on-nodes', text }];
}

/** Appends an error for each failure to the list `into` gives, which its job then replaces. */
export function jobsFor(
  subject: Subject,
  failures: readonly Failure[],
  into: (name: string) => Trial[],
  suffix = '',
): Job[] {
  const { cluster, options: given, host: _host, ...limits } = subject;
  const { options, blueprint, readings } = planned(subject);
  // An archive would supply the WAL. The lab has none, so that is a condition and not a failure.
  const lacksArchive =
    !given.allowCommands && cluster.nodes.every((file) => parameterOf(file, 'restore_command'));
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
