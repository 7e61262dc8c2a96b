/**
 * Builds a backend from the intact rows of a damaged one, plus rows from peers. No peer needs to be
 * fully intact, so members that are damaged in different places can repair each other.
 */

import { PackedRows } from '../base/packed-rows.ts';
import type { Row } from '../base/ports.ts';
import type { RowKey } from '../base/types.ts';
import type { DamagedBackend, DigestRange, IntactRow } from '../storage/damaged-backend.ts';
import { corrupt } from '../storage/errors.ts';
import type { LostValue } from '../storage/view.ts';
import { FETCHED_BYTES_MAX, type RowFetcher } from './gather.ts';
import type { KeyIndexLookup } from './lost-rows.ts';

/**
 * Limit: the number of key ranges with missing rows (gaps) that a merge can repair. Each gap keeps
 * its hundreds of surviving records in memory.
 */
const GAPS_MAX = 256;
const BYTES_PER_STEP = 256 * 1024;

export class Merge {
  readonly #backend: DamagedBackend;
  readonly #pace: () => Promise<void>;
  #gaps: DigestRange[] = [];
  #lost: LostValue[] = [];
  readonly #values = new Map<RowKey, Uint8Array>();
  /** The rows fetched from peers for each range that has lost rows, keyed by the range's start. */
  readonly #missing = new Map<string, readonly Row[]>();
  #bytes = 0;
  /**
   * The number of fetched rows whose keys were verified but whose values were not, because the
   * digest of their range has no checksum of the values (`Digest.content`).
   */
  unchecked = 0;

  private constructor(backend: DamagedBackend, pace: () => Promise<void>) {
    this.#backend = backend;
    this.#pace = pace;
  }

  /** Finds the lost rows. Returns `null` if the backend has no digests or has lost too much. */
  static async plan(backend: DamagedBackend, pace: () => Promise<void>): Promise<Merge | null> {
    if (!backend.hasDigests) return null;
    const merge = new Merge(backend, pace);
    for await (const stretch of backend.digestRanges()) {
      if (!stretch.isComplete && !isMemberLocal(stretch)) merge.#gaps.push(stretch);
      for (const row of neededRows(stretch)) {
        const { key, pointer } = row;
        if (pointer === null || (await backend.valueOf(row)) !== null) continue;
        merge.#lost.push({ key, pointer });
        merge.#bytes += pointer.length;
      }
      if (merge.#gaps.length > GAPS_MAX || merge.#bytes > FETCHED_BYTES_MAX) return null;
      await pace();
    }
    return merge;
  }

  /** How many rows have come from peers. */
  get fetchedCount(): number {
    return this.#values.size + [...this.#missing.values()].flat().length;
  }

  get isComplete(): boolean {
    return this.#lost.length === 0 && this.#gaps.length === 0;
  }

  /** Makes one attempt to fetch the rows that are still missing. */
  async fetchMissing(fetcher: RowFetcher, index: KeyIndexLookup): Promise<void> {
    for (const { key, value } of await fetcher.values(this.#lost)) this.#values.set(key, value);
    this.#lost = this.#lost.filter(({ key }) => !this.#values.has(key));
    for (const gap of this.#gaps) {
      if (this.#bytes > FETCHED_BYTES_MAX) break;
      const picked = await fetcher.missingRows(gap, index);
      if (picked === null) continue;
      const { rows, match } = picked;
      if (match !== 'same') this.unchecked += rows.length;
      this.#missing.set(gap.from, rows);
      for (const { key, value } of rows) this.#bytes += key.length + value.length;
    }
    this.#gaps = this.#gaps.filter(({ from }) => !this.#missing.has(from));
  }

  /**
   * Yields the intact and the fetched rows in key order. Call it only once `isComplete` is true.
   * Throws if further rows have been damaged since the merge was planned.
   */
  async *rows(path: string): AsyncGenerator<PackedRows> {
    let rows: Row[] = [];
    let bytes = 0;
    for await (const stretch of this.#backend.digestRanges()) {
      const missing = this.#missing.get(stretch.from) ?? [];
      const all = [...neededRows(stretch), ...missing].sort((a, b) => (a.key < b.key ? -1 : 1));
      if (!isMemberLocal(stretch) && all.length !== stretch.digest.count) {
        throw corrupt(path, 'more records were lost during the repair');
      }
      for (const row of all) {
        const { key } = row;
        const value =
          'value' in row
            ? row.value
            : (this.#values.get(key) ?? (await this.#backend.valueOf(row)));
        if (value === null) throw corrupt(path, 'another value was damaged during the repair');
        rows.push({ key, value });
        bytes += key.length + value.length;
        if (bytes < BYTES_PER_STEP) continue;
        yield PackedRows.of({ from: '', to: '' }, rows);
        rows = [];
        bytes = 0;
        await this.#pace();
      }
    }
    if (rows.length > 0) yield PackedRows.of({ from: '', to: '' }, rows);
  }
}

/**
 * Whether the range holds this member's own bookkeeping rows, such as the index checkpoint. Their
 * keys start with `!` and sort before all buckets. A repair can succeed without them.
 */
function isMemberLocal({ from }: DigestRange): boolean {
  return from.startsWith('!');
}

function neededRows(stretch: DigestRange): readonly IntactRow[] {
  if (!isMemberLocal(stretch)) return stretch.rows;
  // Drop the key index checkpoint, which will be recreated.
  return stretch.isComplete ? stretch.rows.filter(({ key }) => !/^!(copy|index)/.test(key)) : [];
}
