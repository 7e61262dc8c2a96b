/**
 * Makes reads linearizable with Raft's ReadIndex. A read waits for the response to a ReadIndex
 * request, and then until this member has applied the index in that response.
 *
 * A response *confirms* every read that began before its request was sent. So a single retry serves
 * all waiting reads, whether the leader is slow or has changed. etcd fails its clients' reads when
 * the leader changes. This class does the same unless `followsNewLeader` is set, in which case it
 * sends the request again to the new leader.
 */

import { must } from '../base/assert.ts';
import { bytesFromU64 } from '../base/bytes.ts';
import { type EtcdError, errors } from '../base/errors.ts';
import type { Cancellable } from '../base/ports.ts';
import type { Index } from '../base/types.ts';
import { type RequestIds, Waiters } from './waiting.ts';

/**
 * The reads that arrived between two passes of the replica's loop. They share one ReadIndex request,
 * one deadline and one promise.
 */
interface Round {
  /**
   * The sequence number of the first ReadIndex request that is sent after these reads began. A
   * response to that request, or to any later one, gives them their read index, the log index that
   * must be applied before they may run.
   */
  readonly request: number;
  /**
   * The index that must be applied before the reads may run, or `null` until Raft has responded.
   */
  index: Index | null;
  /**
   * The functions to call if the leader changes before the ReadIndex response for these reads has
   * arrived.
   */
  onLeaderChange?: (() => void)[];
}

export interface ReadObserver {
  /** A ReadIndex request got no response within `retryMs`, and is being retried. */
  readIndexRetried(id: bigint, retryMs: number): void;
  /** Reads have timed out because no response to their ReadIndex request arrived. */
  readIndexTimedOut(): void;
  /** A ReadIndex response arrived that no read is waiting for. */
  readIndexOutdated(id: bigint): void;
  /** The leader changed while a ReadIndex request was pending, so the request is retried. */
  readIndexFailed(): void;
}

/** etcd's retry interval for ReadIndex requests. */
const RETRY_MS = 500;

export class ReadBarriers {
  readonly #ids: Pick<RequestIds, 'next'>;
  readonly #timeoutMs: number;
  readonly #observer: ReadObserver;
  readonly #followsNewLeader: boolean;
  /**
   * The groups of reads that are waiting, oldest first. A ReadIndex response serves all groups that
   * began before its request was sent, so the groups that have had a response come before those
   * that have not.
   */
  readonly #rounds = new Waiters<Round>();
  /**
   * The promise that a newly arriving read shares with the others that have arrived since the last
   * pass of the loop. It is `null` if there are no such reads.
   */
  #joining: Promise<void> | null = null;
  /**
   * The newest group of reads if it has had no ReadIndex response yet. `null` if no response is
   * awaited.
   */
  #unconfirmed: Round | null = null;
  /**
   * The ReadIndex requests that await a response, oldest first: each one's sequence number by its
   * ID.
   */
  readonly #requests = new Map<bigint, number>();
  #sent = 0;
  #lastId = 0n;
  #retryAtMs = 0;
  #hasNewLeader = false;

  constructor(
    ids: Pick<RequestIds, 'next'>,
    timeoutMs: number,
    observer: ReadObserver,
    followsNewLeader = true,
  ) {
    this.#followsNewLeader = followsNewLeader;
    this.#ids = ids;
    this.#timeoutMs = timeoutMs;
    this.#observer = observer;
  }

  get oldestMs(): number {
    return this.#rounds.oldestMs;
  }

