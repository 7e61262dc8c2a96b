/**
 * Linearizable reads: each waits for a ReadIndex response, and then until that index is applied.
 *
 * A response confirms every read that began before its request was sent. So one retry serves all
 * waiting reads, whether the leader is slow or has changed. etcd fails the reads of its clients when
 * the leader changes, and so does this unless `followsNewLeader` is set.
 */

import { must } from '../base/assert.ts';
import { bytesFromU64 } from '../base/bytes.ts';
import { type EtcdError, errors } from '../base/errors.ts';
import type { Cancellable } from '../base/ports.ts';
import type { Index } from '../base/types.ts';
import { ETCD_OUTCOMES } from '../config/behavior.ts';
import { type RequestIds, Waiters } from './waiting.ts';

/** All reads of one turn. They share one request and one promise. */
interface Round {
  /**
   * Sequence number of the round's first request. A response to it, or to any later request,
   * confirms the round.
   */
  readonly request: number;
  /** The read index, or `null` until confirmed. The reads may run once it is applied. */
  index: Index | null;
  /** Called if the leader changes before the round is confirmed. */
  onLeaderChange?: (() => void)[];
}

export interface ReadObserver {
  /** A ReadIndex request got no response within `retryMs`, and is being retried. */
  readIndexRetried(id: bigint, retryMs: number): void;
  /** Reads timed out without a response. */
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
  /** The waiting rounds, oldest first, so confirmed rounds precede unconfirmed ones. */
  readonly #rounds = new Waiters<Round>();
  /** The promise shared by new reads, until the next turn sends their request. */
  #joining: Promise<void> | null = null;
  /** The newest round, while it waits for a response. */
  #unconfirmed: Round | null = null;
  /** Maps the ID of each outstanding request to its sequence number, oldest first. */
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

  /** A read without a `caller` is the member's own, and always follows a new leader. */
  join(nowMs: number, caller?: Cancellable): Promise<void> {
    if (this.#joining === null) {
      if (this.#unconfirmed === null) this.#retryAtMs = nowMs + RETRY_MS;
      this.#unconfirmed = { request: this.#sent + 1, index: null };
      this.#joining = this.#rounds.add(this.#unconfirmed, nowMs, this.#timeoutMs);
    }
    const confirmed = this.#joining;
    if (caller === undefined) return confirmed;
    if (this.#followsNewLeader) {
      if (caller.onDeviation !== undefined)
        this.#onLeaderChange(() => caller.onDeviation?.(ETCD_OUTCOMES.read));
      return confirmed;
    }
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

  /** Registers the next ReadIndex request and returns its context, or `null` if none is due. */
  open(nowMs: number): Uint8Array | null {
    const isDue = this.#joining !== null || this.#hasNewLeader;
    this.#joining = null;
    this.#hasNewLeader = false;
    if (this.#unconfirmed === null) return null;
    if (nowMs >= this.#retryAtMs) {
      this.#retryAtMs = nowMs + RETRY_MS;
      this.#observer.readIndexRetried(this.#lastId, RETRY_MS);
    } else if (!isDue) return null;
    this.#lastId = this.#ids.next();
    this.#requests.set(this.#lastId, ++this.#sent);
    return bytesFromU64(this.#lastId);
  }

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

  /** Resolves the confirmed reads that `applied` has caught up with. */
  release(applied: Index): void {
    for (const round of this.#rounds.all()) {
      if (round.index === null) return;
      if (round.index <= applied) this.#rounds.resolve(round);
    }
  }

  /** Makes the next `open` retry with the new leader. Confirmed read indexes stay valid. */
  leaderChanged(): void {
    if (this.#requests.size === 0) return;
    this.#hasNewLeader = true;
    this.#observer.readIndexFailed();
    for (const { index, onLeaderChange = [] } of this.#rounds.all()) {
      if (index === null) for (const listener of onLeaderChange.splice(0)) listener();
    }
  }

  expire(nowMs: number): void {
    this.#rounds.expire(nowMs, ({ request, index }) => {
      if (index === null) this.#observer.readIndexTimedOut();
      this.#forgetUpTo(request);
      return errors.timeout;
    });
  }

  rejectAll(error: EtcdError): void {
    this.#rounds.rejectAll(error);
  }

  /** Stops tracking requests up to `request`, or all of them if no round is left unconfirmed. */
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
