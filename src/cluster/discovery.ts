/**
 * etcd's v3 discovery. New members with the same `--discovery-token` register in another etcd
 * cluster, the discovery service. They wait until as many members have registered as the cluster
 * size stored there, and then bootstrap together. The keys, messages and backoff match etcd's.
 * Unlike in etcd, a waiting member reads the cluster size and the members again after each change.
 *
 * Each get and put times out after `--discovery-request-timeout`. Discovery retries until it
 * succeeds, fails permanently or is aborted.
 */

import { posix } from 'node:path';
import { errorMessage, errors } from '../base/errors.ts';
import type { Clock } from '../base/ports.ts';
import { pause } from '../base/ports.ts';
import { hexId, type MemberId, type Revision } from '../base/types.ts';
import { ValueError } from '../base/value-error.ts';
import { ClientError } from '../client/errors.ts';
import { bytesOf, keyOf, pairOf, rangeOf } from '../client/kv/pairs.ts';
import { type Method, unaryMethods } from '../client/rpc.ts';
import { programRuntime } from '../client/system-runtime.ts';
import type { TlsOptions } from '../client/transport/channel.ts';
import { Connection } from '../client/transport/connection.ts';
import { Watcher } from '../client/watch/watch.ts';
import type { Settings } from '../config/flags.ts';
import { initialClusterUrls } from '../config/start.ts';
import { goDuration } from '../go-forms/duration.ts';
import type { Log, LogFields } from '../log/log.ts';
import { memberProxies } from '../platform/http-proxy.ts';
import { clientContext } from '../tls/dial.ts';

interface DiscoveryDeps {
  readonly config: Settings;
  readonly clock: Pick<Clock, 'every'>;
  readonly log: Log;
  readonly signal: AbortSignal;
}

interface StoredPair {
  readonly key: string;
  readonly value: string;
  readonly createRevision: Revision;
}

export interface StoredPairs {
  readonly pairs: readonly StoredPair[];
  readonly revision: Revision;
}

/**
 * The requests that discovery sends to the discovery service, which is another etcd cluster. They
 * reject with the same error messages as etcd's Go client.
 */
export interface DiscoveryStore {
  get(key: string, isPrefix: boolean, signal: AbortSignal): Promise<StoredPairs>;
  put(key: string, value: string, signal: AbortSignal): Promise<void>;
  /** Resolves once a key with the prefix has changed at revision `from` or later. */
  changed(prefix: string, from: Revision, signal: AbortSignal): Promise<void>;
}

interface Registered {
  readonly size: number;
  readonly members: readonly StoredPair[];
  readonly revision: Revision;
}

/** As in etcd, the backoff after n consecutive failures is 2^n seconds. This is the largest n. */
const BACKOFF_EXPONENT_MAX = 8;

/**
 * Registers this member with the discovery service, and waits for the other members. `self` is this
 * member's list of `name=url` pairs. Returns all members in the format of `--initial-cluster`.
 */
export async function discoverCluster(
  deps: DiscoveryDeps,
  memberId: MemberId,
  self: string,
): Promise<string> {
  const { config, clock, signal } = deps;
  const service = new Service(config, deps.log);
  try {
    // Log in to the discovery service. As in etcd, a failed login ends discovery, whereas every
    // later request is retried.
    await withTimeout(clock, config.discoveryDialTimeout, signal, (ended) => service.logIn(ended));
    return await new Discovery(service, deps, memberId).join(self);
  } finally {
    service.close();
  }
}

async function withTimeout<T>(
  clock: Pick<Clock, 'every'>,
  ms: number,
  signal: AbortSignal,
  request: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const deadline = new AbortController();
  const stop = clock.every(Math.max(ms, 1), () =>
    deadline.abort(new Error('context deadline exceeded')),
  );
  try {
    return await request(AbortSignal.any([signal, deadline.signal]));
  } finally {
    stop();
  }
}

export class Discovery {
  readonly #store: DiscoveryStore;
  readonly #deps: DiscoveryDeps;
  readonly #keyPrefix: string;
  readonly #ownKey: string;
  readonly #loggedKeys = new Set<string>();
  #failures = 0;
  #isWaiting = false;

  constructor(store: DiscoveryStore, deps: DiscoveryDeps, memberId: MemberId) {
    this.#store = store;
    this.#deps = deps;
    const { discoveryToken } = deps.config;
    this.#keyPrefix = posix.join('/_etcd/registry', discoveryToken).replace(/\/$/, '');
    this.#ownKey = `${this.#membersKey}/${hexId(memberId)}`;
  }

