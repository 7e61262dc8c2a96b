/** What the commands of etcdutl share: flags and arguments. */

import { type Call, CommandError, Exit, type Flag } from '../commands/command.ts';

export const dataDirFlag: Flag = {
  name: 'data-dir',
  kind: 'string',
  default: '',
  usage: '',
  isDirectory: true,
};

export function onlyArg({ args }: Call, command: string): string {
  const [path] = args;
  if (args.length === 1 && path !== undefined) return path;
  throw new CommandError(Exit.BAD_ARGS, `${command} requires exactly one argument`);
}
