/** Finds the name that a user has mistyped. */

import { distance } from 'fastest-levenshtein';

export { distance };

/** The largest edit distance that counts as a typo. Swapping two letters takes two edits. */
export const DISTANCE_MAX = 2;

/** Returns the closest name within typo distance, or else the only name that completes `typed`. */
function nearestTo(typed: string, names: readonly string[]): string | undefined {
  const wanted = typed.toLowerCase().replaceAll('_', '-');
  if (wanted.length <= DISTANCE_MAX) return undefined;
  const [nearest] = names
    .filter((name) => Math.abs(name.length - wanted.length) <= DISTANCE_MAX)
    .filter((name) => distance(wanted, name) <= DISTANCE_MAX)
    .sort((a, b) => distance(wanted, a) - distance(wanted, b));
  const longer = names.filter((name) => name === `ext-${wanted}` || name.startsWith(wanted));
  return nearest ?? (longer.length === 1 ? longer[0] : undefined);
}

/** Returns a "Did you mean" line for an unknown flag's error, or '' if no name is similar. */
export function suggestFlag(typed: string, names: readonly string[]): string {
  const meant = nearestTo(typed, names);
  return meant === undefined ? '' : `\nDid you mean --${meant}?`;
}
