/**
 * Reads a key range at one revision, in etcd's order: fetch, filter, sort, truncate.
 *
 * A read is pinned to a revision and runs in steps, with writes in between. It stays consistent
 * unless a compaction passes that revision, which the caller checks. Where the index suffices to
 * filter and sort, only the rows in the response are read.
 */

import { must } from '../base/assert.ts';
import { limits } from '../base/limits.ts';
import type { Rows } from '../base/ports.ts';
import { BatchSorter, type Steps } from '../base/steps.ts';
import {
  EMPTY_BYTES,
  EMPTY_KEY,
  type Key,
  keyFromBytes,
  NO_LEASE,
  type Revision,
  type RowKey,
} from '../base/types.ts';
import { SortOrder, SortTarget } from '../codec/gen/etcdserverpb.ts';
import {
  decodeKeyValue,
  type EncodedKeyValue,
  encodeFields,
  encodeKeyValue,
  valueBytesOf,
} from '../codec/key-value.ts';
import { BulkRead } from './bulk-read.ts';
import {
  ABSENT,
  isNewest,
  type KeyEntry,
  mainAt,
  type Position,
  subAt,
  visibleAt,
} from './key-index.ts';
import { type KeyBounds, keyBounds } from './key-range.ts';
import { recordRowKey } from './record.ts';
import type { Tree } from './tree.ts';

/** A subset of `RangeRequest`, so that a decoded request can be passed as it is. */
export interface ReadOptions {
  readonly key: Key;
  /** If empty, only `key` is read. A single zero byte selects every key from `key` on. */
  readonly rangeEnd: Key;
  /** The revision to read at; 0 or below means the current revision. */
  readonly revision: Revision;
  /** The maximum number of keys to return; 0 or below means no limit. */
  readonly limit: number;
  /** The sort direction, as a value of the `SortOrder` enum. */
  readonly sortOrder: number;
  /** The field to sort by, as a value of the `SortTarget` enum. */
  readonly sortTarget: number;
  readonly keysOnly: boolean;
  readonly countOnly: boolean;
  /** This filter and the next three are inclusive bounds. 0 disables a filter. */
  readonly minModRevision: Revision;
  readonly maxModRevision: Revision;
  readonly minCreateRevision: Revision;
  readonly maxCreateRevision: Revision;
}

/** Default options for reading a key, or a range with `rangeEnd`, at the current revision. */
export function readOptions(key: Key, rangeEnd: Key = EMPTY_KEY): ReadOptions {
  return {
    key,
    rangeEnd,
    revision: 0,
    limit: 0,
    sortOrder: SortOrder.NONE,
    sortTarget: SortTarget.KEY,
    keysOnly: false,
    countOnly: false,
    minModRevision: 0,
    maxModRevision: 0,
    minCreateRevision: 0,
    maxCreateRevision: 0,
  };
}

export interface RangeResult {
  readonly kvs: EncodedKeyValue[];
  /** The number of keys in the range at the requested revision, ignoring limit and filters. */
  readonly count: number;
  readonly more: boolean;
  /** The store's revision when the read began, not the requested one. */
  readonly revision: Revision;
}

export interface RangeSource {
  readonly tree: Tree;
  /**
   * The revision at which the tree's counts of live keys are valid. It is ahead of the store's
   * revision once an open write transaction has changed a key.
   */
  readonly newest: Revision;
  readonly rows: Rows;
}

/** The memory used so far by one read request, summed over all of its ranges. */
export interface ReadSize {
  bytes: number;
  /**
   * The predicted final size in bytes of the ranges that are too long to read in one step. Each
   * range's size is extrapolated from the keys of its first step.
   */
  forecast: number;
}

/** The estimated memory overhead of the object for one key-value pair or `Hit`. */
const PAIR_OVERHEAD_BYTES = 100;

/** Estimates the memory that a key-value pair uses in a result; 0 if `kv` is undefined. */
export function pairBytes(kv: EncodedKeyValue | undefined): number {
  return kv === undefined ? 0 : kv.length + PAIR_OVERHEAD_BYTES;
}

type Pairs = { readonly rows: Pick<Rows, 'get' | 'inMemory'> };

function listedPairs(rows: Rows, isBulk: boolean, isSorted = false): Pairs {
  const get = (key: RowKey): Uint8Array | null =>
    rows.getExisting?.(key, isBulk, isSorted) ?? rows.get(key, isBulk);
  return { rows: { get, inMemory: (key) => rows.inMemory?.(key) } };
}

/** A candidate for the response, with the fields needed to filter and sort it. */
interface Hit {
  readonly key: Key;
  /** The key's mod revision as the scan saw it. It identifies the row even if the key changes. */
  readonly main: Revision;
  readonly sub: number;
  readonly createRevision: Revision;
  readonly version: number;
  /** `row`, `value` and `valueStart` are filled in only when sorting by value. */
  readonly row: EncodedKeyValue | null;
  readonly value: Uint8Array;
  /** The first bytes of `value`. Strings compare several times faster than buffers. */
  readonly valueStart: string;
}

