/** "Did you mean this?" suggestions for an unknown command. */

import { DISTANCE_MAX, distance } from '../../base/spelling.ts';
import { type Command, nameOf } from './command.ts';

/** Returns the lines to append to the error message, or '' if no command is similar. */
export function suggestions(typed: string, { commands = [] }: Command): string {
  const wanted = typed.toLowerCase();
  const near = commands
    .filter(({ isExtra }) => isExtra !== true)
    .map(nameOf)
    // etcd never suggests `help`.
    .filter((name) => name !== 'help')
    .filter((name) => name.startsWith(wanted) || distance(wanted, name) <= DISTANCE_MAX);
  if (near.length === 0) return '';
  return `\n\nDid you mean this?\n${near.map((name) => `\t${name}\n`).join('')}`;
}
