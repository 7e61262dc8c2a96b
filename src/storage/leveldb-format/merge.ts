/**
 * Merges LevelDB's table files directly, for bulk reads. LevelDB's binding allocates two buffers per
 * row, which takes ten times as long as finding the row.
 *
 * Except in level 0, the tables of a level do not overlap. Where tables overlap, the highest
 * sequence number wins.
 *
 * Safety: the caller must keep the files from being deleted, and supply any newer entries that are
 * not in tables yet.
 */

import { bisect } from '../../base/bisect.ts';
import { readError } from '../errors.ts';
import { Decoder } from './blocks.ts';
import { compareKeys, Entries, type EntryRange } from './entries.ts';
import { alternating, Table, type TableFile } from './tables.ts';

/** A sorted run: non-overlapping tables in key order. */
export type Run = readonly TableFile[];

/** Parses the property `leveldb.sstables`: a heading per level, then a line per table. */
export function runsOf(listing: string): readonly Run[] {
  const [, ...levels] = listing.split(/^--- level \d+ ---$/m);
  const [levelZero = [], ...older] = levels.map((level) =>
    [...level.matchAll(/^ (\d+):(\d+)\[(.*)/gm)].map(([, number = '', bytes, keys = '']) => ({
      number,
      bytes: Number(bytes),
      span: spanOf(keys),
    })),
  );
  return [...levelZero.map((file) => [file]), ...older].filter((run) => run.length > 0);
}

/** Reads `'first' @ 5 : 1 .. 'last' @ 9 : 1]`, unless a key contains such a separator itself. */
function spanOf(keys: string): TableFile['span'] {
  const bounds = keys.split(/' @ \d+ : \d+(?: \.\. |\]$)/).slice(0, -1);
  if (bounds.length !== 2) return undefined;
  const unescaped = (_: string, hex: string): string => String.fromCharCode(Number(`0x${hex}`));
  return bounds.map((quoted) => quoted.replace(/\\x(..)/g, unescaped).slice(1, 3));
}

/**
 * Yields the newest version of each key in a range, deletions included, in key order and in
 * batches. `logged` supplies the entries of the range that are not in a table yet.
 */
export function newestEntries(
  directory: string,
  runs: readonly Run[],
  range: EntryRange,
  logged?: AsyncGenerator<Entries>,
): AsyncGenerator<Entries> {
  // Opening a table decodes its whole index, so those of other buckets are left out.
  const [from = '', to = ''] = [range.from, range.to].map((key) => key.toString('latin1', 0, 2));
  const mayOverlap = ({ span: [first = from, last = to] = [] }: TableFile): boolean =>
    first <= to && last >= from;
  const sources = runs.map((run) => entriesOf(directory, run.filter(mayOverlap), range));
  return mergeNewest(logged === undefined ? sources : [...sources, logged], range.isTransient);
}

/** Merges sorted sources, keeping the newest version of each key. `EntryRange` explains `isTransient`. */
export async function* mergeNewest(
  sources: readonly AsyncGenerator<Entries>[],
  isTransient = false,
): AsyncGenerator<Entries> {
  const cursors = sources.map((source) => new MergeCursor(source));
  try {
    await Promise.all(cursors.map((cursor) => cursor.fill()));
    let merged = new Entries();
    for (;;) {
      const next = firstOf(cursors, null);
      if (next === null) break;
      const { entries, at } = next;
      const other = firstOf(cursors, next);
      if (other === null) next.at = entries.length;
      else if (compare(next, other) < 0) next.at = next.endBelow(other);
      else next.skipKey(cursors);
      if (merged.length === 0 && next.at - at >= ZERO_COPY_ENTRIES_MIN) {
        yield entries.part(at, next.at);
      } else {
        merged.append(entries, at, next.at);
        if (merged.isFull) {
          yield merged;
          if (isTransient) merged.clear();
          else merged = new Entries();
        }
      }
      for (const cursor of cursors) if (cursor.needsFill) await cursor.fill();
    }
    if (merged.length > 0) yield merged;
  } finally {
    await Promise.all(cursors.map((cursor) => cursor.close()));
  }
}

/**
 * Consecutive entries from one source are yielded without copying if there are this many or more.
 */
const ZERO_COPY_ENTRIES_MIN = 256;

/** The cursor with the smallest key. Among equal keys, the newest version wins. */
function firstOf(cursors: readonly MergeCursor[], except: MergeCursor | null): MergeCursor | null {
  let first: MergeCursor | null = null;
  for (const cursor of cursors) {
    if (cursor === except || cursor.at >= cursor.entries.length) continue;
    const order = first === null ? -1 : compare(cursor, first);
    if (order < 0 || (order === 0 && first !== null && cursor.sequence > first.sequence)) {
      first = cursor;
    }
  }
  return first;
}

function compare(a: MergeCursor, b: MergeCursor): number {
  return compareKeys(a.entries, a.at, b.entries, b.at);
}

class MergeCursor {
  readonly #source: AsyncGenerator<Entries>;
  #isDone = false;
  entries: Entries = new Entries();
  at = 0;

  constructor(source: AsyncGenerator<Entries>) {
    this.#source = source;
  }

  get sequence(): number {
    return this.entries.sequenceAt(this.at);
  }

  get needsFill(): boolean {
    return this.at >= this.entries.length && !this.#isDone;
  }

  /** Returns the index just past the last buffered entry that sorts before `other`'s key. */
  endBelow(other: MergeCursor): number {
    const { length } = this.entries;
    const isBelow = (i: number): boolean =>
      compareKeys(this.entries, i, other.entries, other.at) < 0;
    // Usually either all entries or only a few sort before `other`. So test the last entry first,
    // and then search from the front in doubling steps.
    if (isBelow(length - 1)) return length;
    let step = 1;
    while (this.at + step < length && isBelow(this.at + step)) step *= 2;
    return bisect(this.at + (step >>> 1), this.at + step, (i) => i >= length || !isBelow(i));
  }

  /** Advances this cursor, and all others that are at an older version of the same key. */
  skipKey(cursors: readonly MergeCursor[]): void {
    for (const cursor of cursors) {
      if (cursor !== this && cursor.at < cursor.entries.length && compare(cursor, this) === 0)
        cursor.at++;
    }
    this.at++;
  }

  async fill(): Promise<void> {
    const { done, value } = await this.#source.next();
    this.#isDone = done === true;
    this.entries = done === true ? new Entries() : value;
    this.at = 0;
  }

  async close(): Promise<void> {
    await this.#source.return(undefined);
  }
}

/** Yields the newest version of each key within one run. */
async function* entriesOf(directory: string, run: Run, range: EntryRange): AsyncGenerator<Entries> {
  const decoder = new Decoder(range);
  const buffers = alternating();
  for (let i = await firstTable(directory, run, range); i < run.length; i++) {
    const table = await Table.open(directory, run[i] as TableFile);
    try {
      for await (const blocks of table.blocksFrom(range, buffers)) {
        for (const block of blocks) {
          decoder.read(block);
          if (!decoder.entries.isFull) continue;
          yield range.isTransient ? decoder.entries : decoder.take();
          decoder.entries.clear();
        }
        if (decoder.isPastRange) break;
      }
    } catch (error) {
      throw readError(table.path, error);
    } finally {
      await table.close();
    }
    if (decoder.isPastRange) break;
  }
  if (decoder.entries.length > 0) yield decoder.take();
}

/** Index of the first table in `run` that may have keys in `range`. */
async function firstTable(directory: string, run: Run, range: EntryRange): Promise<number> {
  let low = 0;
  let high = run.length - 1;
  while (low < high) {
    const middle = (low + high) >>> 1;
    const table = await Table.open(directory, run[middle] as TableFile);
    await table.close();
    if (table.endsBefore(range)) low = middle + 1;
    else high = middle;
  }
  return low;
}