/**
 * What a row counts towards the first step of a read in revision order. That step is a sample in key
 * order, where each row may need a table opened, so it is kept short.
 */
const SAMPLE_ROW_BYTES = limits.stepBytesMax / 16;

/** A read that filters or sorts more keys than this yields before its first step. */
const SORTED_AT_ONCE_MAX = 100;

/** Reads a range at revision `pinned`. `current` is the revision to report in the result. */
export function* readRange(
  source: RangeSource,
  options: ReadOptions,
  current: Revision,
  pinned: Revision,
  size: ReadSize = { bytes: 0, forecast: 0 },
  stepKeysMax: number = limits.stepKeysMax,
): Steps<RangeResult> {
  const { limit, countOnly } = options;
  const { from, to } = keyBounds(options.key, options.rangeEnd);
  const present = source.tree.weightBetween(from, to);
  const total = pinned === source.newest ? present : null;
  if (total === 0 || (total !== null && countOnly)) {
    return { kvs: [], count: total, more: false, revision: current };
  }
  const plain = isPlain(options);
  const max = fetchMax(options, plain);
  const expected = Math.min(present, max);
  const isBulk = expected > limits.rowsCachedPerReadMax;
  const isSorted = plain && !options.keysOnly && expected > limits.unsortedReadKeysMax;
  const pairs = listedPairs(source.rows, isBulk, isSorted);
  const selection = plain || countOnly ? null : new Selection(pairs, options, size);
  const kvs: EncodedKeyValue[] = [];
  let bulk: BulkRead | null = null;
  const take = (entry: KeyEntry, at: Position): number => {
    if (selection !== null) return selection.add(entry, at);
    const kv = bulk?.next(mainAt(entry, at), subAt(entry, at)) ?? pairAt(pairs, options, entry, at);
    kvs.push(kv);
    size.bytes += pairBytes(kv);
    return isSorted && bulk === null ? Math.max(kv.length, SAMPLE_ROW_BYTES) : kv.length;
  };
  let counted = 0;
  const visit = (entry: KeyEntry): number => {
    const at = visibleAt(entry, pinned);
    if (at === ABSENT) return 0;
    const bytes = ++counted <= max ? take(entry, at) : 0;
    // `total`, the range's key count, is known in advance only at the newest revision. At an older
    // one it is null, and the scan must continue past the limit to count the keys.
    return total === null || counted < expected ? bytes : STOP_SCAN;
  };
  const start = total === null ? from : source.tree.skipDeleted(from);
  const scan = scanSteps(source, { from: start, to }, visit, stepKeysMax);
  // All waiters of a lock sort its queue after the same read barrier, and so must take turns.
  if (selection !== null && expected > SORTED_AT_ONCE_MAX) yield;
  const before = size.bytes;
  for (let step = 0; scan.next().done !== true; step++) {
    if (step === 0 && size.bytes > before) {
      size.forecast += Math.ceil(((size.bytes - before) / Math.min(counted, max)) * expected);
    }
    // The first step reads all of its rows, because the forecast needs their size.
    if (isSorted) bulk ??= new BulkRead(pairs.rows, kvs);
    selection?.sort();
    yield;
  }
  if (bulk !== null) yield* bulk.finish(size, stepKeysMax);
  if (selection !== null) yield* selection.readInto(kvs, stepKeysMax);
  const count = total ?? counted;
  const more = !countOnly && limit > 0 && (selection?.passed ?? count) > limit;
  return { kvs, count, more, revision: current };
}

/** Filters, sorts and truncates the keys that a scan finds. */
class Selection {
  /** The number of keys that have passed the filters. */
  passed = 0;
  readonly #pairs: Pairs;
  readonly #options: ReadOptions;
  readonly #size: ReadSize;
  readonly #sorting: BatchSorter<Hit> | null;
  #hits: Hit[] = [];

  constructor(pairs: Pairs, options: ReadOptions, size: ReadSize) {
    this.#pairs = pairs;
    this.#options = options;
    this.#size = size;
    this.#sorting = sortingOf(options);
  }

