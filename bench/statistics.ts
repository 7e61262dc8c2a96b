/** Medians, percentiles and ratios of rounds. */

export interface Spread {
  readonly median: number;
  readonly min: number;
  readonly max: number;
}

/** By nearest rank. `part` is between 0 and 1. */
export function percentile(values: readonly number[], part: number): number {
  const value = values.toSorted((a, b) => a - b)[Math.max(0, Math.ceil(values.length * part) - 1)];
  if (value === undefined) throw new Error('nothing was measured');
  return value;
}

export function median(values: readonly number[]): number {
  const negated = values.map((value) => -value);
  return (percentile(values, 0.5) - percentile(negated, 0.5)) / 2;
}

/** Of the ratios within each round, so that a slow minute affects both sides alike. */
export function ratioOf(ours: readonly number[], other: readonly number[]): Spread {
  const ratios = ours.map((value, round) => value / (other[round] ?? Number.NaN));
  return { median: median(ratios), min: Math.min(...ratios), max: Math.max(...ratios) };
}

/** Neither side won every round. */
export function isInconclusive(ratio: Spread): boolean {
  return ratio.min <= 1 && ratio.max >= 1;
}
