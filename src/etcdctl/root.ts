/** The root of etcdctl's commands, and those that scripts call in loops. */

import { nameOf, type Program } from '../commands/command.ts';
import { withoutFlags } from '../commands/find.ts';
import { globalFlags } from './flags.ts';
import { AUTHENTICATION, CONCURRENCY, KEYS, MAINTENANCE, UTILITY } from './groups.ts';
import { deleteCommand, getCommand, putCommand } from './keys.ts';
import { endpointCommand } from './maintenance.ts';

const COMMON = [getCommand, putCommand, deleteCommand, endpointCommand];

export const root: Program = {
  use: 'etcdctl',
  short: 'A simple command line client for etcd3.',
  sharedFlags: globalFlags,
  groups: [KEYS, MAINTENANCE, CONCURRENCY, AUTHENTICATION, UTILITY],
  helpEnd:
    'Use "etcdctl options" for a list of global command-line options ' +
    '(applies to all commands).\n',
  commands: COMMON,
};

/** Whether `root` runs these arguments as the whole tree does, which then need not be loaded. */
export function isCommon(args: readonly string[]): boolean {
  const [name] = withoutFlags(args, [root]);
  return COMMON.some((command) => nameOf(command) === name);
}
