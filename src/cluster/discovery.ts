/**
 * Discovery by means of another etcd: members that were told the same token meet under its keys,
 * until as many have come as a key says, and found a cluster together. etcd's keys, order, texts
 * and pauses.
 *
 * Every request ends after --discovery-request-timeout; the whole goes on until it succeeds, is
 * refused, or the signal ends it.
 */

import { posix } from 'node:path';
import { errors } from '../base/errors.ts';
import type { Clock } from '../base/ports.ts';
import { pause } from '../base/ports.ts';
import { hexId, type MemberId, type Revision } from '../base/types.ts';
import type { TlsOptions } from '../client/channel.ts';
import { Connection } from '../client/connection.ts';
import { ClientError } from '../client/errors.ts';
import { bytesOf, keyOf, pairOf, rangeOf } from '../client/pairs.ts';
import { type Method, unaryMethods } from '../client/rpc.ts';
import { programRuntime } from '../client/system-runtime.ts';
import { Watcher } from '../client/watch.ts';
import type { Settings } from '../config/flags.ts';
import { ValueError } from '../config/go-text.ts';
import { initialClusterUrls } from '../config/start.ts';
import { goDuration } from '../go-forms/duration.ts';
import type { Log, LogFields } from '../log/log.ts';
import { memberProxies } from '../platform/http-proxy.ts';
import { clientContext } from '../tls/dial.ts';

