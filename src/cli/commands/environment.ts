/**
 * Reads flags from environment variables, such as `ETCDCTL_ENDPOINTS` for `--endpoints`. As in
 * etcd's tools, this covers only inherited flags, and setting both forms is an error.
 */

import type { Log } from '../../log/log.ts';
import { type Call, CommandError, Exit } from './command.ts';
import { readValue } from './command-line.ts';

type Environment = Readonly<Record<string, string | undefined>>;

/**
 * Returns `call` with its inherited flags filled in from environment variables. A variable that
 * starts with `prefix` but names no flag causes a warning, unless it is listed in `ignored`.
 */
export function withEnvironment(
  call: Call,
  prefix: string,
  environment: Environment,
  log: Pick<Log, 'error' | 'warn'>,
  ignored: readonly string[],
): Call {
  const values = new Map<string, string>();
  const known = new Set(ignored);
  for (const flag of call.inherited) {
    const name = variableOf(prefix, flag.name);
    const text = environment[name] ?? '';
    known.add(name);
    if (call.isGiven(flag.name)) {
      if (environment[name] === undefined) continue;
      log.error(CONFLICT, { 'environment-variable': name });
      throw new CommandError(Exit.ERROR, '');
    }
    if (text === '') continue;
    const read = readValue(flag, text);
    // As in etcd, an invalid value is ignored.
    if ('value' in read) values.set(flag.name, read.value);
  }
  for (const name of Object.keys(environment)) {
    if (!name.startsWith(`${prefix}_`) || known.has(name)) continue;
    // Safety: the value may be a password.
    log.warn('unrecognized environment variable', { 'environment-variable': name });
  }
  const flag = (name: string): string => values.get(name) ?? call.flag(name);
  return {
    ...call,
    flag,
    isSet: (name) => flag(name) === 'true',
    isGiven: (name) => values.has(name) || call.isGiven(name),
  };
}

export function variableOf(prefix: string, flag: string): string {
  return `${prefix}_${flag.toUpperCase().replaceAll('-', '_')}`;
}

const CONFLICT =
  'conflicting environment variable is shadowed by corresponding command-line flag ' +
  '(either unset environment variable or disable flag))';
