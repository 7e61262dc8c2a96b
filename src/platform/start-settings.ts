/**
 * The variables that a member reads only when its process starts. Two of them save about 50 MiB
 * under load, and the third sizes the thread pool. The executable starts a second time if one is
 * missing, so whatever starts a member sets them beforehand. The unit, packaging/etcd and the
 * wheel's programs.py have copies of these values.
 */

import { availableParallelism } from 'node:os';

const SEMI_SPACE = '--max-semi-space-size=8';

/** Returns the variables to add to `env`. The values that it already has are kept. */
export function missingStartSettings(
  env: NodeJS.ProcessEnv = process.env,
  cores: number = availableParallelism(),
): Record<string, string> {
  const { MALLOC_ARENA_MAX: arenas, NODE_OPTIONS: options = '', UV_THREADPOOL_SIZE: pool } = env;
  return {
    ...(!arenas && { MALLOC_ARENA_MAX: '1' }),
    ...(!/semi[-_]space/.test(options) && { NODE_OPTIONS: `${SEMI_SPACE} ${options}`.trim() }),
    // Passwords are checked in half of the thread pool, so its default of four suits three cores.
    ...(!pool && cores > 3 && { UV_THREADPOOL_SIZE: '16' }),
  };
}
