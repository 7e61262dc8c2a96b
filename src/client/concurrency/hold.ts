/**
 * Locks and elections: the owner of the oldest key under a name is the holder. Keys are named as in
 * Go's `concurrency` package (`name/<lease in hex>`), so the two clients exclude each other.
 *
 * The server's Lock service is not used. It deletes the key when its caller disconnects, possibly
 * after the caller has acquired the lock through another member.
 */

import { must } from '../../base/assert.ts';
import { checkCalls, NO_ARGUMENTS } from '../arguments.ts';
import {
  ClientError,
  deadlineError,
  expectClientError,
  LeaseEndedError,
  RevisionRollbackError,
} from '../errors.ts';
import type { Text } from '../kv/pairs.ts';
import { rangeRequest } from '../kv/range.ts';
import { type Condition, key as keyIs, pinned, rangeOperation, Txn } from '../kv/txn.ts';
import { CALL_OPTIONS, type CallOptions, checkTimeout } from '../options.ts';
import type { Requester, SubscribeOptions } from '../requester.ts';
import { NEVER } from '../waits.ts';
import { queuePrefix } from './election.ts';
import { Lease } from './lease.ts';
import { awaitEvent, QueueKey } from './queue-key.ts';

/** Options of `lock`, `tryLock` and `campaign`. */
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
   * calls with the same name and lease share one lock and do not exclude each other. By default the
   * call grants a lease of its own.
   */
  readonly lease?: Lease | undefined;
}

const TTL = 10;
/** How long a failed acquisition waits for its key's removal, which continues afterwards. */
const CLEANUP_MS = 500;
/** The interval at which a holder polls its key while its watch keeps failing. */
const REWATCH_MS = 250;

/**
 * An acquired lock or leadership, returned by `lock`, `tryLock` and `campaign`. It can be lost at
 * any time, so guard writes with `isHeld` and stop working when `signal` aborts.
 */
export class Hold implements AsyncDisposable {
  /** The holder's key: `<name>/<lease ID in hex>`. */
  readonly key: string;
  /** A fencing token: it increases from each holder to the next. */
  readonly revision: number = 0;
  readonly #requester: Requester;
  readonly #lease: Lease;
  readonly #isOwnLease: boolean;
  readonly #entry: QueueKey;
  readonly #ended = new AbortController();
  readonly #end: (reason: unknown) => void;

