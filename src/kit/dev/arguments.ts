/** Turns `dev`, `run` and `serve` into commands that take their own flags and the server's. */

import { programName } from '../../base/program-name.ts';
import { ValueError } from '../../base/value-error.ts';
import { type Call, CommandError, type Flag, nameOf } from '../../cli/commands/command.ts';
import { execute } from '../../cli/commands/command-line.ts';
import { BEHAVIORS } from '../../config/behavior.ts';
import {
  defaultDraft,
  type FlagName,
  flagNames,
  readFlag,
  settingName,
  specOf,
} from '../../config/flags.ts';
import { ORDER_SEED_MAX } from '../../config/order-seed.ts';
import { stdio } from '../../platform/stdio.ts';
import { warnOfIgnoredFlags } from '../embed/ignored-options.ts';
import type { EtcdOptions } from '../embed/options.ts';

export interface OwnFlag<Value> extends Pick<Flag, 'usage' | 'implied'> {
  readonly kind?: Flag['kind'];
  /** Converts the flag's value. For a repeated flag, `earlier` is the result of the previous call. */
  parse(text: string, name: string, earlier?: Value): Value;
}

export interface Syntax<Own> {
  readonly use: string;
  readonly long: string;
  readonly ownFlags: { readonly [Name in keyof Own]: OwnFlag<Own[Name]> };
  /** Server flags whose values the command chooses itself. */
  readonly reserved: readonly FlagName[];
}

export interface Arguments<Own> {
  readonly own: Partial<Own>;
  readonly options: EtcdOptions;
  readonly call: Call;
}

const USAGE_EXIT_CODE = 2;

export const usageError = (text: string): CommandError => new CommandError(USAGE_EXIT_CODE, text);

/** Flags that would have no effect on an embedded member, or that have a name in `KIT_FLAGS`. */
const STANDALONE_ONLY: readonly FlagName[] = [
  'config-file',
  'version',
  'logger',
  'ext-behave-as',
  'ext-order-seed',
];
const SERVER_FLAGS = flagNames.filter((name) => !specOf(name).fileOnly);

/** Runs `command` and returns its exit code: 2 for bad usage, 1 for any other error. */
export function withArguments<Own>(
  words: readonly string[],
  syntax: Syntax<Own>,
  command: (given: Arguments<Own>) => Promise<number>,
): Promise<number> {
  const own = Object.entries<OwnFlag<unknown>>(syntax.ownFlags).map(
    ([name, flag]): Flag => ({ kind: 'string', ...flag, name, default: '' }),
  );
  const server = SERVER_FLAGS.map((name): Flag => {
    const kind = specOf(name).kind.isBool ? 'bool' : 'string';
    return { name, kind, default: '', usage: '', isHidden: true };
  });
  const subcommand = {
    use: syntax.use,
    short: syntax.long,
    flags: [...own, ...server],
    usageExitCode: USAGE_EXIT_CODE,
    async run(call: Call): Promise<void> {
      const given = {
        own: ownValues(call, syntax),
        options: optionsOf(call, syntax.reserved),
        call,
      };
      const code = await command(given);
      if (code !== 0) throw new CommandError(code, '');
    },
  };
  const hint = 'Correct the path. A relative path starts at the working directory.';
  const program = {
    use: programName(),
    short: '',
    suggestsFlags: true,
    hints: [[/^ENOENT: .*, open /, hint] as const],
    commands: [subcommand],
  };
  return execute(program, [nameOf(subcommand), ...words], stdio);
}

function ownValues<Own>(call: Call, { ownFlags }: Syntax<Own>): Partial<Own> {
  const own: Record<string, unknown> = {};
  for (const [name, flag] of Object.entries<OwnFlag<unknown>>(ownFlags)) {
    for (const text of call.every(name)) own[name] = flag.parse(text, name, own[name]);
  }
  return own as Partial<Own>;
}

function optionsOf(call: Call, reserved: readonly FlagName[]): EtcdOptions {
  const draft = defaultDraft();
  const options: Record<string, unknown> = {};
  for (const name of SERVER_FLAGS.filter(call.isGiven)) {
    if (STANDALONE_ONLY.includes(name) || reserved.includes(name)) {
      const hint = name.startsWith('ext-') ? `: use --${name.slice('ext-'.length)}` : '';
      throw usageError(`--${name} cannot be used with this command${hint}`);
    }
    for (const text of call.every(name)) {
      try {
        readFlag(draft, name, text);
      } catch (error) {
        if (!(error instanceof ValueError)) throw error;
        throw usageError(`invalid value ${JSON.stringify(text)} for --${name}: ${error.message}`);
      }
    }
    options[name === 'log-level' ? 'log' : settingName(name)] = draft[settingName(name)];
  }
  warnOfIgnoredFlags(options);
  return options;
}

export function wholeNumber(min: number, max: number, usage: string): OwnFlag<number> {
  return {
    kind: 'int',
    usage,
    parse(text, name) {
      if (Number(text) >= min && Number(text) <= max) return Number(text);
      throw usageError(`--${name} must be a whole number from ${min} to ${max}`);
    },
  };
}

export function anyText(usage: string): OwnFlag<string> {
  return {
    usage,
    parse(text, name) {
      if (text === '') throw usageError(`--${name} needs a value`);
      return text;
    },
  };
}

export function oneOf<Value extends string>(
  values: readonly Value[],
  usage: string,
): OwnFlag<Value> {
  return {
    usage,
    parse(text, name) {
      if (values.includes(text as Value)) return text as Value;
      throw usageError(`--${name} must be ${values.join(' or ')}, not ${text}`);
    },
  };
}

export interface KitFlags extends Required<Pick<EtcdOptions, 'seed'>> {
  readonly 'behave-as': Required<EtcdOptions>['behaveAs'];
  readonly 'order-seed': number;
}

/** The flags of all three commands. */
export const KIT_FLAGS: Syntax<KitFlags>['ownFlags'] = {
  seed: anyText('initial keys, from a .json, .yaml or .db file'),
  'behave-as': oneOf(
    BEHAVIORS,
    '3.7 (default) gives clients the errors and delays of etcd 3.7; etcd-node avoids some of them',
  ),
  'order-seed': wholeNumber(
    0,
    ORDER_SEED_MAX,
    'with --behave-as 3.7, the seed that decides the order of concurrent calls ' +
      '(default ETCD_NODE_ORDER_SEED, or random)',
  ),
};

/** Returns the kit's options for flags such as `--behave-as`. */
export function kitOptionsOf(own: object): EtcdOptions {
  const camel = (name: string): string =>
    name.replace(/-(.)/g, (_, letter) => letter.toUpperCase());
  return Object.fromEntries(Object.entries(own).map(([name, value]) => [camel(name), value]));
}
