/**
 * Checksums of the writes applied since a given Raft index, one for each part of the state.
 * Replaying the same entries must give the same sums, no matter when compactions and flushes run.
 */

import { buckets } from './buckets.ts';
import type { Index, RowKey } from './types.ts';

/** The row key prefixes of each part. In the v2 store, only the nodes are checksummed. */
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

/** The part that a row belongs to, or `null` for timing-dependent and member-local rows. */
export function partOf(key: RowKey): Part | null {
  return NAMES.find((name) => PARTS[name].some((start) => key.startsWith(start))) ?? null;
}

export class WriteSums {
  /** The sums cover the entries after this index. */
  since: Index = 0;
  readonly #sums = new Int32Array(NAMES.length);

  restart(since: Index, sums: Sums = ZERO): void {
    this.since = since;
    this.#sums.set(NAMES.map((name) => sums[name]));
  }

  get sums(): Sums {
    return Object.fromEntries(NAMES.map((name, at) => [name, this.#sums[at]])) as Sums;
  }

  /** Adds a new row of bucket `key`. This sum depends on the order of the rows. */
  addPair(checksum: number): void {
    this.#sums[0] = mixed((this.#sums[0] as number) ^ checksum) + 1;
  }

  /** Adds a change to any other row. The sum ignores order, which may vary within an entry. */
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
