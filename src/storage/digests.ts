/**
 * Detects rows that were lost, resurrected or replaced by an older version. A record's own checksum
 * cannot show that, and LevelDB's compactions give damaged blocks new checksums.
 *
 * The rows are divided into ranges of a few hundred. A digest holds the number of rows in its range
 * and the sum of their checksums, and is written in the same batch as they are. Scans and walks
 * read whole ranges and compare them with the digests. A lookup of one row does not.
 *
 * Rows of bucket `key` never change, so only the checksums of their keys are summed. To verify a
 * value from another source, such as a peer, a digest also has a content sum, which covers values.
 */

import { must } from '../base/assert.ts';
import { buckets } from '../base/buckets.ts';
import { crc32c } from '../base/crc32c.ts';
import { limits } from '../base/limits.ts';
import type { Row } from '../base/ports.ts';
import { mixed } from '../base/write-sums.ts';
import { corrupt } from './errors.ts';
import { checksumOf, contentOf, INLINE, latin1, storedKey } from './record.ts';
import { valueChecksum } from './value-reader.ts';

/** Once a range has this many rows, a row after its last key starts a new range. */
export const DIGEST_ROWS = 512;
const KEY_BUCKET = buckets.key.letter.charCodeAt(0);

/**
 * The row count and checksums of one key range. The range extends from `from` to the start of the
 * next digest, and lies within one bucket.
 */
export interface Digest {
  readonly from: string;
  /** An upper bound, inclusive, on the row keys in the range. */
  last: string;
  count: number;
  /**
   * The sum of the records' checksums, modulo 2^32. Rows of bucket `key` never change, so for them
   * only the checksums of the row keys are summed.
   */
  sum: number;
  /**
   * The sum of checksums that cover both the key and the value of each row. If release 0.4.0 or
   * older has changed the range, this sum is `null` until it is recomputed.
   */
  content: number | null;
}

/** The amounts that one row adds to the checksums `sum` and `content` of its range's digest. */
export interface RowSums {
  readonly sum: number;
  readonly content: number;
}

export interface KeyRange {
  readonly from: string;
  readonly to: string;
}

export function isWriteOnce(key: string): boolean {
  return key.charCodeAt(0) === KEY_BUCKET;
}

const INLINE_KIND = Uint8Array.of(INLINE);

/**
 * Returns a checksum of a row's key and value, given the key's checksum `keySum`. It equals the
 * checksum that `contentOf` derives from the row's encoded record.
 */
export function contentOfValue(keySum: number, value: Uint8Array): number {
  if (value.length >= limits.largeValueBytesMin) return keySum ^ valueChecksum(value);
  return crc32c(INLINE_KIND, crc32c(value, keySum)) | 0;
}

/**
 * Returns the checksums that a row adds to its digest. For a large value outside bucket `key`, only
 * the returned `content` is valid: the real `sum` depends on the value's position in its value
 * file, which is unknown here.
 */
export function shareOfRow({ key, value }: Row): RowSums {
  const keySum = crc32c(storedKey(key));
  const content = contentOfValue(keySum, value);
  return { sum: isWriteOnce(key) ? keySum : content, content: mixed(content) };
}

export function shareOfRecord({
  key,
  record,
}: {
  readonly key: string;
  readonly record: Buffer;
}): RowSums {
  const keySum = crc32c(storedKey(key));
  const sum = isWriteOnce(key) ? keySum : checksumOf(record);
  return { sum, content: mixed(contentOf(keySum, record)) };
}

/**
 * The result of checking rows against a digest. `same keys` means that the keys match, but the
 * digest has no content sum with which to check the values.
 */
export type Match = 'same' | 'same keys' | 'other values' | 'other rows';

export function compareWith(digest: Digest, shares: readonly RowSums[]): Match {
  if (shares.length !== digest.count) return 'other rows';
  const hasSum = shares.reduce((all, { sum }) => (all + sum) >>> 0, 0) === digest.sum;
  const hasContent = shares.reduce((all, { content }) => (all + content) | 0, 0) === digest.content;
  if (!isWriteOnce(digest.from)) {
    return (digest.content === null ? hasSum : hasContent) ? 'same' : 'other rows';
  }
  if (!hasSum) return 'other rows';
  if (digest.content === null) return 'same keys';
  return hasContent ? 'same' : 'other values';
}

