/** Warns about options that are accepted and have no effect. */

import { inertFlags, settingName, specOf } from '../../config/flags.ts';
import { LOG_SETTINGS, type Plan } from './options.ts';
import { warn } from './warnings.ts';

/** Flags that select between behaviours of which only one is left. */
const OBSOLETE = ['discovery-fallback', 'v2-deprecation', 'logger'] as const;

/** Each text appears once in a process, however many stores its tests start. */
const warned = new Set<string>();

export function warnOfIgnoredOptions(plan: Plan): void {
  for (const [name, reason] of ignoredOptions(plan)) {
    const text = `option ${name} has no effect ${reason}`;
    if (!warned.has(text)) warn('ETCD_NODE_IGNORED_OPTION', text);
    warned.add(text);
  }
}

function* ignoredOptions({ kit, settings }: Plan): Iterable<readonly [string, string]> {
  for (const flag of [...inertFlags, ...OBSOLETE]) {
    const value: unknown = Reflect.get(settings, settingName(flag));
    if (value === undefined || value === specOf(flag).default) continue;
    yield [settingName(flag), 'in etcd-node'];
  }
  for (const name of kit.logger === undefined ? [] : LOG_SETTINGS) {
    if (settings[name] !== undefined) yield [name, 'together with logger'];
  }
  if (kit.log !== undefined && kit.log !== (settings.logLevel ?? kit.log)) {
    yield ['logLevel', 'together with log'];
  }
  if (settings.logRotationConfigJson !== undefined && settings.enableLogRotation !== true) {
    yield ['logRotationConfigJson', 'without enableLogRotation'];
  }
}
