/** The client's operations on keys, for the whole key space or under a prefix. */

import type { Key } from '../base/types.ts';
import { leaderOf, observe } from './election.ts';
import { historyOf } from './history.ts';
import { Hold, type HoldOptions } from './hold.ts';
import { Lease, type LeaseOptions } from './lease.ts';
import { Mirror, type MirrorOptions } from './mirror.ts';
import { CALL_OPTIONS, type CallOptions, WAIT_OPTIONS, warnOfUnknown } from './options.ts';
import { bytesOf, type KeyValue, keyOf, pairOf, type Target, type Text } from './pairs.ts';
import { prefixed } from './prefix.ts';
import {
  pagesOf,
  RANGE_OPTIONS,
  type RangeOptions,
  READ_OPTIONS,
  type ReadOptions,
  rangeRequest,
  readRange,
  revisionOf,
} from './range.ts';
import type { Requester } from './requester.ts';
import { unaryMethods } from './rpc.ts';
import { runStm, type Stm } from './stm.ts';
import {
  DELETE_OPTIONS,
  type DeleteOptions,
  deleteRequest,
  PUT_OPTIONS,
  type PutOptions,
  putRequest,
  Txn,
} from './txn.ts';
import { type WatchEvent, Watcher, type WatchOptions } from './watch.ts';

export interface Written {
  readonly revision: number;
  /** The replaced key-value pair. Null if the key is new or the `previous` option is not set. */
  readonly previous: KeyValue | null;
}

export interface Deleted {
  readonly revision: number;
  readonly deleted: number;
  /** The deleted key-value pairs. Empty unless the `previous` option is set. */
  readonly previous: readonly KeyValue[];
}

const WATCH_OPTIONS = [...WAIT_OPTIONS, 'from', 'previous'];
const MIRROR_OPTIONS = [...WAIT_OPTIONS, 'onChange'];
const LEASE_OPTIONS = [...CALL_OPTIONS, 'keepAlive'];
const HOLD_OPTIONS = [...WAIT_OPTIONS, 'ttl', 'lease'];

/** Key-value operations under a key prefix. A client is the namespace with an empty prefix. */
export class Namespace {
  readonly #root: Requester;
  readonly #requester: Requester;

  /** @internal */
  constructor(root: Requester, prefix = '') {
    this.#root = root;
    this.#requester = prefix === '' ? root : prefixed(root, prefix as Key);
  }

  /** A view that adds `prefix` to every key and strips it from results, on the same connection. */
  namespace(prefix: Text): Namespace {
    return new Namespace(this.#root, this.#requester.prefix + keyOf(prefix));
  }

  /** The value as text, or null if the key does not exist. */
  async get(key: Text, options: ReadOptions = {}): Promise<string | null> {
    warnOfUnknown('get', options, READ_OPTIONS);
    return (await this.find(key, options))?.value ?? null;
  }

  /** The value parsed as JSON, or null if the key does not exist. `T` is not validated. */
  async getJson<T = unknown>(key: Text, options: ReadOptions = {}): Promise<T | null> {
    warnOfUnknown('getJson', options, READ_OPTIONS);
    const pair = await this.find(key, options);
    try {
      return pair === null ? null : JSON.parse(pair.value);
    } catch (cause) {
      throw new SyntaxError(`the value of ${JSON.stringify(pair?.key)} is not JSON`, { cause });
    }
  }