export interface Surroundings {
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

/** The etcd that serves. Errors have the texts of Go's client. */
export interface DiscoveryStore {
  /** One key, or all that begin with it. */
  get(key: string, isPrefix: boolean, signal: AbortSignal): Promise<StoredPairs>;
  put(key: string, value: string, signal: AbortSignal): Promise<void>;
  /** Resolves once a key that begins so has changed, at that revision or later. */
  changed(prefix: string, from: Revision, signal: AbortSignal): Promise<void>;
}

interface Registered {
  readonly size: number;
  readonly members: readonly StoredPair[];
  readonly revision: Revision;
}

/** etcd: 2^n seconds after the nth failure in a row, up to this n. */
const BACKOFF_EXPONENT_MAX = 8;

/**
 * Registers `self`, which is `name=url` pairs, and waits for the others. The result is what
 * --initial-cluster would be.
 */
export async function discoverCluster(
  surroundings: Surroundings,
  memberId: MemberId,
  self: string,
): Promise<string> {
  const { config, clock, signal } = surroundings;
  const service = new Service(config, surroundings.log);
  try {
    // etcd: only this must succeed at once.
    await within(clock, config.discoveryDialTimeout, signal, (ended) => service.logIn(ended));
    return await new Discovery(service, surroundings, memberId).join(self);
  } finally {
    service.close();
  }
}

/** Ends `request`, by its signal, when the time is over. */
async function within<T>(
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
  readonly #deps: Surroundings;
  readonly #folder: string;
  readonly #ownKey: string;
  /** Keys of members that were told of. */
  readonly #known = new Set<string>();
  #failures = 0;
  #isWaiting = false;

  constructor(store: DiscoveryStore, deps: Surroundings, memberId: MemberId) {
    this.#store = store;
    this.#deps = deps;
    const { discoveryToken } = deps.config;
    this.#folder = posix.join('/_etcd/registry', discoveryToken).replace(/\/$/, '');
    this.#ownKey = `${this.#membersKey}/${hexId(memberId)}`;
  }

  get #membersKey(): string {
    return `${this.#folder}/members`;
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
      this.#say('info', 'discovery joined cluster successfully', { cluster });
      return cluster;
    } catch (error) {
      const reason = textOf(error);
      this.#say('error', 'discovery failed to join cluster', { cluster, error: reason });
      throw error;
    }
  }

  /** Rejects when there is no place for this member. */
  async #check(): Promise<Registered> {
    for (;;) {
      try {
        // etcd: every look but those of the wait tells all that it finds.
        if (!this.#isWaiting) this.#known.clear();
        const size = await this.#size();
        const found = await this.#members(size);
        this.#failures = 0;
        const place = found.members.findIndex(({ key }) => key === this.#ownKey);
        if (place < 0 ? found.members.length < size : place < size) return found;
        throw new Refusal('discovery: cluster is full');
      } catch (error) {
        await this.#retry(error, 'cluster status check');
      }
    }
  }

  async #size(): Promise<number> {
    const clusterSizeKey = `${this.#folder}/_config/size`;
    const what = 'failed to get cluster size from discovery service';
    const { pairs } = await this.#ask(what, { clusterSizeKey }, (signal) =>
      this.#store.get(clusterSizeKey, false, signal),
    );
    const text = pairs[0]?.value;
    if (text === undefined) throw new Refusal('discovery: size key not found');
    const size = /^[+-]?\d+$/.test(text) ? Number(text) : 0;
    if (size <= 0 || !Number.isSafeInteger(size)) throw new Refusal('discovery: size key is bad');
    return size;
  }

  async #members(size: number): Promise<Registered> {
    const membersKeyPrefix = this.#membersKey;
    const what = 'failed to get cluster members from discovery service';
    const { pairs, revision } = await this.#ask(what, { membersKeyPrefix }, (signal) =>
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
    const isNew = !this.#known.has(pair.key);
    this.#known.add(pair.key);
    if (!pair.value.includes('=')) {
      if (isNew) this.#say('warn', 'invalid peer info returned from discovery service', fields);
      return false;
    }
    if (isNew) this.#say('info', 'found peer from discovery service', fields);
    return true;
  }

  async #register(memberInfo: string): Promise<void> {
    const memberKey = this.#ownKey;
    const what = 'failed to register members itself to the discovery service';
    for (;;) {
      try {
        await this.#ask(what, { memberKey }, (signal) =>
          this.#store.put(memberKey, memberInfo, signal),
        );
        this.#failures = 0;
        const done = 'register member itself successfully';
        this.#say('info', done, { memberKey, memberInfo });
        return;
      } catch (error) {
        await this.#retry(error, 'register member itself');
      }
    }
  }

  async #waitForMore({ size, members, revision }: Registered): Promise<Registered> {
    const { signal } = this.#deps;
    const found = { clusterSize: size, 'found-peers': members.length };
    this.#say('info', 'waiting for peers from discovery service', found);
    this.#isWaiting = true;
    for (let latest = revision; ; ) {
      try {
        await this.#store.changed(this.#membersKey, latest + 1, signal);
      } catch (error) {
        await this.#retry(error, 'cluster status check');
      }
      const now = await this.#check();
      latest = now.revision;
      if (now.members.length < size) continue;
      const all = { clusterSize: size, 'found-peers': now.members.length };
      this.#say('info', 'found all needed peers from discovery service', all);
      return now;
    }
  }

  /** One request with its timeout. A failure is told and thrown. */
  async #ask<T>(
    failure: string,
    fields: LogFields,
    request: (signal: AbortSignal) => Promise<T>,
  ): Promise<T> {
    const { clock, config, signal } = this.#deps;
    try {
      return await within(clock, config.discoveryRequestTimeout, signal, request);
    } catch (error) {
      this.#say('warn', failure, { ...fields, error: textOf(error) });
      throw error;
    }
  }

  /** Waits before the next try; throws what no further try would change. */
  async #retry(error: unknown, reason: string): Promise<void> {
    const { clock, signal } = this.#deps;
    if (error instanceof Refusal || signal.aborted) throw error;
    this.#failures++;
    const seconds = 2 ** Math.min(this.#failures, BACKOFF_EXPONENT_MAX);
    const backoff = goDuration(seconds * 1000);
    this.#say('warn', 'retry connecting to discovery service', { reason, backoff });
    await pause(clock, seconds * 1000, signal);
  }

  #say(level: 'info' | 'warn' | 'error', msg: string, fields: LogFields): void {
    const { log, config } = this.#deps;
    const about = {
      'discovery-token': config.discoveryToken,
      'discovery-endpoints': config.discoveryEndpoints.join(','),
    };
    log[level](msg, { ...about, ...fields });
  }
}

