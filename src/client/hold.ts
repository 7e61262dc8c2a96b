/**
 * Locks and leadership: the oldest key under a name holds it. The keys are those of Go's
 * `concurrency` package (`name/<lease in hex>`), so both clients exclude each other.
 *
 * The server's Lock service is not used: when it loses its caller it deletes the key, possibly
 * after the caller has acquired the lock through another member.
 */

import { must } from '../base/assert.ts';
import { hexId } from '../base/types.ts';
import { FilterType } from '../codec/gen/etcdserverpb.ts';
import { queuePrefix } from './election.ts';
import {
  ClientError,
  deadlineError,
  expectClientError,
  LeaseEndedError,
  RevisionRollbackError,
} from './errors.ts';
import { cancellationOf } from './events.ts';
import { Lease } from './lease.ts';
import { type CallOptions, checkTimeout } from './options.ts';
import { rangeOf, type Text } from './pairs.ts';
import { rangeRequest } from './range.ts';
import type { Requester } from './requester.ts';
import { type Condition, key as keyIs, op, rangeOperation, Txn } from './txn.ts';
import { NEVER } from './waits.ts';
import { WatchQueue } from './watch-queue.ts';

export interface HoldOptions {
  /** Stops waiting and leaves the queue. It has no effect once the lock is acquired. */
  readonly signal?: AbortSignal | undefined;
  /**
   * How long to wait before failing with DEADLINE_EXCEEDED. Default: no limit, but the wait fails
   * if an outage outlasts the lease, or one of its requests exceeds the client's timeout.
   */
  readonly timeoutMs?: number | undefined;
  /** Seconds until the lock is freed if this process dies. Default: 10. */
  readonly ttl?: number | undefined;
  /**
   * Use this lease, and do not revoke it on release. As in Go, the lease identifies the holder:
   * calls with the same name and lease share one lock and do not exclude each other.
   */
  readonly lease?: Lease | undefined;
}

const TTL = 10;
/** How long a caller that gave up waits for its key to be removed. Removal continues after it. */
const CLEANUP_MS = 500;
/** How often a holder reads its key while it cannot watch it. */
const REWATCH_MS = 250;

/** The holds, acquired or waiting, that use each lease. Several can share a key. */
const holdsByLease = new WeakMap<Lease, Set<Hold>>();

/** An acquired lock or leadership. */
export class Hold implements AsyncDisposable {
  /** The key that represents it. */
  readonly key: string;
  /** A fencing token: it increases from each holder to the next. */
  readonly revision: number = 0;
  readonly #requester: Requester;
  readonly #lease: Lease;
  readonly #isOwnLease: boolean;
  readonly #ended = new AbortController();
  readonly #end: (reason: unknown) => void;

  private constructor(requester: Requester, prefix: string, lease: Lease, isOwnLease: boolean) {
    requester.waits.throwIfEnded(lease.signal);
    this.#requester = requester;
    this.#lease = lease;
    this.#isOwnLease = isOwnLease;
    this.key = prefix + hexId(lease.id);
    const holds = holdsByLease.get(lease) ?? new Set();
    holdsByLease.set(lease, holds.add(this));
    this.#end = (reason) => {
      if (!holds.delete(this)) return;
      stopListening();
      this.#ended.abort(reason);
    };
    const stopListening = requester.waits.onEnd(lease.signal, this.#end);
  }

