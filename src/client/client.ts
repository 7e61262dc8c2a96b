/** The client: what most programs need of etcd, in few words. Every RPC as it is lies in `rpc`. */

import { must } from '../base/assert.ts';
import type { RangeResponse } from '../codec/gen/etcdserverpb.ts';
import { Auth, Cluster, Maintenance } from './admin.ts';
import { type CallOptions, Connection, type ConnectOptions } from './connection.ts';
import { historyOf } from './history.ts';
import { Hold, type HoldOptions, leaderOf, observe } from './hold.ts';
import { Lease } from './lease.ts';
import { type KeyValue, pairOf, type Target, type Text } from './pairs.ts';
import { type Given, type Method, streamMethods, unaryMethods } from './rpc.ts';
import type { ClientRuntime } from './runtime.ts';
import { streamOf } from './stream.ts';
import {
  type DeleteOptions,
  deleteRequest,
  type PutOptions,
  putRequest,
  rangeRequest,
  Txn,
} from './txn.ts';
import { type WatchEvent, Watcher, type WatchOptions } from './watch.ts';

export interface ReadOptions extends CallOptions {
  /** As of then; by default the present. */
  readonly revision?: number | undefined;
  /** Whatever the endpoint knows, without asking the others: faster, and perhaps old. */
  readonly serializable?: boolean | undefined;
}

export interface RangeOptions extends ReadOptions {
  /** Keys asked for at once; 1000 by default. */
  readonly pageSize?: number | undefined;
}

export interface Written {
  readonly revision: number;
  /** What was there, if that was asked for. */
  readonly previous: KeyValue | null;
}

export interface Deleted {
  readonly revision: number;
  readonly deleted: number;
  /** What was there, if that was asked for. */
  readonly previous: readonly KeyValue[];
}

type Unary<M> =
  M extends Method<infer Req, infer Res>
    ? (request?: Given<Req>, options?: CallOptions) => Promise<Res>
    : never;
type Stream<M> =
  M extends Method<infer Req, infer Res>
    ? (
        requests: Iterable<Given<Req>> | AsyncIterable<Given<Req>>,
        options?: CallOptions,
      ) => AsyncGenerator<Res, void, undefined>
    : never;

/** Requests and answers as etcd's protocol has them. */
export type Rpc = { readonly [N in keyof typeof unaryMethods]: Unary<(typeof unaryMethods)[N]> } & {
  readonly [N in keyof typeof streamMethods]: Stream<(typeof streamMethods)[N]>;
};

const PAGE_SIZE = 1000;

/**
 * A client of one cluster. Endpoints are URLs, such as `http://127.0.0.1:2379`; one is in use until
 * it fails. Nothing is sent before the first call.
 */
export function connect(
  endpoints: string | readonly string[],
  options: ConnectOptions = {},
): EtcdClient {
  return connectWith(endpoints, options, {});
}

/** `connect` with another clock, randomness or transport, for the test kit and the simulator. */
export function connectWith(
  endpoints: string | readonly string[],
  options: ConnectOptions,
  runtime: Partial<ClientRuntime>,
): EtcdClient {
  const urls = typeof endpoints === 'string' ? endpoints.split(',') : endpoints;
  checkUrls(urls);
  for (const name of Object.keys(options)) {
    if (Object.hasOwn(CONNECT_OPTIONS, name)) continue;
    const known = Object.keys(CONNECT_OPTIONS).join(', ');
    throw new TypeError(`connect has no option ${name}, only ${known}`);
  }
  return new EtcdClient(new Connection(urls, options, runtime));
}

/** A program in plain JavaScript has no compiler to say that an option would have no effect. */
const CONNECT_OPTIONS: Readonly<Record<keyof ConnectOptions, true>> = {
  username: true,
  password: true,
  token: true,
  tls: true,
  keepAlive: true,
  timeoutMs: true,
  onNeedlessLogin: true,
  requestBytesMax: true,
  answerBytesMax: true,
};

