/**
 * The C library, V8 and libuv read some settings only when a process starts. If one is missing, the
 * executable replaces itself once, under the same process ID. An option that was built into it
 * would override the operator's own value in NODE_OPTIONS.
 */

import { missingStartSettings } from '../../src/platform/start-settings.ts';

/** Prevents a loop where the C library drops MALLOC_ARENA_MAX, as it does for a file with setcap. */
const RESTARTED = 'RESTARTED_WITH_MEMORY_SETTINGS';

/** Returns only if the process keeps running as it is. */
export function restartWithMemorySettings(args: readonly string[]): void {
  const { env } = process;
  const missing = missingStartSettings(env);
  const isDone = env[RESTARTED] !== undefined || Object.keys(missing).length === 0;
  delete env[RESTARTED];
  // Inherited descriptors other than the standard streams would be closed.
  const needsDescriptor = [...args, ...Object.values(env)].some((text = '') =>
    /\/(dev|proc\/self)\/fd\//.test(text),
  );
  if (isDone || needsDescriptor) return;
  try {
    const variables = { ...env, ...missing, [RESTARTED]: '1' };
    process.execve?.(process.execPath, [process.argv0, ...args], variables);
  } catch {
    // A sandbox or an emulator can refuse the call. The server works without the settings.
  }
}
