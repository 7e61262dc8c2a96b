/**
 * The revisions of one key, in memory.
 *
 * A key lives in generations: a put creates it, further puts raise its version, a delete ends the
 * generation, and the next put starts another one with version 1. Take these requests:
 *
 *   revision 2  put k        revision 5  delete k
 *   revision 3  put k        revision 8  put k, and again at 9 and 10
 *
 * Then the revisions of k, oldest first, where t marks the tombstone, are
 *
 *   2  3  5t | 8  9  10           two generations, created at 2 and at 8
 *
 * The newest one is in the fields of the entry (modRevision 10, createRevision 8, version 3), the
 * others in `history`, which most keys do not have. No boundaries are stored, since a generation
 * ends exactly at each tombstone.
 *
 * What a reader at revision R sees is the newest revision <= R, or nothing if that is a tombstone:
 * at 4 the put of 3, at 5 to 7 nothing, at 8 the put of 8.
 *
 * Compaction at C forgets what no reader at C or above can see: everything before the newest
 * revision <= C. That one stays, unless it is a tombstone below C:
 *
 *   C = 4   3  5t | 8  9  10
 *   C = 5   5t | 8  9  10         etcd: a tombstone exactly at C stays, so a watch from C sees it
 *   C = 6   8  9  10
 *   C = 9   9  10                 createRevision and version of the entry do not change
 *
 * If one request deletes a key and puts it again, and etcd 3.7.1 compacts to that revision, it
 * keeps the tombstone, deletes the visible put, and crashes on the next read. We keep the put.
 *
 * An entry with no revisions left is removed from the index, as at C = 6 for a key deleted at 5.
 */

import { type Key, type LeaseId, NO_LEASE, type Revision } from '../base/types.ts';

/** The state of a key after one of its changes. `version` is 0 if that was a deletion. */
export interface KeyState {
  readonly key: Key;
  readonly createRevision: Revision;
  readonly modRevision: Revision;
  readonly version: number;
  readonly lease: LeaseId;
}

/** The index entry of one key. Invariant: `history` ascends and precedes the newest revision. */
export interface KeyEntry extends KeyState {
  createRevision: Revision;
  modRevision: Revision;
  modSub: number;
  version: number;
  lease: LeaseId;
  /** Older revisions as pairs of numbers: main, then 2 * sub (plus 1 for a tombstone). */
  history: number[] | null;
  /**
   * The length of `history`; 0 if it is null. Unlike reading `history`, this allocates no array.
   */
  readonly historyLength: number;
  /** Appends the newest revision to `history`. Call it before recording a newer revision. */
  archive(): void;
}

/** Identifies a revision of an entry: 0 is the oldest in `history`, and the newest comes last. */
export type Position = number;
export const ABSENT: Position = -1;

/** An entry as a plain object, before it is packed into a leaf. */
class NewEntry implements KeyEntry {
  readonly key: Key;
  createRevision: Revision;
  modRevision: Revision;
  modSub: number;
  version: number;
  lease: LeaseId;
  history: number[] | null = null;

  constructor(key: Key, state: Omit<KeyState, 'key'>, modSub: number) {
    this.key = key;
    this.createRevision = state.createRevision;
    this.modRevision = state.modRevision;
    this.modSub = modSub;
    this.version = state.version;
    this.lease = state.lease;
  }

  get historyLength(): number {
    return this.history?.length ?? 0;
  }

  archive(): void {
    this.history ??= [];
    this.history.push(this.modRevision, this.modSub * 2 + (this.version > 0 ? 0 : 1));
  }
}

export function newEntry(key: Key, state: Omit<KeyState, 'key'>, modSub: number): KeyEntry {
  return new NewEntry(key, state, modSub);
}

export function isLive(entry: KeyEntry): boolean {
  return entry.version > 0;
}

export function recordPut(
  entry: KeyEntry,
  main: Revision,
  sub: number,
  version: number,
  createRevision: Revision,
  lease: LeaseId,
): void {
  entry.archive();
  entry.createRevision = createRevision;
  entry.modRevision = main;
  entry.modSub = sub;
  entry.version = version;
  entry.lease = lease;
}

export function recordDelete(entry: KeyEntry, main: Revision, sub: number): void {
  recordPut(entry, main, sub, 0, 0, NO_LEASE);
}

function newest(entry: KeyEntry): Position {
  return entry.historyLength >>> 1;
}

/** Position of the newest revision with main <= `revision`, tombstones included, or ABSENT. */
export function floor(entry: KeyEntry, revision: Revision): Position {
  const top = newest(entry);
  if (entry.modRevision <= revision) return top;
  const { history } = entry;
  if (history === null) return ABSENT;
  let low = 0;
  let high = top;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if ((history[middle * 2] as number) <= revision) low = middle + 1;
    else high = middle;
  }
  return low - 1;
}

/** Position of the put that is visible at `revision`, or ABSENT. */
export function visibleAt(entry: KeyEntry, revision: Revision): Position {
  // The common case. Reading each field only once makes a long range a few percent faster.
  if (entry.modRevision <= revision) return entry.version === 0 ? ABSENT : newest(entry);
  const at = floor(entry, revision);
  return at === ABSENT || isTombstoneAt(entry, at) ? ABSENT : at;
}

/** Whether `at` is the key's newest revision, which is in the entry's fields, not in `history`. */
export function isNewest(entry: KeyEntry, at: Position): boolean {
  return at === newest(entry);
}

export function mainAt(entry: KeyEntry, at: Position): Revision {
  return isNewest(entry, at) ? entry.modRevision : (entry.history?.[at * 2] as number);
}

export function subAt(entry: KeyEntry, at: Position): number {
  return isNewest(entry, at) ? entry.modSub : (entry.history?.[at * 2 + 1] as number) >>> 1;
}

export function isTombstoneAt(entry: KeyEntry, at: Position): boolean {
  if (isNewest(entry, at)) return entry.version === 0;
  return ((entry.history?.[at * 2 + 1] as number) & 1) === 1;
}

/** Whether the entry has this revision. Revisions that a compaction removed do not count. */
export function hasRevision(entry: KeyEntry, main: Revision, sub: number): boolean {
  let at = floor(entry, main);
  for (; at >= 0 && mainAt(entry, at) === main; at--) if (subAt(entry, at) === sub) return true;
  return false;
}

type Compacted =
  /** No revision is left, so the entry must be removed from the index. */
  | 'empty'
  /** A revision at or below the compacted one survives. */
  | 'kept'
  /** Only revisions above the compact revision are left. */
  | 'newer';

/** Compacts an entry. Appends removed revisions to `dropped`, oldest first, as `history` pairs. */
export function compactEntry(entry: KeyEntry, revision: Revision, dropped?: number[]): Compacted {
  const at = floor(entry, revision);
  if (at === ABSENT) return 'newer';
  const drop = isTombstoneAt(entry, at) && mainAt(entry, at) < revision;
  const first = drop ? at + 1 : at;
  const top = newest(entry);
  if (dropped !== undefined && first > 0) {
    const history = entry.history ?? [];
    for (let i = 0; i < Math.min(first, top) * 2; i++) dropped.push(history[i] as number);
    if (first > top) dropped.push(entry.modRevision, entry.modSub * 2 + 1);
  }
  if (first > top) return 'empty';
  if (first === top) entry.history = null;
  else if (first > 0 && entry.history !== null) entry.history = entry.history.slice(first * 2);
  return drop ? 'newer' : 'kept';
}