  get #membersKey(): string {
    return `${this.#keyPrefix}/members`;
  }

  async join(self: string): Promise<string> {
    let cluster = '';
    try {
      await this.#check();
      await this.#register(self);
      let found = await this.#check();
      while (found.members.length < found.size) found = await this.#waitForMore(found);
      cluster = found.members
        .slice(0, found.size)
        .map(({ value }) => value)
        .join(',');
      checkUrls(cluster);
      this.#log('info', 'discovery joined cluster successfully', { cluster });
      return cluster;
    } catch (error) {
      const reason = errorMessage(error);
      this.#log('error', 'discovery failed to join cluster', { cluster, error: reason });
      throw error;
    }
  }

  /**
   * Reads the cluster size and the registered members, and retries after transient errors. Rejects
   * if the cluster is full, which means that enough other members registered before this one.
   */
  async #check(): Promise<Registered> {
    for (;;) {
      try {
        // To match etcd's log, every read of the registered members logs all of them, except that
        // once this member is waiting for its peers, only newly registered members are logged.
        if (!this.#isWaiting) this.#loggedKeys.clear();
        const size = await this.#size();
        const found = await this.#members(size);
        this.#failures = 0;
        const place = found.members.findIndex(({ key }) => key === this.#ownKey);
        if (place < 0 ? found.members.length < size : place < size) return found;
        throw new PermanentError('discovery: cluster is full');
      } catch (error) {
        await this.#retry(error, 'cluster status check');
      }
    }
  }

  async #size(): Promise<number> {
    const clusterSizeKey = `${this.#keyPrefix}/_config/size`;
    const what = 'failed to get cluster size from discovery service';
    const { pairs } = await this.#request(what, { clusterSizeKey }, (signal) =>
      this.#store.get(clusterSizeKey, false, signal),
    );
    const text = pairs[0]?.value;
    if (text === undefined) throw new PermanentError('discovery: size key not found');
    const size = /^[+-]?\d+$/.test(text) ? Number(text) : 0;
    if (size <= 0 || !Number.isSafeInteger(size))
      throw new PermanentError('discovery: size key is bad');
    return size;
  }

  async #members(size: number): Promise<Registered> {
    const membersKeyPrefix = this.#membersKey;
    const what = 'failed to get cluster members from discovery service';
    const { pairs, revision } = await this.#request(what, { membersKeyPrefix }, (signal) =>
      this.#store.get(membersKeyPrefix, true, signal),
    );
    const members = pairs
      .map(({ key, value, createRevision }) => {
        return { key: key.trim(), value: value.trim(), createRevision };
      })
      .filter((each) => this.#isMember(each))
      .sort((a, b) => a.createRevision - b.createRevision);
    return { size, members, revision };
  }

  #isMember(pair: StoredPair): boolean {
    const fields = { memberKey: pair.key, memberInfo: pair.value };
    const isNew = !this.#loggedKeys.has(pair.key);
    this.#loggedKeys.add(pair.key);
    if (!pair.value.includes('=')) {
      if (isNew) this.#log('warn', 'invalid peer info returned from discovery service', fields);
      return false;
    }
    if (isNew) this.#log('info', 'found peer from discovery service', fields);
    return true;
  }

  async #register(memberInfo: string): Promise<void> {
    const memberKey = this.#ownKey;
    const what = 'failed to register members itself to the discovery service';
    for (;;) {
      try {
        await this.#request(what, { memberKey }, (signal) =>
          this.#store.put(memberKey, memberInfo, signal),
        );
        this.#failures = 0;
        const done = 'register member itself successfully';
        this.#log('info', done, { memberKey, memberInfo });
        return;
      } catch (error) {
        await this.#retry(error, 'register member itself');
      }
    }
  }

  async #waitForMore({ size, members, revision }: Registered): Promise<Registered> {
    const { signal } = this.#deps;
    const found = { clusterSize: size, 'found-peers': members.length };
    this.#log('info', 'waiting for peers from discovery service', found);
    this.#isWaiting = true;
    for (let latest = revision; ;) {
      try {
        await this.#store.changed(this.#membersKey, latest + 1, signal);
      } catch (error) {
        await this.#retry(error, 'cluster status check');
      }
      const now = await this.#check();
      latest = now.revision;
      if (now.members.length < size) continue;
      const all = { clusterSize: size, 'found-peers': now.members.length };
      this.#log('info', 'found all needed peers from discovery service', all);
      return now;
    }
  }

  async #request<T>(
    failure: string,
    fields: LogFields,
    request: (signal: AbortSignal) => Promise<T>,
  ): Promise<T> {
    const { clock, config, signal } = this.#deps;
    try {
      return await withTimeout(clock, config.discoveryRequestTimeout, signal, request);
    } catch (error) {
      this.#log('warn', failure, { ...fields, error: errorMessage(error) });
      throw error;
    }
  }

  async #retry(error: unknown, reason: string): Promise<void> {
    const { clock, signal } = this.#deps;
    if (error instanceof PermanentError || signal.aborted) throw error;
    this.#failures++;
    const seconds = 2 ** Math.min(this.#failures, BACKOFF_EXPONENT_MAX);
    const backoff = goDuration(seconds * 1000);
    this.#log('warn', 'retry connecting to discovery service', { reason, backoff });
    await pause(clock, seconds * 1000, signal);
  }

  #log(level: 'info' | 'warn' | 'error', msg: string, fields: LogFields): void {
    const { log, config } = this.#deps;
    const about = {
      'discovery-token': config.discoveryToken,
      'discovery-endpoints': config.discoveryEndpoints.join(','),
    };
    log[level](msg, { ...about, ...fields });
  }
}

