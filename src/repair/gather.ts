/**
 * Gets lost rows from peers, each of which may be damaged elsewhere. What a peer sends is accepted
 * only if it matches what this member stored about the row: the checksum of a large value, or the
 * digest of a range.
 */

import { metaRows } from '../base/buckets.ts';
import { withinMemory } from '../base/memory-limit.ts';
import type { Row } from '../base/ports.ts';
import type { Index, MemberId, RowKey } from '../base/types.ts';
import { storedNumber } from '../replica/apply/position.ts';
import type { DigestRange } from '../storage/damaged-backend.ts';
import { isWriteOnce, type KeyRange } from '../storage/digests.ts';
import { isValueOf } from '../storage/value-reader.ts';
import type { LostValue } from '../storage/view.ts';
import { type KeyIndexLookup, type Picked, pickLostRows } from './lost-rows.ts';
import type { Donors, Page } from './row-exchange.ts';

/**
 * Limit: the total size of the rows that a repair fetches from peers, all of which it holds in
 * memory. A member that has lost more than this needs a snapshot.
 */
export const FETCHED_BYTES_MAX: number = withinMemory(256 * 1024 * 1024, 1 / 8);

const POSITION: KeyRange = { from: metaRows.consistentIndex, to: `${metaRows.consistentIndex}\0` };

/**
 * Makes one attempt to fetch lost rows from peers (donors). It first asks all donors for their
 * applied index, in parallel. It then requests rows only from those that respond, the fastest
 * first, so an unresponsive donor delays no other.
 */
export class RowFetcher {
  /**
   * The connected peers that did not respond: they run Go's etcd or an old release, or are slow.
   */
  readonly silent = new Set<MemberId>();
  readonly responsive = new Set<MemberId>();
  /** Donors that hold a different value for the same revision. */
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

  /** Returns the lost values that some donor can supply. `lost` must be in key order. */
  async values(lost: readonly LostValue[]): Promise<Row[]> {
    const found: Row[] = [];
    if (lost.length === 0) return found;
    let missing = lost;
    for await (const [donor] of this.#responders()) {
      const left: LostValue[] = [];
      let page = new Map<RowKey, Uint8Array>();
      /** The key at which the donor's next page begins; `null` if there are no more pages. */
      let seen: string | null = '';
      for (const wanted of missing) {
        if (seen !== null && wanted.key >= seen) {
          const to = `${missing.at(-1)?.key}\0`;
          const response = await this.#fetchPage(donor, { from: wanted.key, to });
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

  /** Returns the rows missing from a range, or `null` if the donors cannot supply them all. */
  async missingRows(stretch: DigestRange, index: KeyIndexLookup): Promise<Picked | null> {
    const own = new Set(stretch.rows.map(({ key }) => key));
    const combined = new Map<RowKey, Row>();
    for await (const [donor] of this.#responders()) {
      const rows = await this.#fetchExcept(donor, stretch, own);
      let picked = pickLostRows(stretch, rows, index);
      if (picked.match === 'other values') this.diverged.add(donor);
      if (picked.match === 'other rows') {
        for (const row of rows) combined.set(row.key, row);
        if (combined.size > rows.length)
          picked = pickLostRows(stretch, [...combined.values()], index);
      }
      if (picked.match === 'same' || picked.match === 'same keys') return picked;
    }
    return null;
  }

  /**
   * Returns the applied index of a healthy peer that could send a usable snapshot, or `null`. Call
   * this after fetching rows, because a peer may detect its own damage only while reading them.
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
    for (let at = 0; at < this.#positions.length || this.#probes.size > 0;) {
      const next = this.#positions[at];
      if (next === undefined) await Promise.race(this.#probes);
      else {
        at++;
        yield next;
      }
    }
  }

  #probe(donor: MemberId): Promise<void> {
    const probe: Promise<void> = this.#fetchPage(donor, POSITION).then((page) => {
      const get = (key: RowKey) => page?.rows.find((row) => row.key === key)?.value ?? null;
      if (page !== null) this.#positions.push([donor, storedNumber(get, metaRows.consistentIndex)]);
      this.#probes?.delete(probe);
    });
    return probe;
  }

  async #fetchExcept(donor: MemberId, range: KeyRange, own: ReadonlySet<RowKey>): Promise<Row[]> {
    const rows: Row[] = [];
    let bytes = 0;
    for (let from: string | null = range.from; from !== null && bytes < FETCHED_BYTES_MAX;) {
      const page: Page | null = await this.#fetchPage(donor, { from, to: range.to });
      for (const { key, value } of page?.rows ?? []) {
        if (own.has(key)) continue;
        rows.push({ key, value: Buffer.from(value) });
        bytes += key.length + value.length;
      }
      from = page?.next ?? null;
    }
    return rows;
  }

  async #fetchPage(donor: MemberId, range: KeyRange): Promise<Page | null> {
    if (this.silent.has(donor) || range.from >= range.to) return null;
    const page = await this.#donors.fetchPage(donor, range, this.#signal);
    (page === null ? this.silent : this.responsive).add(donor);
    if (page?.isDamaged === true) this.#damaged.add(donor);
    return page;
  }
}
