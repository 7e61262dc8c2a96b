/**
 * Reads the rows of a damaged backend that match their checksums, and finds the gaps among them.
 *
 * A checksum does not show that a row is current, because a later write or deletion may be lost.
 * Only a matching digest (the stored row count and checksum sum of a key range) shows that. Where a
 * digest does not match, or the digests are damaged, a row is trusted only if LevelDB's block
 * checksums place the damage elsewhere.
 */

import { metaRows } from '../../../base/buckets.ts';
import { crc32c } from '../../../base/crc32c.ts';
import type { Row } from '../../../base/ports.ts';
import type { RowKey } from '../../../base/types.ts';
import { type Digest, Digests, decodeDigest, isWriteOnce } from '../../../storage/digests.ts';
import { nullIfCorrupt } from '../../../storage/errors.ts';
import {
  checksumOf,
  isIntact,
  Keys,
  payloadOf,
  pointerOf,
  TRAILER_BYTES,
} from '../../../storage/record.ts';
import { SequentialReader, valueChecksum } from '../../../storage/value-reader.ts';
import { covers, EVERYTHING, overlap, type Span } from './damaged-table.ts';
import { type LevelRemains, newest } from './level-remains.ts';

export interface DamagedRow {
  readonly key: RowKey;
  /** The value as it is on disk. Any of it may be wrong. */
  readonly bytes: Buffer | null;
}

export interface Damage {
  /** Rows in these ranges may be missing, and those that are there may be outdated or deleted. */
  readonly gaps: readonly Span[];
  /** The rows outside the gaps whose values are damaged, in key order. */
  readonly rows: readonly DamagedRow[];
  /**
   * The key ranges that should contain rows, according to the backend's per-range digests. It is
   * `null` if the digests are damaged or outdated.
   */
  readonly extents: readonly Span[] | null;
  /** Whether the applied index was written by the bulk load of a snapshot, not by a later flush. */
  readonly hasLoadedIndex: boolean;
}

/** Whether the damage leaves this row unaffected, so that its value or its absence is certain. */
export function isSure({ gaps, rows }: Damage, key: string): boolean {
  return !gaps.some((gap) => covers(gap, key)) && !rows.some((row) => row.key === key);
}

interface Tally {
  readonly digest: Digest;
  count: number;
  sum: number;
}

export class BackendRemains {
  readonly #level: LevelRemains;
  readonly #values: SequentialReader;
  /**
   * The count and checksum sum of the rows read in each key range, to compare with the range's
   * stored digest. Empty if the digests do not add up to the total in the head record.
   */
  readonly #tallies: readonly Tally[];
  /**
   * The LevelDB sequence number of the head record, which holds the digests' total and is written
   * after each batch's rows. It is -1 if that record is unreadable or its total does not match.
   */
  readonly #headSequence: number;
  #newestSequence = 0;
  #hasLoadedIndex = false;
  #at = -1;
  readonly #damagedRows: DamagedRow[] = [];
  /** The keys of rows found outside every digest's key range, where no row should exist. */
  readonly #strays: Span[] = [];

  private constructor(level: LevelRemains, digests: readonly Digest[], headSequence: number) {
    this.#level = level;
    this.#values = new SequentialReader(level.directory);
    this.#tallies = digests.map((digest) => ({ digest, count: 0, sum: 0 }));
    this.#headSequence = headSequence;
  }

  static async open(level: LevelRemains): Promise<BackendRemains> {
    const digests: Digest[] = [];
    let head = { total: -1, sequence: -1 };
    for await (const entries of newest(level, Keys.DIGEST, Keys.BATCH)) {
      for (let at = 0; at < entries.length; at++) {
        const key = entries.keyAt(at);
        const record = entries.valueAt(at);
        if (entries.isDeletedAt(at) || !isIntact(crc32c(key), record)) continue;
        const name = key.toString('latin1');
        if (name !== Keys.HEAD) digests.push(decodeDigest(name.slice(1), payloadOf(record)));
        else head = { ...JSON.parse(String(payloadOf(record))), sequence: entries.sequenceAt(at) };
      }
    }
    const isComplete = new Digests(digests).total === head.total;
    return new BackendRemains(level, isComplete ? digests : [], isComplete ? head.sequence : -1);
  }

