/**
 * Long tasks as generators that yield wherever they can be interrupted. A task has no clock: its
 * driver checks the time after each step and decides whether to yield to the event loop. A step
 * should therefore take only a few tenths of a millisecond.
 */

/** The number of items that a sort orders or merges between two yields. */
const SORTED_PER_STEP = 2048;

export type Steps<T> = Generator<void, T, void>;

export function finish<T>(steps: Steps<T>): T {
  for (;;) {
    const step = steps.next();
    if (step.done === true) return step.value;
  }
}

/** Sorts `items` stably, yielding at intervals, and returns the first `max` of them. */
export function* sorted<T>(
  items: readonly T[],
  compare: (a: T, b: T) => number,
  max = Number.POSITIVE_INFINITY,
): Steps<readonly T[]> {
  const sorting = new BatchSorter(compare, max);
  for (let from = 0; from < items.length; from += SORTED_PER_STEP) {
    sorting.add(items.slice(from, from + SORTED_PER_STEP));
    yield;
  }
  return yield* sorting.end();
}

/**
 * Sorts items that arrive in batches, and returns the first `max` of them. To save memory, it keeps
 * at most `max` items of each batch.
 */
export class BatchSorter<T> {
  readonly #compare: (a: T, b: T) => number;
  readonly #max: number;
  #runs: (readonly T[])[] = [];
  /** Items at or after this one in sort order cannot be among the first `max`, and are dropped. */
  #bound: T | null = null;

  constructor(compare: (a: T, b: T) => number, max: number) {
    this.#compare = compare;
    this.#max = max;
  }

  /** Adds a batch, which must be small enough to sort in one step. */
  add(items: readonly T[]): void {
    const compare = this.#compare;
    const max = this.#max;
    const bound = this.#bound;
    const run = items.filter((item) => bound === null || compare(item, bound) < 0).sort(compare);
    if (run.length === 0) return;
    this.#runs.push(run.length > max ? run.slice(0, max) : run);
    this.#bound = run[max - 1] ?? bound;
  }

  *end(): Steps<readonly T[]> {
    let runs = this.#runs;
    while (runs.length > 1) {
      const merged: (readonly T[])[] = [];
      for (let i = 0; i < runs.length; i += 2) {
        const left = runs[i] ?? [];
        const right = runs[i + 1];
        merged.push(right === undefined ? left : yield* this.#merge(left, right));
      }
      runs = merged;
    }
    return runs[0] ?? [];
  }

  *#merge(left: readonly T[], right: readonly T[]): Steps<readonly T[]> {
    const compare = this.#compare;
    const length = Math.min(left.length + right.length, this.#max);
    const merged: T[] = [];
    let l = 0;
    let r = 0;
    while (merged.length < length) {
      const end = Math.min(merged.length + SORTED_PER_STEP, length);
      while (merged.length < end) {
        const takesLeft =
          r === right.length || (l < left.length && compare(left[l] as T, right[r] as T) <= 0);
        merged.push((takesLeft ? left[l++] : right[r++]) as T);
      }
      yield;
    }
    return merged;
  }
}