export class Digests {
  readonly #list: Digest[];
  /** Digests changed since the last batch, by `from`; `null` for a removed one. */
  readonly #changed = new Map<string, Digest | null>();
  #total = 0;
  /** The index in `#list` that `#indexOf` found last. The next lookup tries it first. */
  #recent = 0;

  /**
   * `removed` has the start keys of digests that no longer exist, but whose `content` checksum is
   * still stored as a record of its own. The next batch deletes those records.
   */
  constructor(list: Digest[] = [], removed: Iterable<string> = []) {
    for (const from of removed) this.#changed.set(from, null);
    this.#list = list;
    for (const { sum } of list) this.#total = (this.#total + sum) >>> 0;
  }

  /**
   * The total of every digest's `sum`. It is stored with the digests, so that a lost or outdated
   * digest shows up as a mismatch.
   */
  get total(): number {
    return this.#total;
  }

  get list(): readonly Digest[] {
    return this.#list;
  }

  copy(): Digests {
    return new Digests(this.#list.map((digest) => ({ ...digest })));
  }

  /** Returns false only if the row certainly does not exist. */
  mayHave(key: string): boolean {
    const digest = this.#list[this.#indexOf(key)];
    return digest !== undefined && key <= digest.last;
  }

  /** Adds a row, whose record ends at offset `end` of `bytes`. */
  add(key: string, keySum: number, bytes: Buffer, end: number = bytes.length): void {
    const at = this.#indexOf(key);
    let digest = this.#list[at];
    const isFirst = digest?.from.charCodeAt(0) !== key.charCodeAt(0);
    if (digest === undefined || isFirst || (digest.count >= DIGEST_ROWS && key > digest.last)) {
      digest = { from: isFirst ? key.slice(0, 1) : key, last: key, count: 0, sum: 0, content: 0 };
      this.#list.splice(at + 1, 0, digest);
    }
    if (key > digest.last) digest.last = key;
    const sum = isWriteOnce(key) ? keySum : checksumOf(bytes, end);
    this.#change(digest, 1, sum, mixed(contentOf(keySum, bytes, end)));
  }

  remove(key: string, keySum: number, checksum: number, content: number): void {
    const digest = must(this.#list[this.#indexOf(key)], 'a row has a digest');
    this.#change(digest, -1, -(isWriteOnce(key) ? keySum : checksum), -mixed(content));
  }

  #change(digest: Digest, rows: number, sum: number, content: number): void {
    digest.count += rows;
    digest.content = digest.count === 0 ? 0 : added(digest.content, content);
    digest.sum = (digest.sum + sum) >>> 0;
    this.#total = (this.#total + sum) >>> 0;
    this.#changed.set(digest.from, digest);
  }

  within({ from, to }: KeyRange): readonly Digest[] {
    const first = this.#indexOf(from);
    const last = this.#indexOf(to);
    const start = this.mayHave(from) ? first : first + 1;
    return this.#list.slice(start, this.#list[last]?.from === to ? last : last + 1);
  }

  /** Replaces a digest with `parts`, which cover the same rows. */
  split(digest: Digest, parts: Digests): void {
    const list = parts.#list.map((part, i) => (i === 0 ? { ...part, from: digest.from } : part));
    this.#list.splice(this.#indexOf(digest.from), 1, ...list);
    for (const part of list) this.#changed.set(part.from, part);
  }

  /**
   * Returns the changed digests for the next batch to write, and clears the list of changes. Each
   * is first merged into the preceding digest if it is empty, or if both together have few rows.
   */
  takeChanges(): readonly (readonly [from: string, digest: Digest | null])[] {
    for (const [from, digest] of [...this.#changed]) {
      const at = this.#indexOf(from);
      const before = this.#list[at - 1];
      if (digest === null || before === undefined || before.from[0] !== from[0]) continue;
      if (digest.count > 0 && before.count + digest.count > DIGEST_ROWS) continue;
      before.count += digest.count;
      before.sum = (before.sum + digest.sum) >>> 0;
      before.content = added(before.content, digest.content);
      before.last = digest.last;
      this.#list.splice(at, 1);
      this.#changed.set(before.from, before).set(from, null);
    }
    const changes = [...this.#changed];
    this.#changed.clear();
    return changes;
  }

  /** Index of the last digest that begins at or before `key`; -1 if there is none. */
  #indexOf(key: string): number {
    const list = this.#list;
    // Consecutive rows of a batch usually belong to the same digest.
    const recent = this.#recent;
    if (recent + 1 < list.length) {
      if ((list[recent] as Digest).from <= key && key < (list[recent + 1] as Digest).from) {
        return recent;
      }
    }
    let low = 0;
    let high = list.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((list[middle] as Digest).from <= key) low = middle + 1;
      else high = middle;
    }
    this.#recent = Math.max(0, low - 1);
    return low - 1;
  }
}

function added(a: number | null, b: number | null): number | null {
  return a === null || b === null ? null : (a + b) | 0;
}

/** Compares the rows that a reader finds with their digests. */
export class DigestCheck {
  /**
   * The range that the reader must read. It extends the requested range to digest boundaries,
   * because a digest can be verified only against all of its rows.
   */
  readonly range: KeyRange;
  readonly #path: string;
  readonly #digests: readonly Digest[];
  #at = 0;
  #count = 0;
  #sum = 0;

