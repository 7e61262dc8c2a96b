/** The container's (cgroup's) memory limit, read once at startup. */

import { cgroupMemoryLimit } from './memory-cgroup.ts';

const MIB = 1024 * 1024;
/** `withinMemory` assumes at least this much memory, so that buffers keep a usable size. */
const MEMORY_BYTES_MIN = 128 * MIB;
/** The baseline memory use under write load: Node, the smallest caches and uncollected buffers. */
export const CONTAINER_BASELINE_BYTES = 128 * MIB;

/**
 * The process's memory limit. `constrainedMemory` ignores ancestor cgroups, so the cgroup files are
 * read too. Without a limit, `constrainedMemory` returns 0, undefined or about 2^64. `process` is
 * optional because this module also loads in browsers.
 */
export const memoryLimitBytes: number = Math.min(
  globalThis.process?.constrainedMemory?.() || Number.POSITIVE_INFINITY,
  cgroupMemoryLimit(readIfPresent),
);

function readIfPresent(path: string): string {
  try {
    return process.getBuiltinModule('node:fs').readFileSync(path, 'utf8');
  } catch {
    return '';
  }
}

/** Returns `bytes`, or the fraction `share` of the memory limit if that is less. */
export function withinMemory(bytes: number, share: number): number {
  return Math.min(bytes, Math.floor(Math.max(memoryLimitBytes, MEMORY_BYTES_MIN) * share));
}