  private constructor(requester: Requester, prefix: string, lease: Lease, isOwnLease: boolean) {
    requester.waits.throwIfEnded(lease.signal);
    this.#requester = requester;
    this.#lease = lease;
    this.#isOwnLease = isOwnLease;
    this.#entry = new QueueKey(requester, prefix, lease, () =>
      this.#end(new LeaseEndedError(`${this.key} was released`)),
    );
    this.key = this.#entry.key;
    this.#end = (reason) => {
      if (this.signal.aborted) return;
      this.#entry.detach();
      stopListening();
      this.#ended.abort(reason);
    };
    const stopListening = requester.waits.onEnd(lease.signal, this.#end);
  }

  /** @internal Joins the queue and waits to become the holder. `value` is null for a lock. */
  static async wait(
    requester: Requester,
    name: Text,
    value: Text | null,
    options: HoldOptions,
  ): Promise<Hold> {
    return must(await Hold.#take(requester, name, value, options, true), 'a waiter is not refused');
  }

  /** @internal Acquires the lock without waiting. Returns null if another contender is ahead. */
  static attempt(requester: Requester, name: Text, options: HoldOptions): Promise<Hold | null> {
    return Hold.#take(requester, name, null, options, false);
  }

  static async #take(
    requester: Requester,
    name: Text,
    value: Text | null,
    options: HoldOptions,
    mayWait: boolean,
  ): Promise<Hold | null> {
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
    const hold = new Hold(requester, prefix, lease, lease !== options.lease);
    const stopTimer = waits.after(deadline - waits.now(), () => hold.#end(deadlineError()));
    try {
      const revision = await waits.join({ signal }, hold.#acquire(prefix, value, mayWait));
      waits.throwIfEnded(hold.signal);
      if (revision === null) {
        hold.#end(new LeaseEndedError(`${prefix} has another holder`));
        await hold.#leave(CLEANUP_MS);
        return null;
      }
      void hold.#watchOwnKey(revision);
      return hold;
    } catch (error) {
      hold.#end(error);
      await hold.#leave(CLEANUP_MS);
      throw error;
    } finally {
      stopTimer();
    }
  }

  /**
   * Aborts when the hold is released, its key is deleted, its lease may have expired, or the client
   * is closed.
   */
  get signal(): AbortSignal {
    return this.#ended.signal;
  }

  /** A condition for `txn().if(…)`, in any namespace: true only while this is still the holder. */
  isHeld(): Condition {
    return pinned(keyIs(this.key).createRevision('=', this.revision), this.#requester);
  }

  /**
   * Publishes a new leader value without giving up leadership.
   *
   * @throws `LeaseEndedError` if leadership was lost.
   */
  async proclaim(value: Text, options?: CallOptions): Promise<void> {
    if (!(await this.#entry.write(value, options))) throw this.#lost();
  }

  /** Releases the lock or leadership. `signal` aborts before the next contender can acquire it. */
  async release(options?: CallOptions): Promise<void> {
    this.#entry.announceRelease();
    await (this.#isOwnLease ? this.#lease.revoke(options) : this.#entry.release(options));
  }

  /** Like `release`, but does not throw if the cluster is unreachable. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#entry.announceRelease();
    await this.#leave(this.#requester.timeoutMs);
  }

  /**
   * Acquires the lock, and returns a revision at which it is held. Returns null if `mayWait` is
   * false and another contender is ahead.
   */
  async #acquire(prefix: string, value: Text | null, mayWait: boolean): Promise<number | null> {
    const { signal } = this;
    // If the request is retried, it finds the key that it created and keeps its place in the queue.
    const entered = await this.#entry.enter(value ?? '', !mayWait, signal);
    if (entered === 'refused') return null;
    // `revision` is an own property, because JSON and object spread would omit a getter.
    Object.assign(this, { revision: this.#entry.revision });
    if (entered === 'created' && !mayWait) return this.revision;
    if (entered === 'found' && value !== null) await this.proclaim(value, { signal });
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
      if (!mayWait) return null;
      const withoutTimeout = { signal, timeoutMs: NEVER };
      await awaitEvent(this.#requester, before.key, 'delete', outcome.revision, withoutTimeout);
    }
  }

  /** Aborts the hold if its key is deleted, which can happen while the lease is still alive. */
  async #watchOwnKey(heldAt: number): Promise<void> {
    const options = { signal: this.signal, timeoutMs: NEVER, isBackground: true };
    let revision = heldAt;
    try {
      while (!(await this.#waitForDeletion(revision, options))) {
        const outcome = await this.#ifHeld().commit(options);
        if (!outcome.succeeded) break;
        revision = outcome.revision;
      }
      this.#lost();
    } catch (error) {
      if (this.signal.aborted) return;
      this.#end(error);
    }
    await this.#leave(NEVER, true);
  }

  /** Waits for the key's deletion. Returns false if the watch was compacted, resumed or failed. */
  async #waitForDeletion(after: number, options: SubscribeOptions): Promise<boolean> {
    try {
      return await awaitEvent(this.#requester, this.key, 'delete', after, options);
    } catch (error) {
      if (!(error instanceof ClientError) || error instanceof RevisionRollbackError) throw error;
      await this.#requester.waits.pause(REWATCH_MS, this.signal);
      return false;
    }
  }

  /** Removes the key unless another hold shares it, and waits up to `ms` for that. */
  async #leave(ms: number, isBackground = false): Promise<void> {
    if (this.#entry.isUsed) return;
    const { waits, timeoutMs } = this.#requester;
    const revocation = { timeoutMs: Math.min(this.#lease.ttl * 1000, timeoutMs), isBackground };
    const removal = this.#isOwnLease
      ? this.#lease.revoke(revocation)
      : this.#entry.remove(isBackground);
    await waits.join({ deadline: waits.now() + ms }, removal).catch(expectClientError);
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

checkCalls('', Hold.prototype, {
  isHeld: NO_ARGUMENTS,
  proclaim: [1, CALL_OPTIONS],
  release: [0, CALL_OPTIONS, 'anything'],
});
