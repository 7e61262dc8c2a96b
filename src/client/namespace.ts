/** The client's operations on keys, for the whole key space or under a prefix. */

import type { Key } from '../base/types.ts';
import { checkCalls, NO_ARGUMENTS, ONE_ARGUMENT } from './arguments.ts';
import { leaderOf, observe } from './concurrency/election.ts';
import { Hold, type HoldOptions } from './concurrency/hold.ts';
import { Lease, type LeaseOptions } from './concurrency/lease.ts';
import { runStm, type Stm } from './concurrency/stm.ts';
import { bytesOf, type KeyValue, keyOf, pairOf, type Target, type Text } from './kv/pairs.ts';
import { prefixed } from './kv/prefix.ts';
import {
  pagesOf,
  RANGE_OPTIONS,
  type RangeOptions,
  READ_OPTIONS,
  type ReadOptions,
  rangeRequest,
  readRange,
  revisionOf,
} from './kv/range.ts';
import { type DeleteOptions, deleteRequest, type PutOptions, putRequest, Txn } from './kv/txn.ts';
import { CALL_OPTIONS, type CallOptions, WAIT_OPTIONS } from './options.ts';
import type { Requester } from './requester.ts';
import { unaryMethods } from './rpc.ts';
import { historyOf } from './watch/history.ts';
import { Mirror, type MirrorOptions } from './watch/mirror.ts';
import { type WatchEvent, Watcher, type WatchOptions } from './watch/watch.ts';

/** The result of `put`. */
export interface Written {
  /** The revision that the put created. */
  readonly revision: number;
  /** The replaced key-value pair. Null if the key is new or the `previous` option is not set. */
  readonly previous: KeyValue | null;
}

/** The result of `delete`. */
export interface Deleted {
  /** The store's revision after the call. Deleting nothing creates no new revision. */
  readonly revision: number;
  /** The number of deleted keys. */
  readonly deleted: number;
  /** The deleted key-value pairs. Empty unless the `previous` option is set. */
  readonly previous: readonly KeyValue[];
}

const PUT_OPTIONS = [...CALL_OPTIONS, 'lease', 'previous'];
const HOLD_OPTIONS = [...WAIT_OPTIONS, 'ttl', 'lease'];

/**
 * Key-value operations under a key prefix. A client is the namespace with an empty prefix.
 *
 * A request that fails rejects with a `ClientError`, or with the reason of its aborted `signal`. An
 * invalid argument causes a `TypeError` or `RangeError`.
 */
export class Namespace {
  readonly #root: Requester;
  readonly #requester: Requester;

  /** @internal */
  constructor(root: Requester, prefix = '') {
    this.#root = root;
    this.#requester = prefix === '' ? root : prefixed(root, prefix as Key);
  }

  /**
   * Returns a view that adds `prefix` to every key and strips it from results. The view shares the
   * client's connection.
   *
   * @example
   * ```ts
   * const app = client.namespace('app/');
   * await app.put('mode', 'fast'); // Writes the key app/mode.
   * ```
   */
  namespace(prefix: Text): Namespace {
    return new Namespace(this.#root, this.#requester.prefix + keyOf(prefix));
  }

  /**
   * Returns a key's value as text, or null if the key does not exist.
   *
   * @example
   * ```ts
   * const { revision } = await client.put('mode', 'slow');
   * await client.put('mode', 'fast');
   * console.log(await client.get('mode')); // fast
   * console.log(await client.get('mode', { revision })); // slow
   * ```
   */
  async get(key: Text, options: ReadOptions = {}): Promise<string | null> {
    return (await this.find(key, options))?.value ?? null;
  }

  /**
   * Returns a key's value parsed as JSON, or null if the key does not exist. `T` is not validated.
   *
   * @throws `SyntaxError` if the value is not JSON.
   */
  async getJson<T = unknown>(key: Text, options: ReadOptions = {}): Promise<T | null> {
    const pair = await this.find(key, options);
    try {
      return pair === null ? null : JSON.parse(pair.value);
    } catch (cause) {
      throw new SyntaxError(`the value of ${JSON.stringify(pair?.key)} is not JSON`, { cause });
    }
  }

