/**
 * A minimal logger that writes JSON lines to stderr, like etcd's client. Commands log little, and
 * loading a logging library would take longer than running most of them.
 */

import type { Log } from '../../log/log.ts';

export type ShortLog = Pick<Log, 'info' | 'warn' | 'error'>;

/** Returns a log that writes JSON lines to `err`, each with `logger` as its component name. */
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
