/**
 * Log records produced while settings are parsed. The log is not open yet, so the caller writes
 * them later. This file also redacts secrets from settings.
 */

import { withoutUrlPasswords } from '../base/url-passwords.ts';
import type { Log } from '../log/log.ts';

export interface LogNote {
  /** The log to use. `default` is JSON on stderr, for when the log settings are not yet known. */
  readonly via: 'default' | 'configured';
  readonly level: 'info' | 'warn' | 'fatal';
  readonly msg: string;
  readonly fields: Readonly<Record<string, string | number | readonly string[]>>;
}

export function note(
  via: LogNote['via'],
  level: LogNote['level'],
  msg: string,
  fields: LogNote['fields'] = {},
): LogNote {
  return { via, level, msg, fields };
}

/** Writes the notes in order. A fatal note exits the process. */
export function writeNotes(
  notes: readonly LogNote[],
  logs: { readonly byDefault: Log; readonly configured: Log | null },
): void {
  for (const { via, level, msg, fields } of notes) {
    const log = via === 'configured' ? (logs.configured ?? logs.byDefault) : logs.byDefault;
    log[level](msg, fields);
  }
}

const ALL = /.+/s;
const AFTER_NAME = /(?<=:).*/s;
const BEFORE_HOST = /(?<=:)(?!\/\/).*(?=@)/s;

/** The secret part of each setting of the server or etcdctl that can have one. */
const SECRETS: ReadonlyMap<string, RegExp> = new Map([
  ['password', ALL],
  ['discovery-password', ALL],
  ['auth-jwt-token', ALL],
  ['user', AFTER_NAME],
  ['discovery-user', AFTER_NAME],
  ['endpoints', BEFORE_HOST],
  ['discovery-endpoints', BEFORE_HOST],
  ['ext-join', BEFORE_HOST],
]);

/** Returns a setting's value with any password redacted. etcd prints it in full. */
export function redactedValue(name: string, value: string): string {
  const secret = SECRETS.get(name);
  return secret === undefined ? withoutUrlPasswords(value) : value.replace(secret, '***');
}

/** Redacts the passwords in a command line, which may include the program name. */
export function redactedArguments(argv: readonly string[]): readonly string[] {
  let name = '';
  return argv.map((argument) => {
    if (name !== '') {
      const value = redactedValue(name, argument);
      name = '';
      return value;
    }
    const [, flag = '', equals, value = ''] = /^(--?[^=]+)(=)?(.*)$/s.exec(argument) ?? [];
    const called = flag.replace(/^--?/, '');
    if (equals !== undefined) return `${flag}=${redactedValue(called, value)}`;
    if (SECRETS.has(called)) name = called;
    return withoutUrlPasswords(argument);
  });
}
