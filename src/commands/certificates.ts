/** The files of --cert, --key and --cacert as TLS takes them. */

import { type ClientFiles, clientContext } from '../tls/dial.ts';
import { TlsError } from '../tls/material.ts';
import { CommandError, Exit } from './command.ts';
import type { ShortLog } from './log.ts';

export type Secrets = ClientFiles;

/** Throws Go's text for files that do not work. */
export function contextOf(files: Secrets, log: ShortLog) {
  try {
    return clientContext(files, log);
  } catch (error) {
    if (!(error instanceof TlsError)) throw error;
    throw new CommandError(Exit.BAD_ARGS, error.message);
  }
}