  /** The key-value pair with its revisions, version and lease, or null if it does not exist. */
  async find(key: Text, options: ReadOptions = {}): Promise<KeyValue | null> {
    warnOfUnknown('find', options, READ_OPTIONS);
    const [pair] = (await readRange(this.#requester, key, options)).kvs;
    return pair === undefined ? null : pairOf(pair);
  }

  /** Reads a range into an object. Use `range` if it may not fit in memory or if order matters. */
  async getAll(target: Target, options: RangeOptions = {}): Promise<Record<string, string>> {
    warnOfUnknown('getAll', options, RANGE_OPTIONS);
    const found: [string, string][] = [];
    for await (const { key, value } of this.range(target, options)) found.push([key, value]);
    return Object.fromEntries(found);
  }

  /** Lists the keys in a range without transferring their values. */
  async keys(target: Target, options: RangeOptions = {}): Promise<string[]> {
    warnOfUnknown('keys', options, RANGE_OPTIONS);
    const found: string[] = [];
    for await (const { key } of this.range(target, { ...options, keysOnly: true })) found.push(key);
    return found;
  }

  async count(target: Target, options: ReadOptions = {}): Promise<number> {
    warnOfUnknown('count', options, READ_OPTIONS);
    const request = { ...rangeRequest(target, options), countOnly: true };
    return (await this.#requester.call(unaryMethods.range, request, options)).count;
  }

  /** Reads a range in pages, at one revision. Throws `CompactedError` if that gets compacted. */
  async *range(
    target: Target,
    options: RangeOptions = {},
  ): AsyncGenerator<KeyValue, void, undefined> {
    warnOfUnknown('range', options, RANGE_OPTIONS);
    for await (const { kvs } of pagesOf(this.#requester, target, options)) yield* kvs.map(pairOf);
  }

  async put(key: Text, value: Text, options: PutOptions & CallOptions = {}): Promise<Written> {
    const request = putRequest(key, value, options);
    warnOfUnknown('put', options, PUT_OPTIONS);
    const response = await this.#requester.call(unaryMethods.put, request, options);
    const previous = response.prevKv === null ? null : pairOf(response.prevKv);
    return { revision: revisionOf(response), previous };
  }

  /** Stores `JSON.stringify(value)`. */
  async putJson(key: Text, value: unknown, options?: PutOptions & CallOptions): Promise<Written> {
    const text: string | undefined = JSON.stringify(value);
    if (text === undefined) throw new TypeError(`${typeof value} cannot be stored as JSON`);
    return this.put(key, text, options);
  }

  async delete(target: Target, options: DeleteOptions & CallOptions = {}): Promise<Deleted> {
    const request = deleteRequest(target, options);
    warnOfUnknown('delete', options, DELETE_OPTIONS);
    const response = await this.#requester.call(unaryMethods.deleteRange, request, options);
    const { deleted, prevKvs } = response;
    return { revision: revisionOf(response), deleted, previous: prevKvs.map(pairOf) };
  }

  /** `client.txn().if(key('a').isMissing()).do(op.put('a', '1')).else(op.get('a')).commit()` */
  txn(): Txn {
    return Txn.on(this.#requester);
  }

  /**
   * Runs `apply` and commits its writes atomically. If a key that it used has changed, `apply` is
   * retried until the timeout expires, so it must have no other side effects.
   */
  stm<T>(
    apply: (stm: Stm) => T | Promise<T>,
    options: Omit<CallOptions, 'repeatable'> = {},
  ): Promise<T> {
    warnOfUnknown('stm', options, [...WAIT_OPTIONS, 'endpoint']);
    return runStm(this.#requester, apply, options);
  }

  /** `for await (const event of client.watch({ prefix: 'service/' })) …` */
  watch(target: Target, options: WatchOptions = {}): Watcher {
    warnOfUnknown('watch', options, WATCH_OPTIONS);
    return new Watcher(this.#requester, target, options);
  }

  /** Lists a range and keeps the local copy current, across reconnects and compaction. */
  mirror(target: Target, options: MirrorOptions = {}): Promise<Mirror> {
    warnOfUnknown('mirror', options, MIRROR_OPTIONS);
    return Mirror.open(this.#requester, target, options);
  }

  /** Every change to a key since the last compaction. */
  history(key: Text, options?: CallOptions): Promise<readonly WatchEvent[]> {
    warnOfUnknown('history', options);
    return historyOf(this.#requester, key, options);
  }

  /** Grants a lease of `ttl` seconds. By default it renews until revoked or the client closes. */
  lease(ttl: number, options?: LeaseOptions): Promise<Lease> {
    warnOfUnknown('lease', options, LEASE_OPTIONS);
    return Lease.grant(this.#requester, ttl, options);
  }

  /** Waits for the lock: `await using lock = await client.lock('backup')`. */
  lock(name: Text, options: HoldOptions = {}): Promise<Hold> {
    warnOfUnknown('lock', options, HOLD_OPTIONS);
    return Hold.wait(this.#requester, name, null, options);
  }

  /** Acquires the lock without waiting. Returns null if another contender holds it. */
  tryLock(name: Text, options: HoldOptions = {}): Promise<Hold | null> {
    warnOfUnknown('tryLock', options, HOLD_OPTIONS);
    return Hold.attempt(this.#requester, name, options);
  }

  /** Waits to become the leader. Observers see `value`, typically the leader's address. */
  async campaign(name: Text, value: Text, options: HoldOptions = {}): Promise<Hold> {
    warnOfUnknown('campaign', options, HOLD_OPTIONS);
    return Hold.wait(this.#requester, name, bytesOf(value), options);
  }

  /** The current leader's pair, or null if there is no leader. */
  async leader(name: Text, options?: CallOptions): Promise<KeyValue | null> {
    warnOfUnknown('leader', options);
    return (await leaderOf(this.#requester, name, options)).leader;
  }

  /** Yields the current leader, then each new leader or value. Only the first read times out. */
  observe(
    name: Text,
    options: Pick<CallOptions, 'signal' | 'timeoutMs'> = {},
  ): AsyncGenerator<KeyValue, void, undefined> {
    warnOfUnknown('observe', options, WAIT_OPTIONS);
    return observe(this.#requester, name, options);
  }
}
