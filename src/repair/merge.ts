/**
 * Makes a backend of the intact rows of a damaged one and of the rows that peers have. It needs no
 * peer that is whole, so members that are damaged in different places heal each other.
 */

import { PackedRows } from '../base/packed-rows.ts';
import type { Row } from '../base/ports.ts';
import type { RowKey } from '../base/types.ts';
import type { DamagedBackend, Remnant, Stretch } from '../storage/damaged-backend.ts';
import { corrupt } from '../storage/errors.ts';
import type { LostValue } from '../storage/view.ts';
import { GATHERED_BYTES_MAX, type Gathering } from './gather.ts';
import type { KeyIndex } from './lost-rows.ts';

/** Limit: each gap keeps up to a few hundred records in memory. */
const GAPS_MAX = 256;
const BYTES_PER_STEP = 256 * 1024;

export class Merge {
  readonly #backend: DamagedBackend;
  readonly #pace: () => Promise<void>;
  #gaps: Stretch[] = [];
  #lost: LostValue[] = [];
  readonly #values = new Map<RowKey, Uint8Array>();
  /** By the start of their stretch. */
  readonly #missing = new Map<string, readonly Row[]>();
  #bytes = 0;
  /** Rows from peers whose values could not be checked, for lack of a content sum. */
  unchecked = 0;

  private constructor(backend: DamagedBackend, pace: () => Promise<void>) {
    this.#backend = backend;
    this.#pace = pace;
  }

  /** Finds what is lost. `null` if that cannot be told, or is too much. */
  static async plan(backend: DamagedBackend, pace: () => Promise<void>): Promise<Merge | null> {
    if (!backend.hasDigests) return null;
    const merge = new Merge(backend, pace);
    for await (const stretch of backend.stretches()) {
      if (!stretch.isComplete && !isOwn(stretch)) merge.#gaps.push(stretch);
      for (const row of neededRows(stretch)) {
        const { key, pointer } = row;
        if (pointer === null || (await backend.valueOf(row)) !== null) continue;
        merge.#lost.push({ key, pointer });
        merge.#bytes += pointer.length;
      }
      if (merge.#gaps.length > GAPS_MAX || merge.#bytes > GATHERED_BYTES_MAX) return null;
      await pace();
    }
    return merge;
  }

  /** How many rows have come from peers. */
  get gathered(): number {
    return this.#values.size + [...this.#missing.values()].flat().length;
  }

  get isComplete(): boolean {
    return this.#lost.length === 0 && this.#gaps.length === 0;
  }

  /** Asks the donors once for what is still lost. */
  async gather(gathering: Gathering, index: KeyIndex): Promise<void> {
    for (const { key, value } of await gathering.values(this.#lost)) this.#values.set(key, value);
    this.#lost = this.#lost.filter(({ key }) => !this.#values.has(key));
    for (const gap of this.#gaps) {
      if (this.#bytes > GATHERED_BYTES_MAX) break;
      const picked = await gathering.missingRows(gap, index);
      if (picked === null) continue;
      const { rows, match } = picked;
      if (match !== 'same') this.unchecked += rows.length;
      this.#missing.set(gap.from, rows);
      for (const { key, value } of rows) this.#bytes += key.length + value.length;
    }
    this.#gaps = this.#gaps.filter(({ from }) => !this.#missing.has(from));
  }

  /** All rows in order, once nothing is lost. Rejects if the damage has spread meanwhile. */
  async *rows(path: string): AsyncGenerator<PackedRows> {
    let rows: Row[] = [];
    let bytes = 0;
    for await (const stretch of this.#backend.stretches()) {
      const missing = this.#missing.get(stretch.from) ?? [];
      const all = [...neededRows(stretch), ...missing].sort((a, b) => (a.key < b.key ? -1 : 1));
      if (!isOwn(stretch) && all.length !== stretch.digest.count) {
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
        [rows, bytes] = [[], 0];
        await this.#pace();
      }
    }
    if (rows.length > 0) yield PackedRows.of({ from: '', to: '' }, rows);
  }
}

/** Rows below the buckets differ between members, and a start can do without them. */
function isOwn({ from }: Stretch): boolean {
  return from.startsWith('!');
}

function neededRows(stretch: Stretch): readonly Remnant[] {
  if (!isOwn(stretch)) return stretch.rows;
  // The index checkpoint is made anew.
  return stretch.isComplete ? stretch.rows.filter(({ key }) => !/^!(copy|index)/.test(key)) : [];
}
