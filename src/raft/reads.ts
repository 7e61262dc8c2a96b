/**
 * The leader's ReadIndex queue (thesis 6.4). A read may be served at the commit index recorded when
 * it was queued, once a quorum has confirmed the leadership after that moment.
 *
 * Reads are numbered. A heartbeat carries the latest number as 8 little-endian bytes, and a
 * response that echoes n acknowledges every read up to n. Followers do not interpret the bytes, so
 * this works with followers of any version.
 *
 * At most `pendingMax` reads are postponed or unconfirmed. More are dropped, and requesters retry.
 */

import { EMPTY_BYTES, type Index, type MemberId } from '../base/types.ts';
import { jointIndex } from './quorum.ts';

export const READ_COUNT_BYTES = 8;

export interface PendingRead {
  /** The member that requested the read: the leader itself or a follower. */
  readonly from: MemberId;
  readonly context: Uint8Array;
}

export interface ConfirmedRead extends PendingRead {
  readonly index: Index;
}

export class ReadQueue {
  readonly #pendingMax: number;
  /** Reads postponed until this leader has committed an entry in its term. */
  #postponed: PendingRead[] = [];
  #unconfirmed: ConfirmedRead[] = [];
  /** How many reads of this term are confirmed. */
  #confirmed = 0;
  readonly #acks = new Map<MemberId, number>();

  constructor(pendingMax: number) {
    this.#pendingMax = pendingMax;
  }

  /** Returns an empty queue with the same limit, for use after a change of term or role. */
  cleared(): ReadQueue {
    return this.pending === 0 && this.#confirmed === 0 ? this : new ReadQueue(this.#pendingMax);
  }

  get pending(): number {
    return this.#postponed.length + this.#unconfirmed.length;
  }

  get full(): boolean {
    return this.pending >= this.#pendingMax;
  }

  postpone(read: PendingRead): void {
    this.#postponed.push(read);
  }

  takePostponed(): readonly PendingRead[] {
    const early = this.#postponed;
    this.#postponed = [];
    return early;
  }

  add(read: ConfirmedRead): void {
    this.#unconfirmed.push(read);
  }

  /** The heartbeat context that covers all unconfirmed reads. Empty if there are none. */
  heartbeatContext(): Uint8Array {
    if (this.#unconfirmed.length === 0) return EMPTY_BYTES;
    return encodeCount(this.#confirmed + this.#unconfirmed.length);
  }

  recordAck(from: MemberId, context: Uint8Array): void {
    const count = decodeCount(context);
    if (count > (this.#acks.get(from) ?? 0)) this.#acks.set(from, count);
  }

  /** Removes and returns the reads that a quorum has confirmed. `self` acknowledges all reads. */
  takeConfirmed(
    self: MemberId,
    voters: readonly MemberId[],
    outgoing: readonly MemberId[],
  ): readonly ConfirmedRead[] {
    const requested = this.#confirmed + this.#unconfirmed.length;
    const quorum = jointIndex(voters, outgoing, (id) =>
      id === self ? requested : (this.#acks.get(id) ?? 0),
    );
    // Clamp the count, because a malformed response could exceed the number of reads.
    const confirmed = Math.min(quorum, requested);
    if (confirmed <= this.#confirmed) return [];
    const reads = this.#unconfirmed.slice(0, confirmed - this.#confirmed);
    this.#unconfirmed = this.#unconfirmed.slice(reads.length);
    this.#confirmed = confirmed;
    return reads;
  }
}

function encodeCount(count: number): Uint8Array {
  const bytes = new Uint8Array(READ_COUNT_BYTES);
  let rest = count;
  for (let i = 0; i < READ_COUNT_BYTES; i++) {
    bytes[i] = rest % 256;
    rest = Math.floor(rest / 256);
  }
  return bytes;
}

/** Returns 0, which confirms nothing, if the context is malformed. */
function decodeCount(bytes: Uint8Array): number {
  if (bytes.length !== READ_COUNT_BYTES) return 0;
  let count = 0;
  for (let i = READ_COUNT_BYTES - 1; i >= 0; i--) count = count * 256 + (bytes[i] ?? 0);
  return Number.isSafeInteger(count) ? count : 0;
}