  constructor(path: string, digests: Digests, { from, to }: KeyRange) {
    const within = digests.within({ from, to });
    const first = within[0]?.from ?? from;
    const last = within.at(-1)?.last ?? '';
    this.range = { from: first < from ? first : from, to: last < to ? to : `${last}\0` };
    this.#path = path;
    this.#digests = within.filter(({ count, sum }) => count !== 0 || sum !== 0);
  }

  /**
   * Counts the next row read, and throws on a mismatch. Returns true if it is the last row of a
   * digest's range, at which point all rows added so far have been verified.
   */
  add(keySum: number, checksum: number): boolean {
    const digest = this.#digests[this.#at];
    if (digest === undefined) throw this.#mismatch();
    this.#sum = (this.#sum + (isWriteOnce(digest.from) ? keySum : checksum)) | 0;
    if (++this.#count < digest.count) return false;
    if (this.#sum >>> 0 !== digest.sum) throw this.#mismatch();
    this.#at++;
    this.#count = 0;
    this.#sum = 0;
    return true;
  }

  /** Call at the end of the range. Throws if rows are missing. */
  end(): void {
    if (this.#at < this.#digests.length) throw this.#mismatch();
  }

  #mismatch(): Error {
    const from = latin1(this.#digests[this.#at]?.from ?? this.range.from).toString('hex', 0, 32);
    return corrupt(this.#path, `a record from 0x${from} on is missing, outdated or was deleted`);
  }
}

export function encodeDigest({ last, count, sum }: Digest): Buffer {
  const bytes = Buffer.allocUnsafe(8 + last.length);
  bytes.write(last, bytes.writeUInt32LE(sum, bytes.writeInt32LE(count, 0)), 'latin1');
  return bytes;
}

/**
 * Encodes a digest's content sum as a separate record, which releases up to 0.4.0 ignore. The
 * record embeds a copy of the digest, so it becomes invalid if such a release changes the range.
 */
export function encodeContent(digest: Digest): Buffer | null {
  if (digest.content === null) return null;
  const bytes = Buffer.concat([Buffer.alloc(4), encodeDigest(digest)]);
  bytes.writeInt32LE(digest.content);
  return bytes;
}

export function decodeDigest(from: string, bytes: Buffer, contentBytes?: Buffer): Digest {
  const last = bytes.toString('latin1', 8);
  const count = bytes.readInt32LE(0);
  const stored = contentBytes?.subarray(4).equals(bytes) ? contentBytes.readInt32LE(0) : null;
  return { from, last, count, sum: bytes.readUInt32LE(4), content: count === 0 ? 0 : stored };
}