  /** Returns a key's value with its revisions, version and lease, or null if it does not exist. */
  async find(key: Text, options: ReadOptions = {}): Promise<KeyValue | null> {
    const [pair] = (await readRange(this.#requester, key, options)).kvs;
    return pair === undefined ? null : pairOf(pair);
  }

  /** Reads a range into an object. Use `range` if it may not fit in memory or if order matters. */
  async getAll(target: Target, options: RangeOptions = {}): Promise<Record<string, string>> {
    const found: [string, string][] = [];
    for await (const { key, value } of this.range(target, options)) found.push([key, value]);
    return Object.fromEntries(found);
  }

  /** Lists the keys in a range without transferring their values. */
  async keys(target: Target, options: RangeOptions = {}): Promise<string[]> {
    const found: string[] = [];
    for await (const { key } of this.range(target, { ...options, keysOnly: true })) found.push(key);
    return found;
  }

  /** Counts the keys in a range without transferring them. */
  async count(target: Target, options: ReadOptions = {}): Promise<number> {
    const request = { ...rangeRequest(target, options), countOnly: true };
    return (await this.#requester.call(unaryMethods.range, request, options)).count;
  }

  /**
   * Yields the key-value pairs of a range. It reads them in pages, all at the same revision.
   *
   * @throws `CompactedError` if that revision is compacted before the last page is read.
   * @example
   * ```ts
   * for await (const { key, value } of client.range({ prefix: 'jobs/' }, { limit: 10 })) {
   *   console.log(key, value);
   * }
   * ```
   */
  async *range(
    target: Target,
    options: RangeOptions = {},
  ): AsyncGenerator<KeyValue, void, undefined> {
    for await (const { kvs } of pagesOf(this.#requester, target, options)) yield* kvs.map(pairOf);
  }

  /**
   * Creates a key or replaces its value. If the response is lost, the put is not retried unless
   * `repeatable` is set.
   *
   * @throws `ClientError` with `isOutcomeUnknown` if the write may or may not have been applied.
   * @throws `etcdErrors.leaseNotFound` if the lease has expired or was revoked.
   * @throws `etcdErrors.noSpace` if the database has reached its quota.
   * @example
   * ```ts
   * const { revision, previous } = await client.put('mode', 'fast', { previous: true });
   * console.log(revision, previous?.value);
   * ```
   */
  async put(key: Text, value: Text, options: PutOptions & CallOptions = {}): Promise<Written> {
    const request = putRequest(key, value, options);
    const response = await this.#requester.call(unaryMethods.put, request, options);
    const previous = response.prevKv === null ? null : pairOf(response.prevKv);
    return { revision: revisionOf(response), previous };
  }

  /**
   * Like `put`, but stores `JSON.stringify(value)`.
   *
   * @throws `TypeError` if the value has no JSON form, such as `undefined` or a bigint.
   */
  async putJson(key: Text, value: unknown, options?: PutOptions & CallOptions): Promise<Written> {
    const text: string | undefined = JSON.stringify(value);
    if (text === undefined) throw new TypeError(`${typeof value} cannot be stored as JSON`);
    return this.put(key, text, options);
  }

  /**
   * Deletes a key, or all keys of a prefix or range in one revision. A missing key is not an error.
   *
   * @throws `ClientError` with `isOutcomeUnknown` if the deletion may or may not have been applied.
   * @example
   * ```ts
   * await client.delete('mode');
   * const { deleted } = await client.delete({ prefix: 'jobs/' });
   * console.log(`${deleted} jobs were deleted`);
   * ```
   */
  async delete(target: Target, options: DeleteOptions & CallOptions = {}): Promise<Deleted> {
    const request = deleteRequest(target, options);
    const response = await this.#requester.call(unaryMethods.deleteRange, request, options);
    const { deleted, prevKvs } = response;
    return { revision: revisionOf(response), deleted, previous: prevKvs.map(pairOf) };
  }

  /**
   * Starts building a transaction, which checks conditions and runs operations atomically.
   *
   * @example
   * ```ts
   * import { key, op } from 'etcd-node';
   *
   * const outcome = await client
   *   .txn()
   *   .if(key('owner').isMissing())
   *   .do(op.put('owner', 'me'))
   *   .else(op.get('owner'))
   *   .commit();
   * if (!outcome.succeeded) console.log('the owner is', outcome.results[0]?.value);
   * ```
   */
  txn(): Txn {
    return Txn.on(this.#requester);
  }

  /**
   * Runs `apply` and commits its writes atomically. If a key that it used has changed, `apply` is
   * retried until the timeout expires, so it must have no other side effects.
   *
   * @throws `ClientError` with the code `DEADLINE_EXCEEDED` if conflicts last until the timeout.
   * @throws The error that `apply` throws. Nothing is written in that case.
   * @example
   * ```ts
   * await client.stm(async (stm) => {
   *   const visits = Number(await stm.get('visits'));
   *   stm.put('visits', String(visits + 1));
   * });
   * ```
   */
  async stm<T>(
    apply: (stm: Stm) => T | Promise<T>,
    options: Omit<CallOptions, 'repeatable'> = {},
  ): Promise<T> {
    return runStm(this.#requester, apply, options);
  }

  /**
   * Watches a key, prefix or range for changes. The watch resumes by itself after a lost
   * connection. `Watcher` describes the errors that end it.
   *
   * @example
   * ```ts
   * const watcher = client.watch({ prefix: 'jobs/' });
   * await watcher.ready();
   * await client.put('jobs/1', 'queued');
   * for await (const event of watcher) {
   *   console.log(event.type, event.key); // put jobs/1
   *   break; // Leaving the loop cancels the watch.
   * }
   * ```
   */
  watch(target: Target, options: WatchOptions = {}): Watcher {
    return new Watcher(this.#requester, target, options);
  }

  /**
   * Lists a range and keeps the local copy current, across reconnects and compaction.
   *
   * @example
   * ```ts
   * await using config = await client.mirror({ prefix: 'config/' });
   * console.log(config.get('config/mode')); // Sends no request.
   * ```
   */
  async mirror(target: Target, options: MirrorOptions = {}): Promise<Mirror> {
    return Mirror.open(this.#requester, target, options);
  }

  /** Returns the changes to a key that have not been compacted, oldest first. */
  async history(key: Text, options?: CallOptions): Promise<readonly WatchEvent[]> {
    return historyOf(this.#requester, key, options);
  }

  /**
   * Grants a lease of `ttl` seconds. By default it renews until revoked or the client closes.
   *
   * @throws `RangeError` unless `ttl` is a positive integer.
   * @example
   * ```ts
   * const lease = await client.lease(10);
   * lease.signal.addEventListener('abort', () => console.log('no longer registered'));
   * await client.put('services/web-1', '10.0.0.1:80', { lease });
   * await lease.revoke(); // Deletes the key.
   * ```
   */
  async lease(ttl: number, options?: LeaseOptions): Promise<Lease> {
    return Lease.grant(this.#requester, ttl, options);
  }

  /**
   * Waits for a distributed lock. Contenders acquire it in the order in which they joined the
   * queue. It is compatible with `concurrency.Mutex` of etcd's Go client.
   *
   * @throws `ClientError` with the code `DEADLINE_EXCEEDED` after `timeoutMs`.
   * @throws `LeaseEndedError` if the contender's lease expires while it waits.
   * @example
   * ```ts
   * import { op } from 'etcd-node';
   *
   * await using lock = await client.lock('backup');
   * await client.txn().if(lock.isHeld()).do(op.put('last-backup', 'today')).commit();
   * ```
   */
  async lock(name: Text, options: HoldOptions = {}): Promise<Hold> {
    return Hold.wait(this.#requester, name, null, options);
  }

  /** Acquires the lock without waiting. Returns null if another contender holds it. */
  async tryLock(name: Text, options: HoldOptions = {}): Promise<Hold | null> {
    return Hold.attempt(this.#requester, name, options);
  }

  /**
   * Waits to become the leader of the election `name`. Observers see `value`, typically the
   * leader's address.
   *
   * @throws The same errors as `lock`.
   * @example
   * ```ts
   * const leadership = await client.campaign('scheduler', '10.0.0.1:80');
   * console.log((await client.leader('scheduler'))?.value); // 10.0.0.1:80
   * await leadership.release();
   * ```
   */
  async campaign(name: Text, value: Text, options: HoldOptions = {}): Promise<Hold> {
    return Hold.wait(this.#requester, name, bytesOf(value), options);
  }

  /** Returns the key and value of an election's leader, or null if there is no leader. */
  async leader(name: Text, options?: CallOptions): Promise<KeyValue | null> {
    return (await leaderOf(this.#requester, name, options)).leader;
  }

  /**
   * Yields the current leader, then each new leader or value. The timeout applies only to reading
   * the initial leader.
   */
  observe(
    name: Text,
    options: Pick<CallOptions, 'signal' | 'timeoutMs'> = {},
  ): AsyncGenerator<KeyValue, void, undefined> {
    return observe(this.#requester, name, options);
  }
}

checkCalls('', Namespace.prototype, {
  namespace: ONE_ARGUMENT,
  get: [1, READ_OPTIONS],
  getJson: [1, READ_OPTIONS],
  find: [1, READ_OPTIONS],
  getAll: [1, RANGE_OPTIONS],
  keys: [1, RANGE_OPTIONS],
  count: [1, READ_OPTIONS],
  range: [1, RANGE_OPTIONS],
  put: [2, PUT_OPTIONS],
  putJson: [2, PUT_OPTIONS],
  delete: [1, [...CALL_OPTIONS, 'previous']],
  txn: NO_ARGUMENTS,
  stm: [1, [...WAIT_OPTIONS, 'endpoint']],
  watch: [1, [...WAIT_OPTIONS, 'from', 'previous']],
  mirror: [1, [...WAIT_OPTIONS, 'onChange']],
  history: [1, CALL_OPTIONS],
  lease: [1, [...CALL_OPTIONS, 'keepAlive']],
  lock: [1, HOLD_OPTIONS],
  tryLock: [1, HOLD_OPTIONS],
  campaign: [2, HOLD_OPTIONS],
  leader: [1, CALL_OPTIONS],
  observe: [1, WAIT_OPTIONS],
});
