/** Warns about options that are accepted and have no effect. */

import { flagNames, inertFlags, settingName, specOf } from '../../config/flags.ts';
import { LOG_SETTINGS, type Plan } from './options.ts';
import { warn } from './warnings.ts';

/** Flags that have no effect, because only one of the behaviours that they select still exists. */
const OBSOLETE = ['discovery-fallback', 'v2-deprecation'] as const;

const CHOSEN_BY_CLUSTER = ['name', 'initialCluster', 'initialClusterState'] as const;

/** Each warning appears once in a process, however many stores its tests start. */
const warned = new Set<string>();

type CallerOptions = Pick<Plan, 'kit' | 'settings'> & { readonly isCluster?: boolean };

export function warnOfIgnoredOptions(given: CallerOptions): void {
  warnOnce(given, (name, reason) => `option ${name} has no effect ${reason}`);
}

/**
 * Warns of each setting that has no effect, naming it by its command-line flag. Members that start
 * later do not repeat these warnings.
 */
export function warnOfIgnoredFlags(settings: Plan['settings']): void {
  const asFlag = (word: string): string => {
    const flag = flagNames.find((name) => settingName(name) === word);
    return flag === undefined ? word : `--${flag}`;
  };
  warnOnce({ kit: {}, settings }, (name, reason) =>
    `${name} has no effect ${reason}`.replace(/\w+/g, asFlag),
  );
}

function warnOnce(given: CallerOptions, textOf: (name: string, reason: string) => string): void {
  for (const [name, reason] of ignoredOptions(given)) {
    if (!warned.has(name + reason)) warn('ETCD_NODE_IGNORED_OPTION', textOf(name, reason));
    warned.add(name + reason);
  }
}

function* ignoredOptions({
  kit,
  settings,
  isCluster,
}: CallerOptions): Iterable<readonly [string, string]> {
  for (const flag of [...inertFlags, ...OBSOLETE]) {
    const value: unknown = Reflect.get(settings, settingName(flag));
    if (value === undefined || value === specOf(flag).default) continue;
    yield [settingName(flag), 'in etcd-node'];
  }
  for (const name of isCluster ? CHOSEN_BY_CLUSTER : []) {
    if (settings[name] !== undefined) yield [name, 'in a cluster'];
  }
  for (const name of kit.logger === undefined ? [] : LOG_SETTINGS) {
    if (settings[name] !== undefined) yield [name, 'together with logger'];
  }
  if (settings.logRotationConfigJson !== undefined && settings.enableLogRotation !== true) {
    yield ['logRotationConfigJson', 'without enableLogRotation'];
  }
}
