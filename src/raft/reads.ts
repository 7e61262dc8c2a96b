/**
 * The leader's ReadIndex queue (thesis 6.4), like `readOnly` in etcd-io/raft. Each read records the
 * commit index at the time when it is queued. The read may be served at that index once a quorum
 * has responded to a later heartbeat, which confirms that this member was still the leader.
 *
 * The reads of a term are numbered from 1. A heartbeat's context has the number of the latest read,
 * as 8 little-endian bytes, and a response that echoes the number n acknowledges every read up to
 * n. Followers echo the context without interpreting it, so this works with followers of any
 * version.
 *
 * The queue holds at most `pendingMax` reads, counting both postponed and unconfirmed ones. Further
 * reads are dropped, and the members that requested them retry.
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
  /**
   * How many reads of this term a quorum has confirmed. The first read in `#unconfirmed` has the
   * next number.
   */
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

  /**
   * The context for the next heartbeat: the sequence number of the latest read, so that a response
   * to the heartbeat acknowledges all unconfirmed reads. Empty if no read is unconfirmed.
   */
  heartbeatContext(): Uint8Array {
    if (this.#unconfirmed.length === 0) return EMPTY_BYTES;
    return encodeCount(this.#confirmed + this.#unconfirmed.length);
  }

  recordAck(from: MemberId, context: Uint8Array): void {
    const count = decodeCount(context);
    if (count > (this.#acks.get(from) ?? 0)) this.#acks.set(from, count);
  }

  /**
   * Removes and returns the reads that a quorum has confirmed. `self` is the leader's ID. The
   * leader sends itself no heartbeats, so it counts as having acknowledged every read.
   */
  takeConfirmed(
    self: MemberId,
    voters: readonly MemberId[],
    outgoing: readonly MemberId[],
  ): readonly ConfirmedRead[] {
    const requested = this.#confirmed + this.#unconfirmed.length;
    const quorum = jointIndex(voters, outgoing, (id) =>
      id === self ? requested : (this.#acks.get(id) ?? 0),
    );
    // Clamp the count, because a malformed heartbeat response could acknowledge more reads than
    // were requested.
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

/**
 * Decodes the context of a heartbeat response, which is the sequence number of the latest ReadIndex
 * request that the response acknowledges. Returns 0 for a malformed context. Reads are numbered
 * from 1, so such a response confirms no read.
 */
function decodeCount(bytes: Uint8Array): number {
  if (bytes.length !== READ_COUNT_BYTES) return 0;
  let count = 0;
  for (let i = READ_COUNT_BYTES - 1; i >= 0; i--) count = count * 256 + (bytes[i] ?? 0);
  return Number.isSafeInteger(count) ? count : 0;
}
