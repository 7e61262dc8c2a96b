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

/**
 * Whether the standard streams are redirected as nohup would leave them. Output to a supervisor's
 * socket or pipe is not taken for nohup, so SIGHUP still kills a supervised member, as in etcd.
 */
function looksLikeNohup(): boolean {
  // Every nohup redirects stdout and stderr away from the terminal. GNU's also redirects stdin.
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