  /** Joins the queue and waits until it is first. A lock has no value. */
  static async wait(
    requester: Requester,
    name: Text,
    value: Text | null,
    options: HoldOptions,
  ): Promise<Hold> {
    const { waits } = requester;
    const { signal, ttl = TTL, timeoutMs = NEVER } = options;
    checkTimeout(timeoutMs);
    if (options.lease != null && typeof options.lease.id !== 'bigint') {
      throw new TypeError('option lease must be a lease from `client.lease`, not its id');
    }
    waits.throwIfEnded(signal);
    const prefix = queuePrefix(name);
    const deadline = waits.now() + timeoutMs;
    const lease =
      options.lease ??
      (await Lease.grant(requester, ttl, { signal, timeoutMs: options.timeoutMs }));
    const hold = new Hold(requester, prefix, lease, options.lease === undefined);
    const stopTimer = waits.after(deadline - waits.now(), () => hold.#end(deadlineError()));
    try {
      const revision = await waits.join({ signal }, hold.#acquire(prefix, value));
      waits.throwIfEnded(hold.signal);
      void hold.#guard(revision);
      return hold;
    } catch (error) {
      hold.#end(error);
      await hold.#leave(CLEANUP_MS);
      throw error;
    } finally {
      stopTimer();
    }
  }

  /** Aborts when it is released, its key is deleted, or its lease may have expired. */
  get signal(): AbortSignal {
    return this.#ended.signal;
  }

  /** A condition for `txn().if(…)` that is true only while this is still the holder. */
  isHeld(): Condition {
    return keyIs(this.key).createRevision('=', this.revision);
  }

  /** Publishes a new leader value. Throws `LeaseEndedError` if leadership was lost. */
  async proclaim(value: Text, options?: CallOptions): Promise<void> {
    const put = op.put(this.key, value, { lease: this.#lease });
    const { succeeded } = await this.#ifHeld()
      .do(put)
      .commit({ ...options, repeatable: true });
    if (!succeeded) throw this.#lost();
  }

  /** Aborts `signal`, then lets the next in the queue proceed. */
  async release(options?: CallOptions): Promise<void> {
    this.#endAsReleased();
    if (this.#isOwnLease) return this.#lease.revoke(options);
    await this.#ifHeld()
      .do(op.delete(this.key))
      .commit({ ...options, repeatable: true });
  }

  /** Like `release`, but does not throw if the cluster is unreachable. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#endAsReleased();
    await this.#leave(this.#requester.timeoutMs);
  }

  /** Resolves with a revision at which it was the holder. */
  async #acquire(prefix: string, value: Text | null): Promise<number> {
    const { key, signal } = this;
    const put = op.put(key, value ?? '', { lease: this.#lease });
    // A retry finds its own key and keeps its place.
    const entered = await Txn.on(this.#requester)
      .if(keyIs(key).isMissing())
      .do(put)
      .else(op.get(key), ...(value === null ? [] : [put]))
      .commit({ signal, repeatable: true });
    const revision = entered.succeeded
      ? entered.revision
      : must(entered.results[0], 'a key that is not missing').createRevision;
    // Not a getter, which JSON and a spread would leave out.
    Object.assign(this, { revision });
    const predecessor = rangeOperation({
      ...rangeRequest(
        { prefix },
        { limit: 1, sortBy: 'createRevision', order: 'descend', keysOnly: true },
      ),
      maxCreateRevision: this.revision - 1,
    });
    for (;;) {
      const outcome = await this.#ifHeld().do(predecessor).commit({ signal });
      if (!outcome.succeeded) throw this.#lost();
      const [before] = outcome.results[0];
      if (before === undefined) return outcome.revision;
      await this.#deletionOf(before.key, outcome.revision);
    }
  }

  /** Watches the holder's own key, which can be deleted while the lease lives on. */
  async #guard(heldAt: number): Promise<void> {
    let revision = heldAt;
    try {
      while (!(await this.#seesDeletion(revision))) {
        const outcome = await this.#ifHeld().commit({ signal: this.signal, timeoutMs: NEVER });
        if (!outcome.succeeded) break;
        revision = outcome.revision;
      }
      this.#lost();
    } catch (error) {
      if (this.signal.aborted) return;
      this.#end(error);
    }
    await this.#leave(NEVER);
  }

  /** False if the watch was compacted or refused, which says nothing about the key. */
  async #seesDeletion(after: number): Promise<boolean> {
    try {
      return (await this.#deletionOf(this.key, after)) === 'deleted';
    } catch (error) {
      if (!(error instanceof ClientError) || error instanceof RevisionRollbackError) throw error;
      await this.#requester.waits.pause(REWATCH_MS, this.signal);
      return false;
    }
  }

  async #deletionOf(key: string, after: number): Promise<'deleted' | 'compacted'> {
    const request = { ...rangeOf(key), startRevision: after + 1, filters: [FilterType.NOPUT] };
    const options = { signal: this.signal, timeoutMs: NEVER };
    for await (const response of new WatchQueue(this.#requester, request, options)) {
      if (response.events.length > 0) return 'deleted';
      if (response.canceled && response.compactRevision === 0) throw cancellationOf(response);
    }
    return 'compacted';
  }

  /** Removes the key unless another hold shares it, and waits up to `ms` for that. */
  async #leave(ms: number): Promise<void> {
    if (this.#sharingKey().length > 0) return;
    const { waits } = this.#requester;
    // A lease that lives on would keep the key forever, so the deletion has no timeout.
    const removal: Promise<unknown> = this.#isOwnLease
      ? this.#lease[Symbol.asyncDispose]()
      : (this.revision === 0 ? Txn.on(this.#requester) : this.#ifHeld())
          .do(op.delete(this.key))
          .commit({ signal: this.#lease.signal, timeoutMs: NEVER, repeatable: true });
    await waits.join({ deadline: waits.now() + ms }, removal).catch(expectClientError);
  }

  #sharingKey(): Hold[] {
    const fullKey = (hold: Hold): string => hold.#requester.prefix + rangeOf(hold.key).key;
    return [...(holdsByLease.get(this.#lease) ?? [])].filter(
      (hold) => fullKey(hold) === fullKey(this),
    );
  }

  #endAsReleased(): void {
    const reason = new LeaseEndedError(`${this.key} was released`);
    for (const hold of this.#sharingKey()) if (hold.revision === this.revision) hold.#end(reason);
  }

  #lost(): LeaseEndedError {
    const error = new LeaseEndedError(`${this.key} was deleted, or its lease has expired`);
    this.#end(error);
    return error;
  }

  #ifHeld(): Txn {
    return Txn.on(this.#requester).if(this.isHeld());
  }
}
