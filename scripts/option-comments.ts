/** Writes the server's options as an interface, because a mapped type cannot have doc comments. */

import { readDurationOption } from '../src/config/duration-options.ts';
import { type FlagName, flagNames, inertFlags, settingName, specOf } from '../src/config/flags.ts';
import { durationKind, featureGateSpecs } from '../src/config/kinds.ts';

/** The first two are not options. `EtcdOptions` declares the others, with its own meaning or name. */
const OMITTED: readonly FlagName[] = [
  'config-file',
  'version',
  'data-dir',
  'listen-client-urls',
  'listen-peer-urls',
  'logger',
  'log-level',
  'ext-behave-as',
  'ext-order-seed',
];

/** Replaces the help of flags whose syntax does not apply to the option. */
const DESCRIPTIONS: Partial<Record<FlagName, string>> = {
  'feature-gates':
    'Optional features, as in ' +
    "`{ set: new Map([['LeaseCheckpoint', true]]), text: 'LeaseCheckpoint=true' }`. " +
    '`set` takes effect, and `text` appears in the log. ' +
    `The gates are ${Object.keys(featureGateSpecs).join(', ')}.`,
  'log-outputs': 'A list of log targets: default, stderr, stdout or file paths.',
};

const IN_FAST_CLUSTER = 'in a cluster that is in memory and in real time';

/** The defaults that differ from those of the flags. */
const DEFAULTS: Partial<Record<FlagName, string>> = {
  'advertise-client-urls': '`listenClientUrls`, with `advertiseHost` as their host if it is set',
  'bcrypt-cost': '`10`, or `4` with the option `auth`',
  'election-timeout': `\`1000\`, or \`200\` ${IN_FAST_CLUSTER}`,
  'feature-gates': 'the same gates as in etcd are enabled',
  'heartbeat-interval': `\`100\`, or \`20\` ${IN_FAST_CLUSTER}`,
  'initial-advertise-peer-urls': '`listenPeerUrls`',
  'initial-cluster': 'this member alone, unless discovery is used',
  'log-format': '`"json"`, or readable text if the log goes to a terminal',
  'log-outputs': 'stderr if another option turns logging on',
};

export function documentedOptions(): string {
  const options = flagNames
    .filter((name) => !OMITTED.includes(name))
    .map((name) => {
      const setting = settingName(name);
      return `    /** ${optionComment(name)} */
    readonly ${setting}?: Required<Computed>['${setting}'];`;
    });
  return `import type { Options as Computed } from './computed-options.ts';
export * from './computed-options.ts';
/** The server's flags in camelCase. They are part of \`EtcdOptions\`. */
export interface Options extends Computed {
${options.join('\n')}
}
`;
}

export function optionComment(name: FlagName): string {
  const { help, kind, default: value } = specOf(name);
  const text = inertFlags.has(name)
    ? 'Has no effect. It is accepted for compatibility with etcd.'
    : (DESCRIPTIONS[name] ??
      help.replace(/--([a-z]+(?:-[a-z]+)*)/g, (_, flag) => `\`${settingName(flag)}\``));
  const unit = kind === durationKind ? " In milliseconds, or as text such as `'5s'`." : '';
  const shown = String(value) === '' ? 'empty' : `\`${JSON.stringify(value)}\``;
  return `${text}${unit} Default: ${DEFAULTS[name] ?? shown}.`;
}

/** The type of an option in plain terms, which its declaration only computes. */
export function optionType(setting: string): string {
  const name = flagNames.find((flag) => settingName(flag) === setting);
  const value = name && specOf(name).default;
  if (typeof readDurationOption(setting, '1s') === 'number') return 'number | string';
  return Array.isArray(value) ? 'readonly string[]' : typeof value;
}
