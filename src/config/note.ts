/**
 * Log records produced while settings are parsed. The log is not open yet, so the caller writes
 * them later. This file also redacts secrets from settings.
 */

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

// Replaces secrets in logs and HTTP responses. etcd prints them in full.

const HIDDEN = '***';

/** Returns a setting's value with any password redacted. */
export function redactedValue(name: string, value: string): string {
  if (name === 'discovery-password' && value !== '') return HIDDEN;
  // The value may have the form `name:password`.
  if (name === 'discovery-user') return value.replace(/:.*/s, `:${HIDDEN}`);
  return value;
}

export function redactedUser(discoveryUser: string): string {
  return redactedValue('discovery-user', discoveryUser);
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
    if (called === 'discovery-password' || called === 'discovery-user') name = called;
    return argument;
  });
}
