/**
 * Two settings save a server about 50 MiB under load. The C library and V8 read them only when a
 * process starts, so the executable replaces itself once, under the same process ID. An option that
 * was built into it would override the operator's own value in NODE_OPTIONS. The size of the thread
 * pool must be set before the start too.
 */

import { availableParallelism } from 'node:os';

const SEMI_SPACE = '--max-semi-space-size=8';
/** Prevents a loop where the C library drops MALLOC_ARENA_MAX, as it does for a file with setcap. */
const RESTARTED = 'RESTARTED_WITH_MEMORY_SETTINGS';

/** Passwords are checked in half of the thread pool, so its default of four suits three cores. */
export function threadPoolSetting(cores: number, env: NodeJS.ProcessEnv) {
  return cores > 3 && !env['UV_THREADPOOL_SIZE'] ? { UV_THREADPOOL_SIZE: '16' } : null;
}

/** Returns only if the process keeps running as it is. */
export function restartWithMemorySettings(args: readonly string[]): void {
  const { env } = process;
  const { MALLOC_ARENA_MAX: arenas, NODE_OPTIONS: options = '' } = env;
  const hasSemiSpace = /semi[-_]space/.test(options);
  const pool = threadPoolSetting(availableParallelism(), env);
  const isDone = env[RESTARTED] !== undefined || (Boolean(arenas) && hasSemiSpace && pool === null);
  delete env[RESTARTED];
  // Inherited descriptors other than the standard streams would be closed.
  const needsDescriptor = [...args, ...Object.values(env)].some((text = '') =>
    /\/(dev|proc\/self)\/fd\//.test(text),
  );
  if (isDone || needsDescriptor) return;
  try {
    process.execve?.(process.execPath, [process.argv0, ...args], {
      ...env,
      ...pool,
      MALLOC_ARENA_MAX: arenas || '1',
      NODE_OPTIONS: hasSemiSpace ? options : `${SEMI_SPACE} ${options}`.trim(),
      [RESTARTED]: '1',
    });
  } catch {
    // A sandbox or an emulator can refuse the call. The server works without the settings.
  }
}