/** The service by means of the client. Throws when the files of its certificates cannot be read. */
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
      // etcd: a user without a password, or the reverse, is nobody.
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
      await this.#ask(unaryMethods.authenticate, { name, password }, signal);
    } catch (error) {
      if (textOf(error) !== errors.authNotEnabled.message) throw error;
    }
  }

  async get(key: string, isPrefix: boolean, signal: AbortSignal): Promise<StoredPairs> {
    const range = rangeOf(isPrefix ? { prefix: key } : key);
    const { kvs, header } = await this.#ask(unaryMethods.range, range, signal);
    return { pairs: kvs.map(pairOf), revision: header?.revision ?? 0 };
  }

  async put(key: string, value: string, signal: AbortSignal): Promise<void> {
    await this.#ask(unaryMethods.put, { key: keyOf(key), value: bytesOf(value) }, signal);
  }

  async changed(prefix: string, from: Revision, signal: AbortSignal): Promise<void> {
    const watcher = new Watcher(this.#connection, { prefix }, { from, signal });
    try {
      await watcher.next();
    } catch (error) {
      throw inGoWords(error);
    } finally {
      await watcher.close();
    }
  }

  close(): void {
    this.#connection.close();
  }

  async #ask<Req, Res>(
    method: Method<Req, Res>,
    request: Partial<Req>,
    signal: AbortSignal,
  ): Promise<Res> {
    try {
      return await this.#connection.call(method, request, { signal, timeoutMs: UNTIL_SIGNAL_MS });
    } catch (error) {
      throw inGoWords(error);
    }
  }
}

/** gRPC asks no more often, whatever it is told. */
const KEEPALIVE_MS_MIN = 10_000;
/** The longest that a timer knows: the signal ends each call before. */
const UNTIL_SIGNAL_MS = 2 ** 31 - 1;

/** etcd's own texts stand alone, others behind gRPC's code. */
function inGoWords(error: unknown): unknown {
  if (!(error instanceof ClientError) || /^(etcdserver|auth): /.test(error.text)) {
    return error instanceof ClientError ? new Error(error.text, { cause: error }) : error;
  }
  const code = error.code.toLowerCase().replace(/(?:^|_)(.)/g, (_, first) => first.toUpperCase());
  return new Error(`rpc error: code = ${code} desc = ${error.text}`, { cause: error });
}

/** etcd: with none of these settings there is no TLS, unless an endpoint asks for it. */
function tlsOptions(settings: Settings, log: Log): TlsOptions | undefined {
  const { discoveryCert: cert, discoveryKey: key, discoveryCacert: ca } = settings;
  const { discoveryServerName: servername, discoveryInsecureSkipTlsVerify: trusting } = settings;
  if ((cert === '') !== (key === '')) {
    throw new Error(`KeyFile and CertFile must both be present[key: ${key}, cert: ${cert}]`);
  }
  const isGiven = cert !== '' || ca !== '' || servername !== '';
  if (!isGiven && settings.discoveryInsecureTransport && !trusting) return undefined;
  return {
    secureContext: clientContext({ cert, key, cacert: ca }, log),
    ...(servername === '' ? {} : { servername }),
    rejectUnauthorized: !trusting,
  };
}

/** What trying again does not change. */
class Refusal extends Error {
  override readonly name = 'Refusal';
}

function checkUrls(cluster: string): void {
  try {
    initialClusterUrls(cluster);
  } catch (error) {
    if (!(error instanceof ValueError)) throw error;
    throw new Refusal('discovery: invalid peer URL', { cause: error });
  }
}

function textOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}
