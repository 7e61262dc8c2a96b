/**
 * The membership API of the cluster that `--ext-join` names. Each endpoint has a connection and a
 * login of its own, so that a change goes to the member whose list it was decided on.
 */

import { errors } from '../../base/errors.ts';
import type { ClusterId, MemberId } from '../../base/types.ts';
import { ClientError } from '../../client/errors.ts';
import { rangeOf } from '../../client/kv/pairs.ts';
import type { ConnectOptions } from '../../client/options.ts';
import { type Method, unaryMethods } from '../../client/rpc.ts';
import type { ClientRuntime } from '../../client/runtime.ts';
import { addressOf } from '../../client/transport/address.ts';
import { Connection } from '../../client/transport/connection.ts';
import type { Settings } from '../../config/flags.ts';
import { splitUrl } from '../../config/url.ts';
import type { Member } from '../../replica/apply/members.ts';

/** A client URL. If its host name stands for several machines, `address` is one of them. */
export interface Endpoint {
  readonly url: string;
  readonly address?: string;
}

/** The members of a cluster, as a quorum confirmed them to the member at `endpoint`. */
export interface MemberList {
  readonly endpoint: Endpoint;
  readonly clusterId: ClusterId;
  readonly members: readonly Member[];
}

interface JoinEndpointsOptions {
  readonly config: Pick<Settings, 'extJoin' | 'advertiseClientUrls'>;
  readonly runtime: ClientRuntime;
  readonly addresses: (host: string) => Promise<readonly string[]>;
  /** Called for each new connection, so that files which were corrected are read again. */
  readonly credentials: () => ConnectOptions;
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

/** Limit: the addresses that are tried for one name, and the connections that are kept. */
const ADDRESSES_MAX = 32;
const CONNECTIONS_MAX = 256;

/** Each call rejects with a `ClientError`, or with the signal's reason. */
export class JoinEndpoints {
  readonly #options: JoinEndpointsOptions;
  readonly #connections = new Map<string, Connection>();

  constructor(options: JoinEndpointsOptions) {
    this.#options = options;
  }

