/** A reduced command tree that loads fast. It has only the commands that scripts call in loops. */

import { nameOf, type Program } from '../commands/command.ts';
import { withoutFlags } from '../commands/find.ts';
import { globalFlags } from './flags.ts';
import { ADDITIONS, AUTHENTICATION, CONCURRENCY, KEYS, MAINTENANCE, UTILITY } from './groups.ts';
import { deleteCommand, getCommand, putCommand } from './keys.ts';
import { endpointCommand } from './maintenance.ts';

const COMMON = [getCommand, putCommand, deleteCommand, endpointCommand];

export const root: Program = {
  use: 'etcdctl',
  short: 'A simple command line client for etcd3.',
  sharedFlags: globalFlags,
  groups: [KEYS, MAINTENANCE, CONCURRENCY, AUTHENTICATION, ADDITIONS, UTILITY],
  helpFooter:
    'Use "etcdctl options" for a list of global command-line options ' +
    '(applies to all commands).\n',
  hints: [
    [
      /^no leader endpoint given/,
      'Add the leader to --endpoints. "etcdctl endpoint status --cluster" shows which it is.',
    ],
    [
      // Only move-leader prints the bare error of ParseUint.
      /^(etcdserver: member not found$|bad member ID arg |strconv\.ParseUint: )/,
      'Give an ID from the first column of "etcdctl member list".',
    ],
    [/^could not open .*\.part .*no such file or directory/, 'Create the directory first.'],
  ],
  commands: COMMON,
};

/** Whether `args` name a command in `COMMON`, so that the full tree need not be loaded. */
export function isCommon(args: readonly string[]): boolean {
  const [name] = withoutFlags(args, [root]);
  return COMMON.some((command) => nameOf(command) === name);
}