  /** Yields the intact rows in batches, in key order. Call it only once. */
  async *rows(): AsyncGenerator<readonly Row[]> {
    for await (const entries of newest(this.#level, Keys.ROW, Keys.DIGEST)) {
      let rows: Row[] = [];
      let bytes = 0;
      for (let at = 0; at < entries.length; at++) {
        this.#newestSequence = Math.max(this.#newestSequence, entries.sequenceAt(at));
        if (entries.isDeletedAt(at)) continue;
        const row = await this.#take(entries.keyAt(at), entries.valueAt(at));
        if (row === null) continue;
        if (row.key === metaRows.consistentIndex) {
          this.#hasLoadedIndex = entries.sequenceAt(at) === BULK_LOAD_SEQUENCE;
        }
        rows.push(row);
        bytes += row.value.length;
        if (bytes < STEP_BYTES) continue;
        yield rows;
        rows = [];
        bytes = 0;
      }
      yield rows;
    }
  }

  async #take(stored: Buffer, record: Buffer): Promise<Row | null> {
    const key = stored.toString('latin1', 1) as RowKey;
    const isSound = isIntact(crc32c(stored), record);
    const checksum = record.length < TRAILER_BYTES ? 0 : checksumOf(record);
    this.#count(key, isWriteOnce(key) ? crc32c(stored) : checksum);
    const pointer = isSound ? pointerOf(record) : null;
    let bytes: Buffer | null = payloadOf(record);
    if (pointer !== null) {
      const { file, offset, length } = pointer;
      bytes = await Promise.resolve(this.#values.bytes(file, offset, length)).catch(nullIfCorrupt);
    }
    if (isSound && bytes !== null && (!pointer || valueChecksum(bytes) === pointer.checksum)) {
      return { key, value: bytes };
    }
    this.#damagedRows.push({ key, bytes: bytes && Buffer.from(bytes) });
    return null;
  }

  #count(key: string, sum: number): void {
    if (this.#headSequence < 0) return;
    const tallies = this.#tallies;
    while ((tallies[this.#at + 1]?.digest.from ?? EVERYTHING.last) <= key) {
      if (++this.#at >= tallies.length) break;
    }
    const tally = tallies[this.#at];
    if (tally === undefined || key > tally.digest.last) {
      this.#strays.push({ first: key, last: key });
      return;
    }
    tally.count++;
    tally.sum = (tally.sum + sum) >>> 0;
  }

  /** Returns the damage that was found. Call it after `rows` has been read to the end. */
  damage(): Damage {
    const located = this.#level.damaged.flatMap((span) => {
      const part = overlap(span, { first: Keys.ROW, last: Keys.ROW + EVERYTHING.last });
      return part === null ? [] : { first: part.first.slice(1), last: part.last.slice(1) };
    });
    const metadata = { first: Keys.DIGEST, last: Keys.HEAD };
    const isExplained = this.#level.damaged.some((span) => overlap(span, metadata) !== null);
    let gaps = isExplained ? located : [EVERYTHING];
    let extents: Span[] | null = null;
    // Each batch rewrites the head record after its rows. A row newer than the head record means
    // that the latest head record is lost, so the digests may be outdated and are not used.
    if (this.#headSequence >= this.#newestSequence) {
      extents = this.#tallies.map(({ digest }) => spanOf(digest));
      const wrong = this.#tallies
        .filter(({ digest, count, sum }) => count !== digest.count || sum !== digest.sum)
        .map(({ digest }) => spanOf(digest));
      gaps = [...wrong, ...this.#strays].flatMap((span) => {
        const parts = located.flatMap((one) => overlap(one, span) ?? []);
        return parts.length > 0 ? parts : span;
      });
    }
    const rows = this.#damagedRows.filter(({ key }) => !gaps.some((gap) => covers(gap, key)));
    return { gaps, rows, extents, hasLoadedIndex: this.#hasLoadedIndex };
  }
}

/** The sequence number that `leveldb-format/writer.ts` gives every record. */
const BULK_LOAD_SEQUENCE = 1;
const STEP_BYTES = 1024 * 1024;

function spanOf({ from, last }: Digest): Span {
  return { first: from, last };
}
