/** What the commands of etcdutl share: flags, arguments and the log. */

import { type Call, CommandError, Exit, type Flag } from '../commands/command.ts';
import { createLog } from '../log/lines.ts';
import type { Log } from '../log/log.ts';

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

/** etcd's tools log for a reader, with times to the second. */
export function consoleLog({ err }: Call): Log {
  return createLog({
    level: 'info',
    format: 'console',
    outputs: [],
    write: (line) => err(line.replace(/^(\S+)\.\d+(Z|[+-]\d\d)(\d\d)?/, withColon)),
  });
}

function withColon(_: string, time: string, hours: string, minutes: string | undefined): string {
  return `${time}${hours}${minutes === undefined ? '' : `:${minutes}`}`;
}
