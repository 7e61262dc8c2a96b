/**
 * Reads the history of a quiet key range through the key index. A scan of the backend would decode
 * the rows of all other keys too.
 */

import { CopyPool } from '../base/copy-pool.ts';
import type { Interval } from '../base/interval-tree.ts';
import { limits } from '../base/limits.ts';
import type { Revision, RowKey } from '../base/types.ts';
import { type Event, eventFromRow } from './event.ts';
import type { History } from './history.ts';
import { floor, isTombstoneAt, mainAt, subAt } from './key-index.ts';
import type { RangeSource } from './range.ts';
import { recordRowKey, tombstoneRowKey } from './record.ts';

/** The work of looking up one row. Visiting a key of the index, or scanning a row, counts as 1. */
const LOOKUP_WORK = 4;

/**
 * Reads the events in `range` of the revisions `from` to `to`, inclusive. It returns null if that
 * takes more than `workMax` or `limits.watchCatchUpBytesMax`, or if a row is missing. The caller
 * then scans the backend, which reports a lost row as damage.
 */
export function readIndexedHistory(
  { tree, rows }: RangeSource,
  range: Interval,
  { from, to, workMax }: { from: Revision; to: Revision; workMax: number },
): History | null {
  const rowKeys: RowKey[] = [];
  let work = 0;
  tree.scan(range.from, range.to === '' ? null : range.to, (entry) => {
    const before = floor(entry, from - 1);
    const last = floor(entry, to);
    work += 1 + LOOKUP_WORK * (last - before);
    if (work > workMax) return false;
    for (let at = before + 1; at <= last; at++) {
      const rowKeyOf = isTombstoneAt(entry, at) ? tombstoneRowKey : recordRowKey;
      rowKeys.push(rowKeyOf(mainAt(entry, at), subAt(entry, at)));
    }
    return true;
  });
  if (work > workMax) return null;
  const events: Event[] = [];
  const pool = new CopyPool();
  let bytes = 0;
  for (const rowKey of rowKeys.sort()) {
    const value = bytes < limits.watchCatchUpBytesMax ? rows.get(rowKey) : null;
    if (value === null) return null;
    bytes += value.length;
    events.push(eventFromRow(rowKey, value, pool));
  }
  return { events, next: to + 1 };
}