function checkUrls(urls: unknown): void {
  const example = 'for example http://127.0.0.1:2379';
  if (!Array.isArray(urls) || urls.length === 0) {
    throw new TypeError(`connect needs the URL of at least one endpoint, ${example}`);
  }
  for (const url of urls) {
    const scheme = typeof url === 'string' ? (/^(.*?):\/\//.exec(url)?.[1] ?? '') : null;
    if (scheme === null || !['', 'http', 'https', 'unix', 'unixs'].includes(scheme)) {
      throw new TypeError(
        `connect cannot use ${String(url)} as an endpoint: give a URL, ${example}`,
      );
    }
  }
}

export class EtcdClient implements AsyncDisposable {
  readonly rpc: Rpc;
  readonly auth: Auth;
  readonly cluster: Cluster;
  readonly maintenance: Maintenance;
  readonly #connection: Connection;

  constructor(connection: Connection) {
    this.#connection = connection;
    this.rpc = rpcOf(connection);
    this.auth = new Auth(connection);
    this.cluster = new Cluster(connection);
    this.maintenance = new Maintenance(connection);
  }

  /** The value as text, or null where there is no such key. */
  async get(key: Text, options: ReadOptions = {}): Promise<string | null> {
    return (await this.find(key, options))?.value ?? null;
  }

  /** The value with its bytes, revisions, version and lease. */
  async find(key: Text, options: ReadOptions = {}): Promise<KeyValue | null> {
    const [pair] = (await this.#read(key, {}, options)).kvs;
    return pair === undefined ? null : pairOf(pair);
  }

  /** Values by their keys, which must fit in memory. */
  async getAll(target: Target, options: RangeOptions = {}): Promise<Record<string, string>> {
    const found: [string, string][] = [];
    for await (const { key, value } of this.range(target, options)) found.push([key, value]);
    return Object.fromEntries(found);
  }

  async count(target: Target, options: ReadOptions = {}): Promise<number> {
    return (await this.#read(target, { countOnly: true }, options)).count;
  }

  /** Pairs in the order of their keys, all as of one revision, however many there are. */
  async *range(
    target: Target,
    options: RangeOptions = {},
  ): AsyncGenerator<KeyValue, void, undefined> {
    const { pageSize: limit = PAGE_SIZE } = options;
    let page = await this.#read(target, { limit }, options);
    const revision = options.revision ?? revisionOf(page);
    const { rangeEnd } = rangeRequest(target);
    for (;;) {
      const pairs = page.kvs.map(pairOf);
      yield* pairs;
      const last = pairs.at(-1);
      if (!page.more || last === undefined) return;
      const from = Buffer.concat([last.keyBytes, Buffer.from([0])]);
      const { key } = rangeRequest(from);
      page = await this.#read(from, { key, rangeEnd, limit }, { ...options, revision });
    }
  }

  async put(key: Text, value: Text, options: PutOptions & CallOptions = {}): Promise<Written> {
    const request = putRequest(key, value, options);
    const answer = await this.#connection.call(unaryMethods.put, request, options);
    const previous = answer.prevKv === null ? null : pairOf(answer.prevKv);
    return { revision: revisionOf(answer), previous };
  }

  async delete(target: Target, options: DeleteOptions & CallOptions = {}): Promise<Deleted> {
    const request = deleteRequest(target, options);
    const answer = await this.#connection.call(unaryMethods.deleteRange, request, options);
    const { deleted, prevKvs } = answer;
    return { revision: revisionOf(answer), deleted, previous: prevKvs.map(pairOf) };
  }

  /** `client.txn().if(key('a').isMissing()).do(op.put('a', '1')).else(op.get('a')).commit()` */
  txn(): Txn {
    return new Txn(this.#connection, { conditions: [], done: [], otherwise: [] });
  }

  /** `for await (const event of client.watch({ prefix: 'service/' })) …` */
  watch(target: Target, options: WatchOptions = {}): Watcher {
    return new Watcher(this.#connection, target, options);
  }

  /** Everything that has happened to a key, as far as history was not compacted. */
  history(key: Text, options?: CallOptions): Promise<readonly WatchEvent[]> {
    return historyOf(this.#connection, key, options);
  }

  /**
   * A lease of `ttl` seconds, kept alive until it is revoked or the client is closed:
   * `await using lease = await client.lease(10)`.
   */
  lease(ttl: number, options?: CallOptions): Promise<Lease> {
    return Lease.grant(this.#connection, ttl, options);
  }

  /** Waits until nobody else has the lock: `await using lock = await client.lock('backup')`. */
  lock(name: Text, options: HoldOptions = {}): Promise<Hold> {
    return Hold.wait(this.#connection, name, '', options);
  }

  /** Waits until it leads. `value` is what others learn of it, mostly where it is. */
  campaign(name: Text, value: Text, options: HoldOptions = {}): Promise<Hold> {
    return Hold.wait(this.#connection, name, value, options);
  }

  /** Who leads now, with its value; null where nobody does. */
  leader(name: Text, options?: CallOptions): Promise<KeyValue | null> {
    return leaderOf(this.#connection, name, options);
  }

  /** Each leader from the present one on, and what it proclaims. */
  observe(
    name: Text,
    options: Pick<CallOptions, 'signal'> = {},
  ): AsyncGenerator<KeyValue, void, undefined> {
    return observe(this.#connection, name, options.signal);
  }

  /** Forgets history before `revision`. */
  async compact(revision: number, options?: CallOptions): Promise<void> {
    await this.#connection.call(unaryMethods.compact, { revision, physical: true }, options);
  }

  /** Replaces the endpoints. Watches on an endpoint that is left out move to another. */
  setEndpoints(urls: readonly string[]): void {
    checkUrls(urls);
    this.#connection.endpoints.replace(urls);
  }

  /** Ends everything that is under way, with an error where somebody waits for it. */
  async close(): Promise<void> {
    this.#connection.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #read(
    target: Target,
    more: Partial<ReturnType<typeof rangeRequest>>,
    options: ReadOptions,
  ): Promise<RangeResponse> {
    const { revision = 0, serializable = false } = options;
    const request = { ...rangeRequest(target), revision, serializable, ...more };
    return this.#connection.call(unaryMethods.range, request, options);
  }
}

function revisionOf(answer: { readonly header: { readonly revision: number } | null }): number {
  return must(answer.header, 'an answer has a header').revision;
}

function rpcOf(connection: Connection): Rpc {
  const calls = Object.entries(unaryMethods).map(([name, method]) => [
    name,
    (request = {}, options?: CallOptions) =>
      connection.call(method as Method<object, unknown>, request, options),
  ]);
  const streams = Object.entries(streamMethods).map(([name, method]) => [
    name,
    (requests: Iterable<object>, options?: CallOptions) =>
      streamOf(connection, method as Method<object, unknown>, requests, options),
  ]);
  return Object.fromEntries([...calls, ...streams]) as Rpc;
}
