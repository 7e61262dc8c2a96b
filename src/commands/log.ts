/**
 * What etcd's client logs, as lines of JSON on standard error. They are few, and a library for them
 * would take longer to load than most commands.
 */

import type { Log } from '../log/log.ts';

export type ShortLog = Pick<Log, 'info' | 'warn' | 'error'>;

/** `logger`: which part of the client says it. */
export function logTo(err: (text: string) => void, logger?: string): ShortLog {
  const at =
    (level: string): Log['info'] =>
    (msg, fields, caller = 'etcdctl') => {
      const ts = new Date().toISOString().replace('Z', '000Z');
      const line = { level, ts, logger, caller, msg, ...fields };
      err(`${JSON.stringify(line)}\n`);
    };
  return { info: at('info'), warn: at('warn'), error: at('error') };
}
