/**
 * Picks a range's lost rows from those that peers offer. A lagging peer also offers rows that this
 * member has since deleted. Every selection is checked against the range's digest.
 */

import type { Row } from '../base/ports.ts';
import type { StoreView } from '../replica/apply/state-machine.ts';
import type { DigestRange } from '../storage/damaged-backend.ts';
import {
  compareWith,
  isWriteOnce,
  type Match,
  type RowSums,
  shareOfRecord,
  shareOfRow,
} from '../storage/digests.ts';

/**
 * Tells whether the member's key index lists a row. It is `null` if the backend was too damaged for
 * the member to start.
 */
export type KeyIndexLookup = Pick<StoreView, 'isIndexed'> | null;

export interface Picked {
  readonly rows: readonly Row[];
  readonly match: Match;
}

/**
 * The maximum number of steps in the search for the lost rows among those that peers offer. These
 * steps take a few milliseconds, and suffice to try every pair of rows in a digest's range.
 */
const SEARCH_STEPS_MAX = 200_000;
const SEARCH_DEPTH_MAX = 16;

/**
 * Selects the rows that `range` has lost from those that peers have `offered`. The caller must
 * leave out of `offered` the rows that the range still has.
 */
export function pickLostRows(
  range: DigestRange,
  offered: readonly Row[],
  index: KeyIndexLookup,
): Picked {
  const { digest } = range;
  const own = range.rows.map(shareOfRecord);
  const picked = (rows: readonly Row[]): Picked => ({
    rows,
    match: compareWith(digest, [...own, ...rows.map(shareOfRow)]),
  });
  const count = digest.count - own.length;
  if (offered.length <= count || count <= 0) return picked(offered);
  if (index !== null && isWriteOnce(digest.from)) {
    const indexed = picked(offered.filter((row) => index.isIndexed(row)));
    if (indexed.match !== 'other rows') return indexed;
  }
  // Safety: the search below tries many subsets of the offered rows, and a wrong one may match
  // `digest.sum` by chance. So search only if the second checksum, `digest.content`, can confirm
  // it.
  if (digest.content === null) return picked(offered);
  const shares = offered.map(shareOfRow);
  const sum = (digest.sum - sumOf(own)) | 0;
  const surplus = offered.length - count;
  const seeksLost = count <= surplus;
  const found = seeksLost
    ? findSubset(shares, count, sum)
    : findSubset(shares, surplus, (sumOf(shares) - sum) | 0);
  return picked(offered.filter((_, at) => found.has(at) === seeksLost));
}

function sumOf(shares: readonly RowSums[]): number {
  return shares.reduce((all, { sum }) => (all + sum) | 0, 0);
}

/**
 * Searches `shares` for exactly `count` elements whose checksums add up to `sum`. Returns their
 * indexes, or an empty set if it finds no such combination.
 */
function findSubset(shares: readonly RowSums[], count: number, sum: number): ReadonlySet<number> {
  const found = new Set<number>();
  let steps = 0;
  const search = (from: number, left: number, rest: number): boolean => {
    if (left === 0) return rest === 0;
    for (let at = from; at + left <= shares.length && steps++ < SEARCH_STEPS_MAX; at++) {
      if (!search(at + 1, left - 1, (rest - (shares[at] as RowSums).sum) | 0)) continue;
      found.add(at);
      return true;
    }
    return false;
  };
  if (count <= SEARCH_DEPTH_MAX) search(0, count, sum);
  return found;
}
