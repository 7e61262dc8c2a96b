/**
 * Creates the logger of the offline tools. It has its own module so that etcdctl loads the logging
 * library, pino, only for `snapshot restore`.
 */

import { createLog } from '../../log/lines.ts';
import type { Log } from '../../log/log.ts';
import type { Call } from '../commands/command.ts';

/** etcd's tools log in console format, with timestamps in whole seconds. */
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