  /**
   * Adds a key if it passes the filters. Returns the size of the row read to sort by value, or 0.
   */
  add(entry: KeyEntry, at: Position): number {
    const hit = hitAt(this.#pairs, this.#options, entry, at);
    const bytes = hit.row?.length ?? 0;
    if (!passes(this.#options, hit)) return bytes;
    this.passed++;
    this.#hits.push(hit);
    if (this.#options.limit <= 0) this.#size.bytes += bytes + PAIR_OVERHEAD_BYTES;
    return bytes;
  }

  /** Sorts the new hits. Call it after each step, to free the hits beyond the limit early. */
  sort(): void {
    if (this.#sorting === null) return;
    this.#sorting.add(this.#hits);
    this.#hits = [];
  }

  *readInto(kvs: EncodedKeyValue[], stepKeysMax: number): Steps<void> {
    const options = this.#options;
    this.sort();
    const hits = this.#sorting === null ? byKey(this.#hits, options) : yield* this.#sorting.end();
    let bytes = 0;
    for (const hit of hits) {
      const kv = pairOf(this.#pairs, options, hit);
      kvs.push(kv);
      if (options.limit > 0 || kv !== hit.row) this.#size.bytes += pairBytes(kv);
      bytes += kv.length;
      if (kvs.length % stepKeysMax !== 0 && bytes < limits.stepBytesMax) continue;
      bytes = 0;
      yield;
    }
  }
}

export const STOP_SCAN = -1;

/**
 * Visits the index entries of a range in order, including deleted keys. `visit` returns how many
 * bytes it read, or `STOP_SCAN`. Keys may be added and removed between steps.
 */
export function* scanSteps(
  source: Pick<RangeSource, 'tree'>,
  { from, to }: KeyBounds,
  visit: (entry: KeyEntry) => number,
  stepKeysMax: number = limits.stepKeysMax,
): Steps<void> {
  let next: Key | null = from;
  while (next !== null) {
    const start: Key = next;
    next = null;
    let keys = 0;
    let bytes = 0;
    source.tree.scan(start, to, (entry) => {
      if (keys === stepKeysMax || bytes >= limits.stepBytesMax) {
        next = entry.key;
        return false;
      }
      keys++;
      const read = visit(entry);
      bytes += read;
      return read !== STOP_SCAN;
    });
    if (next !== null) yield;
  }
}

function isPlain(options: ReadOptions): boolean {
  return !isFiltered(options) && options.sortTarget === SortTarget.KEY && !isDescending(options);
}

function isDescending(options: ReadOptions): boolean {
  return options.sortOrder === SortOrder.DESCEND;
}

export function isFiltered(options: ReadOptions): boolean {
  return (
    options.minModRevision !== 0 ||
    options.maxModRevision !== 0 ||
    options.minCreateRevision !== 0 ||
    options.maxCreateRevision !== 0
  );
}

// Returns how many keys to fetch. etcd: without an explicit order or a filter, only the first
// `limit + 1` keys are fetched, so sorting by a target other than the key considers only those.
function fetchMax(options: ReadOptions, plain: boolean): number {
  const { limit, sortOrder } = options;
  if (options.countOnly) return 0;
  if (limit <= 0) return Number.POSITIVE_INFINITY;
  if (plain) return limit;
  if (sortOrder !== SortOrder.NONE || isFiltered(options)) return Number.POSITIVE_INFINITY;
  return limit + 1;
}

/** Fast path for the most common read: a single key. */
export function readPoint(
  source: RangeSource,
  options: ReadOptions,
  current: Revision,
  pinned: Revision,
): RangeResult {
  const entry = source.tree.get(options.key);
  const at = entry === null ? ABSENT : visibleAt(entry, pinned);
  if (entry === null || at === ABSENT) return { kvs: [], count: 0, more: false, revision: current };
  const kvs = options.countOnly ? [] : [rowAt(source, entry, at)];
  return { kvs, count: 1, more: false, revision: current };
}

/** Whether the read can take the fast path `readPoint`: one key, no filter, no `keysOnly`. */
export function isPointRead(options: ReadOptions): boolean {
  return options.rangeEnd === '' && !options.keysOnly && !isFiltered(options);
}

export function rowAt({ rows }: Pairs, entry: KeyEntry, at: Position): EncodedKeyValue {
  if (isNewest(entry, at)) return loadRow(rows, entry.modRevision, entry.modSub);
  return loadRow(rows, mainAt(entry, at), subAt(entry, at));
}

function loadRow(rows: Pairs['rows'], main: Revision, sub: number): EncodedKeyValue {
  return must(rows.get(recordRowKey(main, sub)), 'every revision of the index has its row');
}

export interface RangeChunk {
  readonly kvs: EncodedKeyValue[];
  /** The key at which to continue; `null` at the end of the range. */
  readonly next: Key | null;
  /** Whether the chunk stopped at `pairsMax` although the range has another visible key. */
  readonly isFull: boolean;
}

/**
 * Reads up to `pairsMax` pairs in key order, without counting the rest of the range. It visits at
 * most `keysMax` index entries, so a chunk may be empty before the range ends.
 */
export function readChunk(
  source: RangeSource,
  options: Pick<ReadOptions, 'key' | 'rangeEnd' | 'keysOnly'>,
  pinned: Revision,
  { pairsMax, keysMax }: { pairsMax: number; keysMax: number },
): RangeChunk {
  const { from, to } = keyBounds(options.key, options.rangeEnd);
  const kvs: EncodedKeyValue[] = [];
  let next: Key | null = null;
  let isFull = false;
  let left = keysMax;
  const pairs = listedPairs(source.rows, false);
  source.tree.scan(from, to, (entry) => {
    const at = visibleAt(entry, pinned);
    isFull = at !== ABSENT && kvs.length === pairsMax;
    if (isFull || left-- === 0) {
      next = entry.key;
      return false;
    }
    if (at !== ABSENT) kvs.push(pairAt(pairs, options, entry, at));
    return true;
  });
  return { kvs, next, isFull };
}

function pairAt(
  source: Pairs,
  { keysOnly }: Pick<ReadOptions, 'keysOnly'>,
  entry: KeyEntry,
  at: Position,
): EncodedKeyValue {
  if (!keysOnly) return rowAt(source, entry, at);
  if (!isNewest(entry, at)) return withoutValueAndLease(rowAt(source, entry, at));
  const { key, createRevision, modRevision, version } = entry;
  return encodeFields(key, createRevision, modRevision, version, EMPTY_BYTES, NO_LEASE);
}

const VALUE_START_BYTES = 32;

function hitAt(source: Pairs, { sortTarget }: ReadOptions, entry: KeyEntry, at: Position): Hit {
  const main = mainAt(entry, at);
  const sub = subAt(entry, at);
  const byValue = sortTarget === SortTarget.VALUE;
  const fresh = isNewest(entry, at);
  const row = byValue || !fresh ? loadRow(source.rows, main, sub) : null;
  const { createRevision, version } = fresh || row === null ? entry : decodeKeyValue(row);
  const value = byValue && row !== null ? valueBytesOf(row) : EMPTY_BYTES;
  const valueStart = byValue ? keyFromBytes(value.subarray(0, VALUE_START_BYTES)) : EMPTY_KEY;
  const { key } = entry;
  return { key, main, sub, createRevision, version, row: byValue ? row : null, value, valueStart };
}

function pairOf(source: Pairs, options: ReadOptions, hit: Hit): EncodedKeyValue {
  if (options.keysOnly && options.sortTarget !== SortTarget.VALUE) {
    const { key, main, createRevision, version } = hit;
    return encodeFields(key, createRevision, main, version, EMPTY_BYTES, NO_LEASE);
  }
  const row = hit.row ?? loadRow(source.rows, hit.main, hit.sub);
  return options.keysOnly ? withoutValue(row) : row;
}

// etcd: since 3.7 a keys_only response is built from the key index and so has no lease, unless the
// values had to be fetched for sorting.
function withoutValueAndLease(row: EncodedKeyValue): EncodedKeyValue {
  return encodeKeyValue({ ...decodeKeyValue(row), value: EMPTY_BYTES, lease: NO_LEASE });
}

function withoutValue(row: EncodedKeyValue): EncodedKeyValue {
  return encodeKeyValue({ ...decodeKeyValue(row), value: EMPTY_BYTES });
}

function passes(options: ReadOptions, hit: Hit): boolean {
  const { minModRevision, maxModRevision, minCreateRevision, maxCreateRevision } = options;
  return (
    (minModRevision === 0 || hit.main >= minModRevision) &&
    (maxModRevision === 0 || hit.main <= maxModRevision) &&
    (minCreateRevision === 0 || hit.createRevision >= minCreateRevision) &&
    (maxCreateRevision === 0 || hit.createRevision <= maxCreateRevision)
  );
}

/** Returns a sorter that keeps ties in key order, or `null` if the sort target is the key. */
function sortingOf(options: ReadOptions): BatchSorter<Hit> | null {
  const sign = isDescending(options) ? -1 : 1;
  const max = options.limit > 0 ? options.limit : Number.POSITIVE_INFINITY;
  const by = (compare: (a: Hit, b: Hit) => number): BatchSorter<Hit> =>
    new BatchSorter((a, b) => sign * compare(a, b), max);
  switch (options.sortTarget) {
    case SortTarget.VERSION:
      return by((a, b) => a.version - b.version);
    case SortTarget.CREATE:
      return by((a, b) => a.createRevision - b.createRevision);
    case SortTarget.MOD:
      return by((a, b) => a.main - b.main);
    case SortTarget.VALUE:
      return by((a, b) => {
        if (a.valueStart < b.valueStart) return -1;
        return a.valueStart > b.valueStart ? 1 : Buffer.compare(a.value, b.value);
      });
    default:
      return null;
  }
}

function byKey(hits: Hit[], options: ReadOptions): readonly Hit[] {
  if (isDescending(options)) hits.reverse();
  return options.limit > 0 ? hits.slice(0, options.limit) : hits;
}
