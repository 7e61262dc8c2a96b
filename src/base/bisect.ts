/** Binary search over indexes. */

/** Returns the first index in [`low`, `high`) where `holds` is true, or else `high`. */
export function bisect(low: number, high: number, holds: (i: number) => boolean): number {
  let from = low;
  let to = high;
  while (from < to) {
    const middle = (from + to) >>> 1;
    if (holds(middle)) to = middle;
    else from = middle + 1;
  }
  return from;
}
