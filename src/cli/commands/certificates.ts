/** Builds a TLS context from the files named by --cert, --key and --cacert. */

import { type ClientFiles, clientContext } from '../../tls/dial.ts';
import { TlsError } from '../../tls/material.ts';
import { CommandError, Exit } from './command.ts';
import type { ShortLog } from './log.ts';

export type TlsFiles = ClientFiles;

/**
 * Builds a TLS context. An unreadable or invalid file throws a `CommandError` with Go's message.
 */
export function contextOf(files: TlsFiles, log: ShortLog) {
  try {
    return clientContext(files, log);
  } catch (error) {
    if (!(error instanceof TlsError)) throw error;
    throw new CommandError(Exit.BAD_ARGS, error.message);
  }
}
