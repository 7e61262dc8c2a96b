/**
 * HashKV: one CRC-32C over the records of bucket `key`, as etcd computes it. Equal on all members
 * with the same history and the same compact revision, even while one of them has not yet deleted
 * what it compacted: such records are left out. It is never cached, or it would not detect damage.
 */

import { buckets } from '../base/buckets.ts';
import { crc32c } from '../base/bytes.ts';
import { limits } from '../base/limits.ts';
import type { PackedRows } from '../base/packed-rows.ts';
import type { Revision } from '../base/types.ts';
import type { KeptRecords } from './kept-records.ts';
import { isTombstoneAt, mainRevisionAt } from './record.ts';

const SEED = crc32c(Buffer.from(buckets.key.name, 'latin1'));

export interface HashResult {
  readonly hash: number;
  /** The hash covers everything up to here. */
  readonly hashRevision: Revision;
  /** -1 on a store that was never compacted. */
  readonly compactRevision: Revision;
  /** The store's revision when the hash was asked for. */
  readonly currentRevision: Revision;
}

/** etcd: the hash at a negative revision covers nothing, and is no error. */
export const HASH_OF_NOTHING: number = SEED;

export interface HasherOptions {
  readonly compactRevision: Revision;
  /**
   * The records at or below the compact revision that are still part of the history. Null when no
   * record is: etcd then leaves none out.
   */
  readonly kept: KeptRecords | null;
}

/** Takes rows of bucket `key`, in order. */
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
      if (this.#isPart(rows, at)) continue;
      this.#sum = crc32c(bytes, this.#sum, bounds[2 * from], bounds[2 * at]);
      from = at + 1;
    }
    this.#sum = crc32c(bytes, this.#sum, bounds[2 * from], bounds[2 * length]);
  }

  #isPart(rows: PackedRows, at: number): boolean {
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

/** The hashes computed by the last compactions. */
export class CompactionHashes {
  readonly #hashes: CompactionHash[] = [];

  add(hash: CompactionHash): void {
    this.#hashes.push(hash);
    if (this.#hashes.length > limits.compactionHashesMax) this.#hashes.shift();
  }

  /**
   * etcd: asked for revision 0, which means the current one, this finds the hash of a compaction to
   * 0 until ten others have pushed it out.
   */
  at(revision: Revision): CompactionHash | null {
    return this.#hashes.find((hash) => hash.revision === revision) ?? null;
  }

  /** Oldest first. */
  all(): readonly CompactionHash[] {
    return this.#hashes;
  }
}