  /** The URLs of `--ext-join`, without those that stand for this member alone. */
  async others(): Promise<readonly string[]> {
    const { extJoin, advertiseClientUrls } = this.#options.config;
    const own = advertiseClientUrls.flatMap((url) => [url, splitUrl(url).address]);
    const isOwn = async (url: string): Promise<boolean> =>
      own.includes(url.replace(/\/$/, '')) && (await this.#behind(url)).length === 1;
    const areOwn = await Promise.all(extJoin.map(isOwn));
    return extJoin.filter((_, at) => !areOwn[at]);
  }

  async all(urls: readonly string[]): Promise<readonly Endpoint[]> {
    return (await Promise.all(urls.map((url) => this.#behind(url)))).flat();
  }

  /** Asks every machine behind `url` at once. Rejects with an `AggregateError` if all fail. */
  async any<T>(url: string, ask: (endpoint: Endpoint) => Promise<T>): Promise<T> {
    return Promise.any((await this.#behind(url)).map(ask));
  }

  /** Succeeds only if the member at `endpoint` is a voter and has a quorum. */
  async list(endpoint: Endpoint, signal: AbortSignal): Promise<MemberList> {
    const { status, range } = unaryMethods;
    const { version } = await this.#call(endpoint, status, {}, signal);
    // etcd 3.4 has no linearizable member list. A read before it has the same effect.
    if (version.startsWith('3.4.')) {
      await this.#call(endpoint, range, { ...rangeOf('health'), countOnly: true }, signal);
    }
    return this.#list(endpoint, true, signal);
  }

  /** The list as that member has it, with or without a quorum. */
  localList(endpoint: Endpoint, signal: AbortSignal): Promise<Omit<MemberList, 'endpoint'>> {
    return this.#list(endpoint, false, signal);
  }

  /** The IDs of the member that responds at `endpoint`, with or without a quorum. */
  async identity(endpoint: Endpoint, signal: AbortSignal) {
    const { header } = await this.#call(endpoint, unaryMethods.status, {}, signal);
    return { clusterId: (header?.clusterId ?? 0n) as ClusterId, memberId: header?.memberId };
  }

  /** Makes a request that changes nothing, and needs the same role as a membership change. */
  async checkRoot(endpoint: Endpoint): Promise<void> {
    await this.#call(endpoint, unaryMethods.roleList, {});
  }

  /** Returns the new learner, and the members including it. */
  async addLearner(endpoint: Endpoint, peerUrls: readonly string[]) {
    const request = { peerUrls, isLearner: true };
    const { member, members } = await this.#call(endpoint, unaryMethods.memberAdd, request);
    if (member) return { member, members };
    throw new ClientError({ code: 'INTERNAL', text: 'the response names no member' });
  }

  async setPeerUrls(endpoint: Endpoint, id: MemberId, peerUrls: readonly string[]): Promise<void> {
    await this.#call(endpoint, unaryMethods.memberUpdate, { id, peerUrls });
  }

  async remove(endpoint: Endpoint, id: MemberId): Promise<void> {
    await this.#call(endpoint, unaryMethods.memberRemove, { id });
  }

  async promote(endpoint: Endpoint, id: MemberId, signal: AbortSignal): Promise<void> {
    await this.#call(endpoint, unaryMethods.memberPromote, { id }, signal);
  }

  /** Closes the connections. A later call opens a new one. */
  close(): void {
    for (const connection of this.#connections.values()) connection.close();
    this.#connections.clear();
  }

  async #behind(url: string): Promise<readonly Endpoint[]> {
    const { firstHop } = addressOf(url, false, {});
    // A name that does not resolve here is left to a proxy, or to the connection's error.
    const found =
      'host' in firstHop ? await this.#options.addresses(firstHop.host).catch(() => []) : [];
    const addresses = [...new Set(found)].slice(0, ADDRESSES_MAX);
    // One address of each family is one machine, and a connection tries both.
    const families = new Set(addresses.map((address) => address.includes(':')));
    return addresses.length > families.size
      ? addresses.map((address) => ({ url, address }))
      : [{ url }];
  }

  async #list(endpoint: Endpoint, linearizable: boolean, signal: AbortSignal): Promise<MemberList> {
    const listed = await this.#call(endpoint, unaryMethods.memberList, { linearizable }, signal);
    const clusterId = (listed.header?.clusterId ?? 0n) as ClusterId;
    return { endpoint, clusterId, members: listed.members };
  }

  #call<Req, Res>(
    endpoint: Endpoint,
    method: Method<Req, Res>,
    request: Partial<Req>,
    signal: AbortSignal = this.#options.signal,
  ): Promise<Res> {
    const { runtime, credentials, timeoutMs } = this.#options;
    signal.throwIfAborted();
    const { url, address } = endpoint;
    const key = `${url} ${address}`;
    const openChannel: ClientRuntime['openChannel'] = (target, options) =>
      runtime.openChannel(target, { ...options, address });
    if (this.#connections.size > CONNECTIONS_MAX) this.close();
    const connection =
      this.#connections.get(key) ??
      new Connection([url], { ...credentials(), timeoutMs }, { ...runtime, openChannel });
    this.#connections.set(key, connection);
    return connection.call(method, request, { signal });
  }
}

/** Whether the cluster refused the credentials, so that a retry with the same ones cannot help. */
export function isDenied(error: ClientError): boolean {
  const { authFailed, permissionDenied, userEmpty, userNotFound } = errors;
  return [authFailed, permissionDenied, userEmpty, userNotFound].some(
    // etcd passes some of these on with the prefix of its auth package.
    ({ message }) => error.text.endsWith(message.slice(message.indexOf(':'))),
  );
}
