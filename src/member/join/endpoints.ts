/**
 * A client for the membership API at the client URLs in `--ext-join`, which are called endpoints.
 * Each endpoint has its own connection and its own login, instead of one client that balances over
 * all of them. That way the caller can send a membership change to the same member whose member
 * list it used to decide on the change.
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

/**
 * A client URL to connect to. If the URL's host name resolves to several machines, there is one
 * `Endpoint` for each of them, and `address` is the IP address of that machine.
 */
export interface Endpoint {
  readonly url: string;
  readonly address?: string;
}

/** A cluster's member list, read linearizably (so with a quorum) from the member at `endpoint`. */
export interface MemberList {
  readonly endpoint: Endpoint;
  readonly clusterId: ClusterId;
  readonly members: readonly Member[];
}

interface JoinEndpointsOptions {
  readonly config: Pick<Settings, 'extJoin' | 'advertiseClientUrls'>;
  readonly runtime: ClientRuntime;
  readonly addresses: (host: string) => Promise<readonly string[]>;
  /**
   * Reads the TLS options and the user from their files. It is called for each new connection, so
   * that an operator can correct the files without restarting the member.
   */
  readonly credentials: () => ConnectOptions;
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

/** Limit: how many of the IP addresses of one host name are tried. */
const ADDRESSES_MAX = 32;
/** Limit: when more connections than this are open, all are closed and later reopened on demand. */
const CONNECTIONS_MAX = 256;

/**
 * Sends requests to the endpoints of `--ext-join`. A request that fails rejects with a
 * `ClientError`, and one whose signal is aborted rejects with the signal's reason.
 */
export class JoinEndpoints {
  readonly #options: JoinEndpointsOptions;
  readonly #connections = new Map<string, Connection>();

  constructor(options: JoinEndpointsOptions) {
    this.#options = options;
  }

  /**
   * Returns the URLs of `--ext-join` that may lead to other members. A URL that this member
   * advertises itself is left out, unless its host name resolves to several machines.
   */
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

  /**
   * Calls `ask` at once for every machine that the host name of `url` resolves to, and returns the
   * first successful result. Rejects with an `AggregateError` if all fail.
   */
  async any<T>(url: string, ask: (endpoint: Endpoint) => Promise<T>): Promise<T> {
    return Promise.any((await this.#behind(url)).map(ask));
  }

  /**
   * Reads the member list linearizably. This succeeds only if the member at `endpoint` is a voter
   * and can reach a quorum.
   */
  async list(endpoint: Endpoint, signal: AbortSignal): Promise<MemberList> {
    const { status, range } = unaryMethods;
    const { version } = await this.#call(endpoint, status, {}, signal);
    // etcd 3.4 cannot list the members linearizably. A linearizable read of any key just before the
    // list request has the same effect, because it makes the member apply all committed entries.
    if (version.startsWith('3.4.')) {
      await this.#call(endpoint, range, { ...rangeOf('health'), countOnly: true }, signal);
    }
    return this.#list(endpoint, true, signal);
  }

  /**
   * Returns the member list as the member at `endpoint` has applied it. This needs no quorum, so
   * the list may be outdated.
   */
  localList(endpoint: Endpoint, signal: AbortSignal): Promise<Omit<MemberList, 'endpoint'>> {
    return this.#list(endpoint, false, signal);
  }

  /** Returns the cluster ID and member ID of the member at `endpoint`. This needs no quorum. */
  async identity(endpoint: Endpoint, signal: AbortSignal) {
    const { header } = await this.#call(endpoint, unaryMethods.status, {}, signal);
    return { clusterId: (header?.clusterId ?? 0n) as ClusterId, memberId: header?.memberId };
  }

  /**
   * Checks that the credentials would be allowed to change the membership, and rejects if not. It
   * lists the roles, which changes nothing but needs the root role, as a membership change does.
   */
  async checkRoot(endpoint: Endpoint): Promise<void> {
    await this.#call(endpoint, unaryMethods.roleList, {});
  }

  /** Adds a learner with these peer URLs. Returns it, and the new member list that includes it. */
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

  /** Closes all connections. The object stays usable: a later request opens a new connection. */
  close(): void {
    for (const connection of this.#connections.values()) connection.close();
    this.#connections.clear();
  }

  async #behind(url: string): Promise<readonly Endpoint[]> {
    const { firstHop } = addressOf(url, false, {});
    // A failed DNS lookup is ignored here, and the URL is used as it is. An HTTP proxy may still be
    // able to resolve the name; if not, the connection attempt reports the error.
    const found =
      'host' in firstHop ? await this.#options.addresses(firstHop.host).catch(() => []) : [];
    const addresses = [...new Set(found)].slice(0, ADDRESSES_MAX);
    // A name with at most one IPv4 and one IPv6 address is taken to be a single machine. It needs
    // only one endpoint, because a connection tries both addresses.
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
    // Compare only the text after the prefix, because etcd returns some of these errors with the
    // prefix "auth:" instead of "etcdserver:".
    ({ message }) => error.text.endsWith(message.slice(message.indexOf(':'))),
  );
}
