/** Turns a user's cluster and the flags of `check` into jobs for the labs. */

import { isOn } from '../config/features.ts';
import { namesOf } from '../config/options.ts';
import type { Options } from '../scenario/scenario.ts';
import { type ClusterFiles, parameterOf } from './cluster-files.ts';
import { type Failure, failuresOf } from './failures.ts';
import type { Demands } from './findings.ts';
import { readingsOf } from './reading.ts';
import type { Job } from './runner.ts';
import { type Trial, unfinished } from './trial.ts';

/** What is checked, and how strictly. */
export interface Subject extends Pick<Demands, 'walBytes' | 'maxDowntimeMs' | 'failsConditional'> {
  readonly cluster: ClusterFiles;
  /** Those of the lab, without the cluster's settings. */
  readonly options: Options;
}

export function failuresFor({ cluster: { dynamic }, options }: Subject): Failure[] {
  const isStrict = isOn(dynamic['synchronous_mode']) && isOn(dynamic['synchronous_mode_strict']);
  return failuresOf(namesOf(options), isStrict);
}

/** Appends an error for each failure to the list `into` gives, which its job then replaces. */
export function jobsFor(
  { cluster, options: given, ...limits }: Subject,
  failures: readonly Failure[],
  into: (name: string) => Trial[],
  suffix = '',
): Job[] {
  const options = { ...given, ...cluster.optionsFor(given.nodes ?? 3) };
  // An archive would supply the WAL. The lab has none, so that is a condition and not a failure.
  const lacksArchive =
    !given.allowCommands && cluster.nodes.every((file) => parameterOf(file, 'restore_command'));
  const demands: Demands = {
    ...limits,
    ...(lacksArchive && { walBytes: 0 }),
    readings: readingsOf(cluster, given.allowCommands),
    slots: [...cluster.logicalSlots.keys()],
  };
  return failures.map((failure) => {
    const results = into(failure.name);
    const index = results.push(unfinished(failure, 'it has not run', '')) - 1;
    const onResult = (trial: Trial): void => void results.splice(index, 1, trial);
    return { options, demands, failure, label: failure.name + suffix, onResult };
  });
}
