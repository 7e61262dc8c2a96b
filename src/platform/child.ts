/** Runs a program in the foreground, with this process's terminal and signals. */

import type { ChildProcess } from 'node:child_process';
import { constants } from 'node:os';
// Unlike Node's spawn, cross-spawn starts .cmd and .bat programs such as npm on Windows.
import { spawn } from 'cross-spawn';
import { goReason } from '../go-forms/errno.ts';
import { isProgramMissing } from './missing-program.ts';
import { stdio } from './stdio.ts';

const NOT_EXECUTABLE = 126;
const NOT_FOUND = 127;
const SIGNALED = 128;

/** Runs `program` and resolves with its exit code as a shell reports it. `stop` sends SIGTERM. */
export function runChild(
  program: string,
  args: readonly string[],
  env: NodeJS.ProcessEnv,
  stop?: AbortSignal,
): Promise<number> {
  let child: ChildProcess | undefined;
  stop?.addEventListener('abort', () => child?.kill('SIGTERM'));
  process.on('SIGTERM', () => child?.kill('SIGTERM'));
  onPrivateInterrupt(() => child?.kill('SIGINT'));
  // `spawn` throws some errors and emits others. Inside the promise, both become a rejection.
  return new Promise<number>((resolve, reject) => {
    child = spawn(program, args, { stdio: 'inherit', env });
    child.on('error', reject).on('exit', (code, signal) => {
      resolve(code ?? SIGNALED + (signal === null ? 0 : constants.signals[signal]));
    });
  }).catch((error: NodeJS.ErrnoException) => {
    const isMissing = isProgramMissing(program, error);
    const cause = isMissing ? 'command not found' : goReason(error);
    stdio.err(`${program}: ${cause}\n`);
    return isMissing ? NOT_FOUND : NOT_EXECUTABLE;
  });
}

/**
 * Calls `forward` for each SIGINT sent to this process alone. Ctrl-C goes to the whole process
 * group, so the child has it already, and many test runners skip their cleanup on a second one.
 */
function onPrivateInterrupt(forward: () => void): void {
  if (process.platform === 'win32') {
    // Here SIGINT comes only from the console, which sends it to the child too.
    process.on('SIGINT', () => undefined);
    return;
  }
  let reachedGroup = watchGroup();
  process.on('SIGINT', () => {
    void reachedGroup().then((reached) => reached || forward());
    reachedGroup = watchGroup();
  });
}

/**
 * Node does not say who sent a signal, so an idle `cat` in our process group serves as a detector.
 * The returned function stops it and reports whether SIGINT had killed it first.
 */
function watchGroup(): () => Promise<boolean> {
  let detector: ChildProcess | undefined;
  const interrupted = new Promise<boolean>((resolve, reject) => {
    detector = spawn('cat', { stdio: ['pipe', 'ignore', 'ignore'] });
    detector.on('error', reject).on('exit', (_, signal) => resolve(signal === 'SIGINT'));
  }).catch(() => false);
  return () => {
    detector?.stdin?.destroy();
    return interrupted;
  };
}
