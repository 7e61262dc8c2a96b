/** Parses the command lines of `dev`, `run` and `serve`: their own flags, and server flags. */

import { parseArgs } from 'node:util';
import { suggestFlag } from '../../base/spelling.ts';
import { ValueError } from '../../base/value-error.ts';
import {
  defaultDraft,
  type FlagName,
  flagNames,
  readFlag,
  settingName,
  specOf,
} from '../../config/flags.ts';
import { stdio } from '../../platform/stdio.ts';
import { warnOfIgnoredFlags } from '../embed/ignored-options.ts';
import type { EtcdOptions } from '../embed/options.ts';

export interface OwnFlag<Value> {
  /** Whether the flag may be given without a value, which means `true`. */
  readonly isSwitch?: boolean;
  /** Parses the flag's value. For a repeated flag, `earlier` is the result of the previous call. */
  parse(text: string, name: string, earlier?: Value): Value;
}

export interface Syntax<Own> {
  readonly usage: string;
  readonly ownFlags: { readonly [Name in keyof Own]: OwnFlag<Own[Name]> };
  /** Server flags whose values the command chooses itself. */
  readonly reserved: readonly FlagName[];
}

export interface Arguments<Own> {
  readonly own: Partial<Own>;
  readonly options: EtcdOptions;
  readonly positionals: readonly string[];
}

export class UsageError extends Error {}

/** Flags that would have no effect on an embedded member. */
const STANDALONE_ONLY: readonly FlagName[] = ['config-file', 'version', 'logger'];

/** Runs `command` and returns its exit code: 2 for bad usage, 1 for any other error. */
export async function withArguments<Own>(
  words: readonly string[],
  syntax: Syntax<Own>,
  command: (given: Arguments<Own>) => Promise<number>,
): Promise<number> {
  if (words.includes('--help') || words.includes('-h')) {
    stdio.out(syntax.usage);
    return 0;
  }
  try {
    return await command(parseArguments(words, syntax));
  } catch (error) {
    if (!(error instanceof Error) || error.name === 'AssertionError') throw error;
    const isUsage = error instanceof UsageError;
    stdio.err(`${isUsage ? `${syntax.usage}\nerror: ` : ''}${error.message}\n`);
    const { code, syscall } = error as NodeJS.ErrnoException;
    if (code === 'ENOENT' && syscall === 'open') {
      stdio.err('Hint: Correct the path. A relative path starts at the working directory.\n');
    }
    return isUsage ? 2 : 1;
  }
}

function parseArguments<Own>(words: readonly string[], syntax: Syntax<Own>): Arguments<Own> {
  const ownFlags = new Map<string, OwnFlag<unknown>>(Object.entries(syntax.ownFlags));
  const withValue = [
    ...[...ownFlags].filter(([, { isSwitch }]) => !isSwitch).map(([name]) => name),
    ...flagNames.filter((name) => !specOf(name).kind.isBool),
  ];
  const { tokens, positionals } = parseArgs({
    args: [...words],
    options: Object.fromEntries(withValue.map((name) => [name, { type: 'string' as const }])),
    strict: false, // Strict mode refuses --flag=false.
    tokens: true,
  });
  const draft = defaultDraft();
  const options: Record<string, unknown> = {};
  const own: Record<string, unknown> = {};
  for (const token of tokens) {
    if (token.kind !== 'option') continue;
    const value = token.value ?? (withValue.includes(token.name) ? null : 'true');
    if (value === null) throw new UsageError(`${token.rawName} needs a value`);
    const ownFlag = ownFlags.get(token.name);
    if (ownFlag !== undefined) {
      own[token.name] = ownFlag.parse(value, token.name, own[token.name]);
      continue;
    }
    const name = flagNames.find((flag) => flag === token.name && !specOf(flag).fileOnly);
    if (name === undefined) {
      const hint = suggestFlag(token.name, [
        ...ownFlags.keys(),
        ...flagNames.filter((flag) => !specOf(flag).fileOnly),
      ]);
      throw new UsageError(`unknown flag ${words[token.index]?.split('=')[0]}${hint}`);
    }
    if (STANDALONE_ONLY.includes(name) || syntax.reserved.includes(name)) {
      throw new UsageError(`--${name} cannot be used with this command`);
    }
    try {
      readFlag(draft, name, value);
    } catch (error) {
      if (!(error instanceof ValueError)) throw error;
      throw new UsageError(
        `invalid value ${JSON.stringify(value)} for --${name}: ${error.message}`,
      );
    }
    options[settingName(name)] = Reflect.get(draft, settingName(name));
  }
  warnOfIgnoredFlags(options);
  return { own: own as Partial<Own>, options, positionals };
}

export function wholeNumber(min: number, max: number): OwnFlag<number> {
  return {
    parse(text, name) {
      const value = text.trim() === '' ? Number.NaN : Number(text);
      if (Number.isInteger(value) && value >= min && value <= max) return value;
      throw new UsageError(`--${name} must be a whole number from ${min} to ${max}`);
    },
  };
}

export const TEXT: OwnFlag<string> = {
  parse(text, name) {
    if (text === '') throw new UsageError(`--${name} needs a value`);
    return text;
  },
};
