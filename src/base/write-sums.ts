/**
 * Checksums of the writes applied since a given Raft index, one for each part of the state.
 * Replaying the same entries must give the same sums, no matter when compactions and flushes run.
 */

import { buckets } from './buckets.ts';
import type { Index, RowKey } from './types.ts';

/**
 * The parts of the state that have a checksum each, with the key prefixes of their rows. Of the v2
 * store, only the nodes are checksummed.
 */
const PARTS = {
  keys: [buckets.key.letter],
  leases: [buckets.lease.letter],
  users: [buckets.auth.letter, buckets.authRoles.letter, buckets.authUsers.letter],
  members: [buckets.members.letter, buckets.membersRemoved.letter, buckets.cluster.letter],
  alarms: [buckets.alarm.letter],
  'v2 keys': ['vn'],
} as const;

export type Part = keyof typeof PARTS;
export type Sums = Readonly<Record<Part, number>>;

const NAMES = Object.keys(PARTS) as Part[];
const ZERO: Sums = { keys: 0, leases: 0, users: 0, members: 0, alarms: 0, 'v2 keys': 0 };
const MULTIPLIER = 0x9e37_79b1;

/**
 * Returns the part of the state whose checksum covers a row. Returns `null` for rows that have no
 * checksum because they depend on timing or are local to the member.
 */
export function partOf(key: RowKey): Part | null {
  return NAMES.find((name) => PARTS[name].some((start) => key.startsWith(start))) ?? null;
}

export class WriteSums {
  /** The checksums cover the writes of the Raft entries after this index. */
  since: Index = 0;
  readonly #sums = new Int32Array(NAMES.length);

  restart(since: Index, sums: Sums = ZERO): void {
    this.since = since;
    this.#sums.set(NAMES.map((name) => sums[name]));
  }

  get sums(): Sums {
    return Object.fromEntries(NAMES.map((name, at) => [name, this.#sums[at]])) as Sums;
  }

  /** Adds the checksum of a new row of bucket `key` to the `keys` sum, which is order-dependent. */
  addPair(checksum: number): void {
    this.#sums[0] = mixed((this.#sums[0] as number) ^ checksum) + 1;
  }

  /**
   * Adds the checksum of a change outside bucket `key` to the sum of `part`. That sum is
   * independent of order, because the order of changes within one entry may vary.
   */
  add(part: Part, checksum: number): void {
    const at = NAMES.indexOf(part);
    this.#sums[at] = (this.#sums[at] as number) + mixed(checksum);
  }
}

/** Mixes a CRC's bits. CRCs are linear, so equal changes to two rows could otherwise cancel out. */
export function mixed(bits: number): number {
  const product = Math.imul(bits, MULTIPLIER);
  return product ^ (product >>> 15);
}
