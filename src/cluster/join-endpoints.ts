/**
 * The membership API of the cluster that `--ext-join` names. Each endpoint has a connection and a
 * login of its own, so that a change goes to the member whose list it was decided on.
 */

import { errors } from '../base/errors.ts';
import type { ClusterId, MemberId } from '../base/types.ts';
import { Connection } from '../client/connection.ts';
import { ClientError } from '../client/errors.ts';
import type { ConnectOptions } from '../client/options.ts';
import { rangeOf } from '../client/pairs.ts';
import { type Method, unaryMethods } from '../client/rpc.ts';
import type { ClientRuntime } from '../client/runtime.ts';
import type { Member } from '../replica/members.ts';

/** The members of a cluster, as a quorum confirmed them to the member at `endpoint`. */
export interface MemberList {
  readonly endpoint: string;
  readonly clusterId: ClusterId;
  readonly members: readonly Member[];
}

interface JoinEndpointsOptions {
  readonly runtime: Partial<ClientRuntime>;
  /** Called for each new connection, so that files which were corrected are read again. */
  readonly credentials: () => ConnectOptions;
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
}

/** Each call rejects with a `ClientError`, or with the signal's reason. */
export class JoinEndpoints {
  readonly #options: JoinEndpointsOptions;
  readonly #connections = new Map<string, Connection>();

  constructor(options: JoinEndpointsOptions) {
    this.#options = options;
  }

  /** Succeeds only if the member at `endpoint` is a voter and has a quorum. */
  async list(endpoint: string, signal: AbortSignal): Promise<MemberList> {
    const { status, range, memberList } = unaryMethods;
    const { version } = await this.#call(endpoint, status, {}, signal);
    // etcd 3.4 has no linearizable member list. A read before it has the same effect.
    if (version.startsWith('3.4.')) {
      await this.#call(endpoint, range, { ...rangeOf('health'), countOnly: true }, signal);
    }
    const listed = await this.#call(endpoint, memberList, { linearizable: true }, signal);
    const clusterId = (listed.header?.clusterId ?? 0n) as ClusterId;
    return { endpoint, clusterId, members: listed.members };
  }

  /** The ID of the member that responds at `endpoint`, with or without a quorum. */
  async memberAt(endpoint: string, signal: AbortSignal): Promise<bigint | undefined> {
    return (await this.#call(endpoint, unaryMethods.status, {}, signal)).header?.memberId;
  }

  /** Returns the new learner's ID, and the members including it. */
  async addLearner(endpoint: string, peerUrls: readonly string[]) {
    const request = { peerUrls, isLearner: true };
    const { member, members } = await this.#call(endpoint, unaryMethods.memberAdd, request);
    if (member) return { memberId: member.id, members };
    throw new ClientError({ code: 'INTERNAL', text: 'the response names no member' });
  }

  async remove(endpoint: string, id: MemberId): Promise<void> {
    await this.#call(endpoint, unaryMethods.memberRemove, { id });
  }

  async promote(endpoint: string, id: MemberId, signal: AbortSignal): Promise<void> {
    await this.#call(endpoint, unaryMethods.memberPromote, { id }, signal);
  }

  /** Closes the connections. A later call opens a new one. */
  close(): void {
    for (const connection of this.#connections.values()) connection.close();
    this.#connections.clear();
  }

  #call<Req, Res>(
    endpoint: string,
    method: Method<Req, Res>,
    request: Partial<Req>,
    signal: AbortSignal = this.#options.signal,
  ): Promise<Res> {
    const { runtime, credentials, timeoutMs } = this.#options;
    const connection =
      this.#connections.get(endpoint) ??
      new Connection([endpoint], { ...credentials(), timeoutMs }, runtime);
    this.#connections.set(endpoint, connection);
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
