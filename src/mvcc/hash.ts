/**
 * HashKV: etcd's CRC-32C over the records of bucket `key`. It is equal on all members with the same
 * history and compact revision, because compacted records that await deletion are skipped. Only
 * hashes at compacted revisions are served from memory; caching others would hide corruption.
 */

import { buckets } from '../base/buckets.ts';
import { crc32c } from '../base/crc32c.ts';
import { limits } from '../base/limits.ts';
import type { PackedRows } from '../base/packed-rows.ts';
import type { Revision } from '../base/types.ts';
import type { KeptRecords } from './kept-records.ts';
import { isTombstoneAt, mainRevisionAt } from './record.ts';

const SEED = crc32c(Buffer.from(buckets.key.name, 'latin1'));

export interface HashResult {
  readonly hash: number;
  /** The last revision that the hash covers. */
  readonly hashRevision: Revision;
  /** The compact revision at which the hash was computed; -1 if the store was never compacted. */
  readonly compactRevision: Revision;
  /** The store's revision when hashing began, after any earlier hashes had finished. */
  readonly currentRevision: Revision;
  /**
   * Set if the hash may include compacted records. etcd: if the store has no live key, compacted
   * records are hashed until they are physically deleted. The hash then depends on the compaction's
   * progress, and on which tombstones that version of etcd keeps.
   */
  readonly countsCompacted?: true;
}

type Comparable = Pick<HashResult, 'hash' | 'compactRevision' | 'countsCompacted'>;

/** Decides from two members' hashes at one revision whether the members have the same keys. */
export function compareHash(own: Comparable, other: Comparable): 'same' | 'different' | 'unknown' {
  if (own.compactRevision !== other.compactRevision) return 'unknown';
  if (own.hash === other.hash) return 'same';
  return own.countsCompacted === true ? 'unknown' : 'different';
}

/** Groups the members' hashes that agree in revision, compact revision and value. */
export function groupByHash<T extends Comparable & { readonly hashRevision: Revision }>(
  hashes: readonly T[],
): readonly (readonly T[])[] {
  const agree = (a: T, b: T): boolean =>
    a.hashRevision === b.hashRevision && compareHash(a, b) === 'same';
  return hashes
    .filter((one) => hashes.find((other) => agree(one, other)) === one)
    .map((first) => hashes.filter((other) => agree(first, other)));
}

/** etcd: HashKV at a negative revision succeeds, and returns the hash of no records. */
export const EMPTY_HASH: number = SEED;

interface HasherOptions {
  readonly compactRevision: Revision;
  /**
   * The records at or below the compact revision that are included in the hash. Null turns this
   * filter off, as etcd does when its set of kept revisions is empty.
   */
  readonly kept: KeptRecords | null;
}

/** Hashes rows of bucket `key`, which must be added in order. */
export class Hasher {
  readonly #options: HasherOptions;
  #sum = SEED;

  constructor(options: HasherOptions) {
    this.#options = options;
  }

  add(rows: PackedRows): void {
    const { bytes, bounds, length } = rows;
    const { compactRevision } = this.#options;
    let from = 0;
    for (let at = 0; at < length && mainRevisionAt(rows, at) <= compactRevision; at++) {
      if (this.#isHashed(rows, at)) continue;
      this.#sum = crc32c(bytes, this.#sum, bounds[2 * from], bounds[2 * at]);
      from = at + 1;
    }
    this.#sum = crc32c(bytes, this.#sum, bounds[2 * from], bounds[2 * length]);
  }

  #isHashed(rows: PackedRows, at: number): boolean {
    const { compactRevision, kept } = this.#options;
    if (kept?.has(rows, at) === false) return false;
    // etcd: older versions delete the tombstone at the compacted revision, newer ones keep it;
    // leaving it out makes their hashes equal.
    return mainRevisionAt(rows, at) !== compactRevision || !isTombstoneAt(rows, at);
  }

  sum(): number {
    return this.#sum;
  }
}

export interface CompactionHash {
  readonly hash: number;
  readonly revision: Revision;
  readonly compactRevision: Revision;
}

export class CompactionHashes {
  readonly #hashes: CompactionHash[] = [];

  add(hash: CompactionHash): void {
    this.#hashes.push(hash);
    if (this.#hashes.length > limits.compactionHashesMax) this.#hashes.shift();
  }

  /**
   * Returns the stored hash of the compaction to `revision`, or null. etcd: revision 0 is no
   * exception, although it usually means the current revision. After a compaction to 0, HashKV at 0
   * returns that compaction's hash until ten later compactions evict it.
   */
  at(revision: Revision): CompactionHash | null {
    return this.#hashes.find((hash) => hash.revision === revision) ?? null;
  }

  /** Returns the stored hashes, oldest first. */
  all(): readonly CompactionHash[] {
    return this.#hashes;
  }
}

/**
 * Stands in for the hashes of compactions where these are not computed. In etcd, HashKV at a
 * revision keeps its result when that revision is compacted. Here it does if a client has asked for
 * it since the compaction before.
 *
 * Safety: only clients get these hashes. Members that compare their data must read it.
 */
export class AskedHashes {
  /** The latest hash at each revision, oldest first. */
  readonly #asked = new Map<Revision, CompactionHash>();
  /** The hashes at the last compactions, with `null` where no client had asked. */
  readonly #compacted: (CompactionHash | null)[] = [];

  add({ hash, hashRevision: revision, compactRevision }: HashResult): void {
    this.#asked.delete(revision);
    this.#asked.set(revision, { hash, revision, compactRevision });
    const [oldest = 0] = this.#asked.keys();
    if (this.#asked.size > limits.askedHashesMax) this.#asked.delete(oldest);
  }

  compacted(revision: Revision, previous: Revision): void {
    const asked = this.#asked.get(revision);
    this.#compacted.push(asked?.compactRevision === previous ? asked : null);
    if (this.#compacted.length > limits.compactionHashesMax) this.#compacted.shift();
  }

  /** Returns the hash that a client got at `revision` before the compaction to it, or null. */
  at(revision: Revision): CompactionHash | null {
    return this.#compacted.find((hash) => hash?.revision === revision) ?? null;
  }
}