/**
 * Implements `DiscoveryStore` with this project's etcd client. The constructor throws if a TLS file
 * cannot be read.
 */
class Service implements DiscoveryStore {
  readonly #settings: Settings;
  readonly #connection: Connection;

  constructor(settings: Settings, log: Log) {
    const { discoveryUser: username, discoveryPassword: password } = settings;
    const { discoveryKeepaliveTime: timeMs, discoveryKeepaliveTimeout: timeoutMs } = settings;
    const keepAlive = { intervalMs: Math.max(timeMs, KEEPALIVE_MS_MIN), timeoutMs };
    this.#settings = settings;
    const options = {
      proxyEnv: memberProxies.env,
      // As in etcd, credentials are used only if both the user and the password are set.
      ...(username === '' || password === '' ? {} : { username, password }),
      ...(timeMs > 0 && timeoutMs > 0 ? { keepAlive } : {}),
      tls: tlsOptions(settings, log),
    };
    this.#connection = new Connection(settings.discoveryEndpoints, options, programRuntime);
  }

  async logIn(signal: AbortSignal): Promise<void> {
    const { discoveryUser: name, discoveryPassword: password } = this.#settings;
    if (name === '' || password === '') return;
    try {
      await this.#request(unaryMethods.authenticate, { name, password }, signal);
    } catch (error) {
      if (errorMessage(error) !== errors.authNotEnabled.message) throw error;
    }
  }

  async get(key: string, isPrefix: boolean, signal: AbortSignal): Promise<StoredPairs> {
    const range = rangeOf(isPrefix ? { prefix: key } : key);
    const { kvs, header } = await this.#request(unaryMethods.range, range, signal);
    return { pairs: kvs.map(pairOf), revision: header?.revision ?? 0 };
  }

  async put(key: string, value: string, signal: AbortSignal): Promise<void> {
    await this.#request(unaryMethods.put, { key: keyOf(key), value: bytesOf(value) }, signal);
  }

  async changed(prefix: string, from: Revision, signal: AbortSignal): Promise<void> {
    const watcher = new Watcher(this.#connection, { prefix }, { from, signal });
    try {
      await watcher.next();
    } catch (error) {
      throw toGoError(error);
    } finally {
      await watcher.close();
    }
  }

  close(): void {
    this.#connection.close();
  }

  async #request<Req, Res>(
    method: Method<Req, Res>,
    request: Partial<Req>,
    signal: AbortSignal,
  ): Promise<Res> {
    try {
      return await this.#connection.call(method, request, { signal, timeoutMs: NO_TIMEOUT_MS });
    } catch (error) {
      throw toGoError(error);
    }
  }
}

/**
 * The minimum keepalive interval. etcd's gRPC library, grpc-go, raises any shorter interval to this
 * value, and this server does the same with `--discovery-keepalive-time`.
 */
const KEEPALIVE_MS_MIN = 10_000;
/**
 * The longest delay that Node's timers support. It is passed as the client's call timeout, so that
 * the caller's signal alone sets the deadline.
 */
const NO_TIMEOUT_MS = 2 ** 31 - 1;

/**
 * Gives a client error the message that etcd's Go client would give it. etcd's own errors keep
 * their plain text, and all others get the prefix "rpc error: code = ... desc = ".
 */
function toGoError(error: unknown): unknown {
  if (!(error instanceof ClientError) || /^(etcdserver|auth): /.test(error.text)) {
    return error instanceof ClientError ? new Error(error.text, { cause: error }) : error;
  }
  const code = error.code.toLowerCase().replace(/(?:^|_)(.)/g, (_, first) => first.toUpperCase());
  return new Error(`rpc error: code = ${code} desc = ${error.text}`, { cause: error });
}

/**
 * Returns the TLS options for the discovery service, or `undefined` if no discovery flag asks for
 * TLS. As in etcd, the scheme of each endpoint's URL then decides whether TLS is used.
 */
function tlsOptions(settings: Settings, log: Log): TlsOptions | undefined {
  const { discoveryCert: cert, discoveryKey: key, discoveryCacert: ca } = settings;
  const { discoveryServerName: servername, discoveryInsecureSkipTlsVerify: skipVerify } = settings;
  if ((cert === '') !== (key === '')) {
    throw new Error(`KeyFile and CertFile must both be present[key: ${key}, cert: ${cert}]`);
  }
  const isGiven = cert !== '' || ca !== '' || servername !== '';
  if (!isGiven && settings.discoveryInsecureTransport && !skipVerify) return undefined;
  return {
    secureContext: clientContext({ cert, key, cacert: ca }, log),
    ...(servername === '' ? {} : { servername }),
    rejectUnauthorized: !skipVerify,
  };
}

class PermanentError extends Error {
  override readonly name = 'Refusal';
}

function checkUrls(cluster: string): void {
  try {
    initialClusterUrls(cluster);
  } catch (error) {
    if (!(error instanceof ValueError)) throw error;
    throw new PermanentError('discovery: invalid peer URL', { cause: error });
  }
}
