/** Detects that the parent process has exited, even if it was killed. */

import { fstatSync } from 'node:fs';
import { errorCode } from '../base/errors.ts';
import { memberClock } from './clock.ts';

const POLL_MS = 200;

/** Aborts, with a reason to print, when the parent process exits. */
export function parentExit(): AbortSignal {
  const exit = new AbortController();
  const parent = process.ppid;
  const stop = memberClock.every(POLL_MS, () => {
    // An orphan gets a new parent, except on Windows.
    if (process.ppid === parent && (process.platform !== 'win32' || isRunning(parent))) return;
    stop();
    exit.abort('the parent process has exited');
  });
  return exit.signal;
}

function isRunning(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch (error) {
    return errorCode(error) !== 'ESRCH';
  }
}

/**
 * Returns a signal that aborts when standard input, if it is a pipe or socket, is closed. This
 * detects the exit of the program at the other end, even with `npx` or a shell in between.
 */
export function inputClosed(): AbortSignal {
  const closed = new AbortController();
  const input = fstatSync(0);
  if (input.isFIFO() || input.isSocket()) {
    const abort = (): void => closed.abort('standard input was closed');
    process.stdin.on('end', abort).on('error', abort).resume();
  }
  return closed.signal;
}
