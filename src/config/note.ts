/**
 * What is told of the settings: log records that arise while they are being read, when there may be
 * no log yet, and whoever runs the program writes them once it is open; and what may not be shown.
 */

import type { Log } from '../log/log.ts';
import { isFlagName } from './flags.ts';

export interface LogNote {
  /** `default`: JSON to stderr at info, while the log settings are unknown; or the real log. */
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

/** Writes the notes in their order. A fatal one ends the process. */
export function writeNotes(
  notes: readonly LogNote[],
  logs: { readonly byDefault: Log; readonly configured: Log | null },
): void {
  for (const { via, level, msg, fields } of notes) {
    const log = via === 'configured' ? (logs.configured ?? logs.byDefault) : logs.byDefault;
    log[level](msg, fields);
  }
}

// What settings hold that neither the log nor a page may show. etcd prints all of it.

const HIDDEN = '***';

/** The value of a setting as others may see it. */
function shownValue(name: string, value: string): string {
  if (name === 'discovery-password' && value !== '') return HIDDEN;
  // The password may stand behind the name of the user.
  if (name === 'discovery-user') return value.replace(/:.*/s, `:${HIDDEN}`);
  return value;
}

export function shownUser(discoveryUser: string): string {
  return shownValue('discovery-user', discoveryUser);
}

/** A command line with its program or without. */
export function shownArguments(argv: readonly string[]): readonly string[] {
  let name = '';
  return argv.map((argument) => {
    if (name !== '') {
      const value = shownValue(name, argument);
      name = '';
      return value;
    }
    const [, flag = '', equals, value = ''] = /^(--?[^=]+)(=)?(.*)$/s.exec(argument) ?? [];
    const called = flag.replace(/^--?/, '');
    if (equals !== undefined) return `${flag}=${shownValue(called, value)}`;
    if (called === 'discovery-password' || called === 'discovery-user') name = called;
    return argument;
  });
}

/** An environment variable's value. Images for containers have passwords of their own in them. */
export function shownVariable(key: string, value: string): string {
  const name = key
    .replace(/^ETCD_/, '')
    .toLowerCase()
    .replaceAll('_', '-');
  if (isFlagName(name)) return shownValue(name, value);
  return /PASSWORD|SECRET/.test(key) ? HIDDEN : value;
}