  /**
   * Adds a linearizable read, and resolves when the read may run. If the leader changes meanwhile,
   * the read is retried with the new leader. With `--ext-behave-as 3.7`, a client's read fails with
   * `leaderChanged` instead. A read without a `caller` is the member's own, and is always retried.
   */
  join(nowMs: number, caller?: Cancellable): Promise<void> {
    if (this.#joining === null) {
      if (this.#unconfirmed === null) this.#retryAtMs = nowMs + RETRY_MS;
      this.#unconfirmed = { request: this.#sent + 1, index: null };
      this.#joining = this.#rounds.add(this.#unconfirmed, nowMs, this.#timeoutMs);
    }
    const confirmed = this.#joining;
    if (caller === undefined || this.#followsNewLeader) return confirmed;
    return new Promise((resolve, reject) => {
      confirmed.then(resolve, reject);
      this.#onLeaderChange(() => reject(errors.leaderChanged));
    });
  }

  #onLeaderChange(listener: () => void): void {
    const round = must(this.#unconfirmed, 'a round is not confirmed before its request is sent');
    round.onLeaderChange ??= [];
    round.onLeaderChange.push(listener);
  }

  /**
   * Returns the context of the ReadIndex request that the caller must now give to Raft, or `null`
   * if no request is due. One is due if new reads have arrived, if the leader has changed, or if
   * the previous request has had no response for `RETRY_MS`.
   */
  open(nowMs: number): Uint8Array | null {
    const hasNewLeader = this.#hasNewLeader;
    this.#joining = null;
    this.#hasNewLeader = false;
    if (this.#unconfirmed === null) return null;
    const isDue = hasNewLeader || this.#unconfirmed.request > this.#sent;
    if (nowMs >= this.#retryAtMs) {
      this.#retryAtMs = nowMs + RETRY_MS;
      this.#observer.readIndexRetried(this.#lastId, RETRY_MS);
    } else if (!isDue) return null;
    this.#lastId = this.#ids.next();
    this.#requests.set(this.#lastId, ++this.#sent);
    return bytesFromU64(this.#lastId);
  }

  /** Handles a ReadIndex response: the reads that began before its request get `index`. */
  confirm(context: Uint8Array, index: Index, nowMs: number): void {
    if (context.length !== 8) return;
    const id = Buffer.from(context).readBigUInt64BE(0);
    const request = this.#requests.get(id);
    if (request === undefined) return this.#observer.readIndexOutdated(id);
    this.#retryAtMs = nowMs + RETRY_MS;
    for (const round of this.#rounds.all()) {
      if (round.request > request) break;
      round.index ??= index;
    }
    this.#forgetUpTo(request);
  }

  /**
   * Lets the waiting reads run that have received their read index, if this member has applied that
   * index. `applied` is the current applied index.
   */
  release(applied: Index): void {
    for (const round of this.#rounds.all()) {
      if (round.index === null) return;
      if (round.index <= applied) this.#rounds.resolve(round);
    }
  }

  /**
   * Called when there is a new leader. Marks the reads that still have no read index to be sent
   * again, in a new ReadIndex request. Reads that already have their read index keep it, because it
   * was valid when they got it.
   */
  leaderChanged(): void {
    if (this.#requests.size === 0) return;
    this.#hasNewLeader = true;
    this.#observer.readIndexFailed();
    for (const { index, onLeaderChange = [] } of this.#rounds.all()) {
      if (index === null) for (const listener of onLeaderChange.splice(0)) listener();
    }
  }

  /** Called at the end of every pass of the loop, also of one that a disk stall keeps from `open`. */
  expire(nowMs: number): void {
    this.#joining = null;
    this.#rounds.expire(nowMs, (round) => {
      if (round.index === null) this.#observer.readIndexTimedOut();
      // The rounds of a stall share a request, which the later ones still need.
      this.#forgetUpTo(round === this.#unconfirmed ? round.request : round.request - 1);
      return errors.timeout;
    });
  }

  rejectAll(error: EtcdError): void {
    this.#rounds.rejectAll(error);
  }

  /**
   * Forgets the ReadIndex requests with a sequence number up to `request`. If no read is left that
   * waits for a response, it forgets the later requests too.
   */
  #forgetUpTo(request: number): void {
    if (this.#unconfirmed !== null && this.#unconfirmed.request <= request) {
      this.#unconfirmed = null;
    }
    for (const [id, number] of this.#requests) {
      if (number > request && this.#unconfirmed !== null) return;
      this.#requests.delete(id);
    }
  }
}
