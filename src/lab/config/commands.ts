/** Finds the commands in a user's settings, so that the user sees them before they run. */

import type { LabOptions } from './options.ts';
import { isMapping } from './user-config.ts';

export const COMMANDS_WARNING =
  'Warning: with --allow-commands, the commands in your files run on this machine as they are. ' +
  'They can overwrite your real WAL archive and backups, move addresses and fence production hosts.';

const COMMAND_PATH =
  /\.callbacks\.|\.(pre_promote|before_stop|post_bootstrap|post_init|archive_library|jit_provider)$|[_.](command|cmd|script|program)$/i;

/**
 * Yields the dotted path and the text of each command in `settings`. For an entry of
 * `create_replica_methods` without a `command`, Patroni runs the entry's name as the command.
 */
export function* commandsIn(settings: unknown, prefix = ''): Generator<[string, string]> {
  if (!isMapping(settings)) return;
  for (const [key, value] of Object.entries(settings)) {
    const path = prefix + key;
    if (/^create_replica_methods?$/.test(key)) {
      for (const method of [value ?? []].flat().map(String)) {
        if (method !== 'basebackup' && !Object(settings[method]).command) yield [path, method];
      }
    } else if (typeof value === 'string' && value && COMMAND_PATH.test(path)) yield [path, value];
    else yield* commandsIn(value, `${path}.`);
  }
}

/** The absolute paths in a command. */
export const pathsIn = (text: string): string[] => text.match(/(?<![\w./%-])\/[\w./+@-]+/g) ?? [];

/** Hides the passwords in URLs, connection strings and assignments. */
export const withoutSecrets = (text: string): string =>
  text
    .replace(/(--[\w-]*(?:pass|secret|token)[\w-]* +|sshpass +-p *)\S+/gi, '$1***')
    .replace(/(:\/\/[^\s:/@]*:)[^\s@]+@/g, '$1***@')
    .replace(/((?:pass|secret|token|key)[\w-]*=)('[^']*'|"[^"]*"|\S+)/gi, '$1***');

/** Lists the user's commands, or returns ''. For the terminal only: masking may miss a secret. */
export function describeCommands(
  { settings, overrides, nodeOverrides = {} }: Omit<LabOptions, 'dir'>,
  heading = COMMANDS_WARNING,
): string {
  const lines = [settings, overrides, ...Object.values(nodeOverrides)]
    .flatMap((layer) => [...commandsIn(layer)])
    .map(([path, text]) => `- ${path}: ${withoutSecrets(text)}`.replace(/\p{Cc}/gu, ' '));
  return lines.length === 0 ? '' : `${[heading, ...new Set(lines)].join('\n')}\n`;
}
