/** The container's (cgroup's) memory limit, read once at startup. */

const MIB = 1024 * 1024;
/** A member cannot run in less, so caches stop shrinking here. */
const MEMORY_BYTES_MIN = 128 * MIB;

/** Without a limit, Node reports 0, undefined or about 2^64. Browsers have no `process`. */
export const memoryLimitBytes: number =
  globalThis.process?.constrainedMemory?.() || Number.POSITIVE_INFINITY;

/** `bytes`, or `share` of the memory limit if that is less. */
export function withinMemory(bytes: number, share: number): number {
  return Math.min(bytes, Math.floor(Math.max(memoryLimitBytes, MEMORY_BYTES_MIN) * share));
}
