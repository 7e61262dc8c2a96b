/** Reduces the faults of a failing seed, by delta debugging. */

import type { Fault } from './schedule.ts';

/** The maximum number of runs spent on shrinking one failure. */
const RUNS_MAX = 200;

export interface Shrunk {
  readonly faults: readonly Fault[];
  /** The number of faults before shrinking. */
  readonly before: number;
  /** Whether every remaining fault is needed. False if the search was aborted or hit `RUNS_MAX`. */
  readonly isMinimal: boolean;
}

/**
 * Removes faults in ever smaller groups, until no single fault can be removed. The returned
 * schedule has always been seen to fail. Returns null if `all` does not reproduce the failure.
 */
export async function shrink(
  all: readonly Fault[],
  fails: (faults: readonly Fault[]) => Promise<boolean>,
  signal?: AbortSignal,
): Promise<Shrunk | null> {
  const tried = new Set<string>();
  let smallest: readonly Fault[] | null = null;
  const result = (isMinimal: boolean): Shrunk | null =>
    smallest && { faults: smallest, before: all.length, isMinimal };
  search: for (;;) {
    const candidates: Iterable<readonly Fault[]> = smallest === null ? [all] : subsetsOf(smallest);
    for (const faults of candidates) {
      const name = faults.map((fault) => all.indexOf(fault)).join();
      if (tried.has(name)) continue;
      if (tried.size === RUNS_MAX || signal?.aborted) return result(false);
      tried.add(name);
      if (!(await fails(faults))) continue;
      smallest = faults;
      continue search;
    }
    return result(!signal?.aborted);
  }
}

/** Yields the subsets to try: the empty one, then ever smaller groups and their complements. */
function* subsetsOf(faults: readonly Fault[]): Generator<readonly Fault[]> {
  yield [];
  for (let size = faults.length; size > 1;) {
    size = Math.ceil(size / 2);
    for (let i = 0; i < faults.length; i += size) yield faults.slice(i, i + size);
    for (let i = 0; i < faults.length; i += size) yield faults.toSpliced(i, size);
  }
}
