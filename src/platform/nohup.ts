/**
 * `nohup` starts a program with SIGHUP ignored, and Go keeps it so. Node restores the default
 * before any of our code runs, so nohup is recognized by what it does to the standard streams.
 */

import { closeSync, constants, fstatSync, openSync } from 'node:fs';
import { isatty } from 'node:tty';

/** Ignores SIGHUP if the process seems to run under nohup. Call it once, as early as possible. */
export function honorNohup(): void {
  if (process.platform !== 'win32' && looksLikeNohup()) process.on('SIGHUP', () => undefined);
}

/** Output to a supervisor's socket or pipe does not count, so SIGHUP stays fatal, as in etcd. */
function looksLikeNohup(): boolean {
  // Only GNU's nohup redirects standard input as well.
  const redirected = process.platform === 'linux' ? [0, 1, 2] : [1, 2];
  if (redirected.some(isatty)) return false;
  const output = fstatSync(1);
  return output.isFIFO() ? hasControllingTerminal() : !output.isSocket();
}

function hasControllingTerminal(): boolean {
  try {
    closeSync(openSync('/dev/tty', constants.O_RDONLY | constants.O_NONBLOCK));
    return true;
  } catch {
    return false;
  }
}
