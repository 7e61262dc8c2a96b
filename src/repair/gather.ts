/**
 * Gets lost rows from peers, each of which may be damaged elsewhere. What a peer sends is accepted
 * only if it matches what this member stored about the row: the checksum of a large value, or the
 * digest of a range.
 */

import { crc32c } from '../base/bytes.ts';
import { withinMemory } from '../base/memory-limit.ts';
import type { Row } from '../base/ports.ts';
import type { MemberId, RowKey } from '../base/types.ts';
import { addsUp, type Stretch } from '../storage/damaged-backend.ts';
import type { KeyRange } from '../storage/digests.ts';
import { encodeRecord, storedKey } from '../storage/record.ts';
import { isValueOf } from '../storage/value-reader.ts';
import type { LostValue } from '../storage/view.ts';
import type { Donors, Page } from './row-exchange.ts';

/** Limit: what is gathered stays in memory. A member that has lost more needs a snapshot. */
export const GATHERED_BYTES_MAX: number = withinMemory(256 * 1024 * 1024, 1 / 8);

const NO_ROWS: KeyRange = { from: '~', to: '~\0' };

/** One attempt, in which a donor that does not respond is not asked again. */
export class Gathering {
  /** Connected, but of another implementation or release, or too slow. */
  readonly silent = new Set<MemberId>();
  readonly responsive = new Set<MemberId>();
  readonly #donors: Donors;
  readonly #signal: AbortSignal;

  constructor(donors: Donors, signal: AbortSignal) {
    this.#donors = donors;
    this.#signal = signal;
  }

  /** Those of the values, which are in key order, that some donor has. */
  async values(lost: readonly LostValue[]): Promise<Row[]> {
    const found: Row[] = [];
    let missing = lost;
    for (const donor of this.#donors.active()) {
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
        if (value === undefined || !isValueOf(wanted.pointer, value)) left.push(wanted);
        else found.push({ key: wanted.key, value: Buffer.from(value) });
      }
      missing = left;
    }
    return found;
  }

  /** The rows that complete a stretch; `null` if the donors' rows do not. */
  async missingRows(stretch: Stretch): Promise<Row[] | null> {
    const own = new Set(stretch.rows.map(({ key }) => key));
    const completes = (rows: readonly Row[]): boolean =>
      addsUp(stretch.digest, [...stretch.rows, ...rows.map(asRecord)]);
    const ofAll = new Map<RowKey, Row>();
    for (const donor of this.#donors.active()) {
      const rows = await this.#rowsBut(donor, stretch, own);
      if (completes(rows)) return rows;
      for (const row of rows) ofAll.set(row.key, row);
      if (completes([...ofAll.values()])) return [...ofAll.values()];
    }
    return null;
  }

  /** One that knows of no damage of its own, and so could send a snapshot. */
  async hasHealthyDonor(): Promise<boolean> {
    for (const donor of this.#donors.active()) {
      if ((await this.#ask(donor, NO_ROWS))?.isDamaged === false) return true;
    }
    return false;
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
    return page;
  }
}

function asRecord({ key, value }: Row): { readonly key: RowKey; readonly record: Buffer } {
  return { key, record: encodeRecord(crc32c(storedKey(key)), value) };
}
