/** Runs a program in the foreground, with this process's terminal and signals. */

import { constants } from 'node:os';
// Unlike Node's spawn, it starts .cmd and .bat programs such as npm on Windows.
import spawn from 'cross-spawn';
import { stdio } from './stdio.ts';

const NOT_EXECUTABLE = 126;
const NOT_FOUND = 127;
const SIGNALED = 128;
const CAUSES: Readonly<Record<string, string>> = {
  ENOENT: 'command not found',
  EACCES: 'permission denied',
};

/** Resolves with the exit code as a shell would report it. `stop` sends it SIGTERM. */
export function runChild(
  program: string,
  args: readonly string[],
  env: NodeJS.ProcessEnv,
  stop?: AbortSignal,
): Promise<number> {
  stop?.addEventListener('abort', () => child.kill('SIGTERM'));
  process.on('SIGTERM', () => child.kill('SIGTERM'));
  onPrivateInterrupt(() => child.kill('SIGINT'));
  const child = spawn(program, args, { stdio: 'inherit', env });
  return new Promise((resolve) => {
    child.on('error', (error: NodeJS.ErrnoException) => {
      stdio.err(`${program}: ${CAUSES[error.code ?? ''] ?? error.message}\n`);
      resolve(error.code === 'ENOENT' ? NOT_FOUND : NOT_EXECUTABLE);
    });
    child.on('exit', (code, signal) => {
      resolve(code ?? SIGNALED + (signal === null ? 0 : constants.signals[signal]));
    });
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
  const detector = spawn('cat', { stdio: ['pipe', 'ignore', 'ignore'] });
  const interrupted = new Promise<boolean>((resolve) => {
    detector.on('exit', (_, signal) => resolve(signal === 'SIGINT'));
    detector.on('error', () => resolve(false));
  });
  return () => {
    detector.stdin?.destroy();
    return interrupted;
  };
}
