/**
 * Gets lost rows from peers, each of which may be damaged elsewhere. What a peer sends is accepted
 * only if it matches what this member stored about the row: the checksum of a large value, or the
 * digest of a range.
 */

import { metaRows } from '../base/buckets.ts';
import { withinMemory } from '../base/memory-limit.ts';
import type { Row } from '../base/ports.ts';
import type { Index, MemberId, RowKey } from '../base/types.ts';
import { storedNumber } from '../replica/position.ts';
import type { Stretch } from '../storage/damaged-backend.ts';
import { isWriteOnce, type KeyRange } from '../storage/digests.ts';
import { isValueOf } from '../storage/value-reader.ts';
import type { LostValue } from '../storage/view.ts';
import { type KeyIndex, type Picked, pickLostRows } from './lost-rows.ts';
import type { Donors, Page } from './row-exchange.ts';

/** Limit: what is gathered stays in memory. A member that has lost more needs a snapshot. */
export const GATHERED_BYTES_MAX: number = withinMemory(256 * 1024 * 1024, 1 / 8);

const POSITION: KeyRange = { from: metaRows.consistentIndex, to: `${metaRows.consistentIndex}\0` };

/**
 * One attempt. All donors are first asked for their position at once, and then for rows in the
 * order of their responses, so a silent one delays no other. It is not asked again.
 */
export class Gathering {
  /** Connected, but of another implementation or release, or too slow. */
  readonly silent = new Set<MemberId>();
  readonly responsive = new Set<MemberId>();
  /** They hold another value under the same revision. */
  readonly diverged = new Set<MemberId>();
  readonly #damaged = new Set<MemberId>();
  /** The applied index of each donor, in the order of their responses. */
  readonly #positions: (readonly [MemberId, Index])[] = [];
  #probes: Set<Promise<void>> | null = null;
  readonly #donors: Donors;
  readonly #signal: AbortSignal;

  constructor(donors: Donors, signal: AbortSignal) {
    this.#donors = donors;
    this.#signal = signal;
  }

  /** Those of the values, which are in key order, that some donor has. */
  async values(lost: readonly LostValue[]): Promise<Row[]> {
    const found: Row[] = [];
    if (lost.length === 0) return found;
    let missing = lost;
    for await (const [donor] of this.#responders()) {
      const left: LostValue[] = [];
      let page = new Map<RowKey, Uint8Array>();
      /** The donor has shown all that it has below this key. */
      let seen: string | null = '';
      for (const wanted of missing) {
        if (seen !== null && wanted.key >= seen) {
          const to = `${missing.at(-1)?.key}\0`;
          const response = await this.#ask(donor, { from: wanted.key, to });
          page = new Map(response?.rows.map(({ key, value }) => [key, value]));
          seen = response?.next ?? null;
        }
        const value = page.get(wanted.key);
        if (value !== undefined && isValueOf(wanted.pointer, value)) {
          found.push({ key: wanted.key, value: Buffer.from(value) });
          continue;
        }
        if (value !== undefined && isWriteOnce(wanted.key)) this.diverged.add(donor);
        left.push(wanted);
      }
      missing = left;
      if (missing.length === 0) break;
    }
    return found;
  }

  /** The rows that complete a stretch; `null` if the donors' rows do not. */
  async missingRows(stretch: Stretch, index: KeyIndex): Promise<Picked | null> {
    const own = new Set(stretch.rows.map(({ key }) => key));
    const ofAll = new Map<RowKey, Row>();
    for await (const [donor] of this.#responders()) {
      const rows = await this.#rowsBut(donor, stretch, own);
      let picked = pickLostRows(stretch, rows, index);
      if (picked.match === 'other values') this.diverged.add(donor);
      if (picked.match === 'other rows') {
        for (const row of rows) ofAll.set(row.key, row);
        if (ofAll.size > rows.length) picked = pickLostRows(stretch, [...ofAll.values()], index);
      }
      if (picked.match === 'same' || picked.match === 'same keys') return picked;
    }
    return null;
  }

  /**
   * The applied index of a donor that could send a snapshot of use; `null` if there is none. To be
   * called last: a donor finds its own damage when it is asked for rows.
   */
  async snapshotIndex(isUsable: (index: Index) => Promise<boolean>): Promise<Index | null> {
    for await (const [donor, index] of this.#responders()) {
      const isSuspect = [this.#damaged, this.diverged, this.silent].some((ids) => ids.has(donor));
      if (!isSuspect && index > 0 && (await isUsable(index))) return index;
    }
    return null;
  }

  async *#responders(): AsyncGenerator<readonly [MemberId, Index]> {
    this.#probes ??= new Set(this.#donors.active().map((donor) => this.#probe(donor)));
    for (let at = 0; at < this.#positions.length || this.#probes.size > 0; ) {
      const next = this.#positions[at];
      if (next === undefined) await Promise.race(this.#probes);
      else {
        at++;
        yield next;
      }
    }
  }

  #probe(donor: MemberId): Promise<void> {
    const probe: Promise<void> = this.#ask(donor, POSITION).then((page) => {
      const get = (key: RowKey) => page?.rows.find((row) => row.key === key)?.value ?? null;
      if (page !== null) this.#positions.push([donor, storedNumber(get, metaRows.consistentIndex)]);
      this.#probes?.delete(probe);
    });
    return probe;
  }

  async #rowsBut(donor: MemberId, range: KeyRange, own: ReadonlySet<RowKey>): Promise<Row[]> {
    const rows: Row[] = [];
    let bytes = 0;
    for (let from: string | null = range.from; from !== null && bytes < GATHERED_BYTES_MAX; ) {
      const page: Page | null = await this.#ask(donor, { from, to: range.to });
      for (const { key, value } of page?.rows ?? []) {
        if (own.has(key)) continue;
        rows.push({ key, value: Buffer.from(value) });
        bytes += key.length + value.length;
      }
      from = page?.next ?? null;
    }
    return rows;
  }

  async #ask(donor: MemberId, range: KeyRange): Promise<Page | null> {
    if (this.silent.has(donor) || range.from >= range.to) return null;
    const page = await this.#donors.ask(donor, range, this.#signal);
    (page === null ? this.silent : this.responsive).add(donor);
    if (page?.isDamaged === true) this.#damaged.add(donor);
    return page;
  }
}
