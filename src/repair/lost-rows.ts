/**
 * Picks the rows that a range has lost from those that peers offer. A peer that is behind also has
 * rows that this member has deleted since. However rows are picked, the range's digest decides.
 */

import type { Row } from '../base/ports.ts';
import type { StoreView } from '../replica/state-machine.ts';
import type { Stretch } from '../storage/damaged-backend.ts';
import {
  compareWith,
  isWriteOnce,
  type Match,
  type Share,
  shareOfRecord,
  shareOfRow,
} from '../storage/digests.ts';

/** The key index of the damaged backend; `null` if the member could not start on it. */
export type KeyIndex = Pick<StoreView, 'isIndexed'> | null;

export interface Picked {
  readonly rows: readonly Row[];
  readonly match: Match;
}

/** Limit: a few milliseconds, which is enough for any two rows of a full range. */
const SEARCH_STEPS_MAX = 200_000;
const SEARCH_DEPTH_MAX = 16;

/** `offered` has none of the rows that the stretch still has. */
export function pickLostRows(stretch: Stretch, offered: readonly Row[], index: KeyIndex): Picked {
  const { digest } = stretch;
  const own = stretch.rows.map(shareOfRecord);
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
  // Safety: among so many subsets, one may have the right sum by chance. The content sum has to
  // confirm it.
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

function sumOf(shares: readonly Share[]): number {
  return shares.reduce((all, { sum }) => (all + sum) | 0, 0);
}

/** The positions of `count` shares that add up to `sum`. Empty if none were found. */
function findSubset(shares: readonly Share[], count: number, sum: number): ReadonlySet<number> {
  const found = new Set<number>();
  let steps = 0;
  const search = (from: number, left: number, rest: number): boolean => {
    if (left === 0) return rest === 0;
    for (let at = from; at + left <= shares.length && steps++ < SEARCH_STEPS_MAX; at++) {
      if (!search(at + 1, left - 1, (rest - (shares[at] as Share).sum) | 0)) continue;
      found.add(at);
      return true;
    }
    return false;
  };
  if (count <= SEARCH_DEPTH_MAX) search(0, count, sum);
  return found;
}
