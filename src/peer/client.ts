/**
 * What a member asks others at their peer URLs, one URL at a time. An answer that is an error of
 * the catalogue rejects with it; no answer in time, or one that makes no sense, with another error.
 */

import { errors } from '../base/errors.ts';
import { allowManyListeners } from '../base/host.ts';
import { limits } from '../base/limits.ts';
import type { Clock } from '../base/ports.ts';
import {
  type ClusterId,
  EMPTY_BYTES,
  hexId,
  type LeaseId,
  type MemberId,
  type Revision,
} from '../base/types.ts';
import {
  decodeLeaseKeepAliveResponse,
  encodeLeaseKeepAliveRequest,
} from '../codec/gen/etcdserverpb.ts';
import { decodeLeaseInternalResponse, encodeLeaseInternalRequest } from '../codec/gen/leasepb.ts';
import { JsonScanner } from '../codec/json-scanner.ts';
import { DecodeError, decode, encode } from '../codec/wire.ts';
import type { Member } from '../replica/members.ts';
import { Dialer, type DialOptions } from './dialer.ts';
import { type Answer, exchange } from './exchange.ts';
import {
  CLUSTER_ID_MISMATCH,
  headerOf,
  JOINT_CHANGES_HEADER,
  parseClusterId,
  V2_STORE_HEADER,
} from './headers.ts';
import type { LeaseTimes } from './server.ts';

export interface PeerMembers {
  readonly clusterId: ClusterId;
  readonly members: readonly Member[];
}

export interface PeerVersions {
  readonly server: string;
  /** `not_decided` until it is. */
  readonly cluster: string;
  /**
   * The member knows joint membership changes, which only ours do: they say `true` in the header
   * `X-Etcd-Joint-Changes`, since the text is etcd's.
   */
  readonly jointChanges?: boolean;
  /** See `V2_STORE_HEADER`. */
  readonly v2Store?: string | undefined;
}

export interface PeerHash {
  /** At which the other member stands. */
  readonly revision: Revision;
  readonly hash: number;
  readonly compactRevision: Revision;
  /** At which was hashed; 0 from members before 3.6. */
  readonly hashRevision: Revision;
}

/** What is asked of members that may not be of this cluster. */
export type PeerRequests = Pick<PeerClient, 'members' | 'version' | 'downgradeEnabled'>;

/** For questions that are ended by a signal. */
const TIMEOUT_MS_MAX = 60_000;

interface Question {
  readonly method?: 'GET' | 'POST';
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: Uint8Array;
  readonly connection?: DialOptions['connection'];
  readonly timeoutMs?: number;
  readonly signal?: AbortSignal;
}

/** Wraps a request to the member at `url`, so that a test can delay or drop it. */
export type AroundRequest = <T>(url: string, send: () => Promise<T>) => Promise<T>;

export class PeerClient {
  readonly #around: AroundRequest;
  readonly #dialer: Dialer;
  readonly #clock: Pick<Clock, 'every'>;
  readonly #closing = new AbortController();

  constructor(options: {
    readonly clock: Pick<Clock, 'every'>;
    readonly dialer?: Dialer;
    readonly around?: AroundRequest | undefined;
  }) {
    this.#around = options.around ?? ((_url, send) => send());
    this.#clock = options.clock;
    allowManyListeners(this.#closing.signal);
    this.#dialer = options.dialer ?? new Dialer();
  }

  async members(url: string, timeoutMs: number): Promise<PeerMembers> {
    const { headers, body } = await this.#askOk(url, '/members', { timeoutMs });
    const clusterId = parseClusterId(headerOf(headers, 'x-etcd-cluster-id'));
    if (clusterId === null) throw new Error('response has no cluster ID');
    return { clusterId, members: parseMembers(body.toString()) };
  }

  async version(url: string, timeoutMs: number): Promise<PeerVersions> {
    const { headers, body } = await this.#askOk(url, '/version', { timeoutMs });
    const { etcdserver, etcdcluster } = fieldsOf(body);
    if (typeof etcdserver !== 'string' || typeof etcdcluster !== 'string') {
      throw new Error('response has no version fields');
    }
    const jointChanges = headerOf(headers, JOINT_CHANGES_HEADER.toLowerCase()) === 'true';
    const v2Store = headerOf(headers, V2_STORE_HEADER.toLowerCase()) || undefined;
    return { server: etcdserver, cluster: etcdcluster, jointChanges, v2Store };
  }

  /** etcd: members before 3.5 do not know the question, and are taken as not having answered. */
  async downgradeEnabled(url: string, timeoutMs: number): Promise<boolean> {
    const { body } = await this.#askOk(url, '/downgrade/enabled', { timeoutMs });
    const text = body.toString();
    if (/^(1|t|T|true|TRUE|True)$/.test(text)) return true;
    if (/^(0|f|F|false|FALSE|False)$/.test(text)) return false;
    throw new Error(`not a boolean: ${JSON.stringify(text)}`);
  }

  /**
   * The members afterwards. Rejects with `memberNotFound`, `memberNotLearner`, `learnerNotReady` or
   * `timeout`.
   */
  async promote(
    url: string,
    id: MemberId,
    token: string | null,
    signal: AbortSignal,
  ): Promise<readonly Member[]> {
    const answer = await this.#ask(url, `/members/promote/${id}`, {
      method: 'POST',
      headers: token === null ? {} : { Authorization: token },
      // Asked again, it would have another answer; a connection of its own is not asked again.
      connection: 'own',
      signal,
    });
    const text = answer.body.toString();
    if (answer.status === 408) throw errors.timeout;
    if (answer.status === 404) throw errors.memberNotFound;
    if (answer.status === 412) {
      if (text.includes(errors.learnerNotReady.message)) throw errors.learnerNotReady;
      if (text.includes('can only promote a learner member')) throw errors.memberNotLearner;
    }
    if (answer.status !== 200) throw new Error(`member promote: unknown error(${text})`);
    return parseMembers(text);
  }

  /** The granted TTL. Rejects with `leaseNotFound`, `timeoutWaitAppliedIndex`. */
  async leaseKeepAlive(url: string, id: LeaseId, signal: AbortSignal): Promise<number> {
    const asked = encode(encodeLeaseKeepAliveRequest, { id });
    const body = await this.#askLease(url, '/leases', asked, signal);
    const answer = decode(decodeLeaseKeepAliveResponse, body);
    if (answer.id !== id) throw new Error('lease: renew id mismatch');
    return answer.ttl;
  }

  /** Rejects with `leaseNotFound`, `timeoutWaitAppliedIndex`. */
  async leaseTimeToLive(
    url: string,
    id: LeaseId,
    keys: boolean,
    signal: AbortSignal,
  ): Promise<LeaseTimes> {
    const asked = encode(encodeLeaseInternalRequest, { leaseTimeToLiveRequest: { id, keys } });
    const body = await this.#askLease(url, '/leases/internal', asked, signal);
    const answer = decode(decodeLeaseInternalResponse, body).leaseTimeToLiveResponse;
    if (answer?.id !== id) throw new Error('lease: TTL id mismatch');
    return { ttl: answer.ttl, grantedTtl: answer.grantedTtl, keys: answer.keys };
  }

  /** Rejects with `compacted`, `futureRev` or `clusterIdMismatch`. */
  async hashKv(
    url: string,
    revision: Revision,
    clusterId: ClusterId,
    timeoutMs: number,
    signal: AbortSignal | null = null,
  ): Promise<PeerHash> {
    const { status, body } = await this.#ask(url, '/members/hashkv', {
      headers: { 'Content-Type': 'application/json', 'X-Etcd-Cluster-ID': hexId(clusterId) },
      body: Buffer.from(revision === 0 ? '{}' : `{"revision":${revision}}`),
      timeoutMs,
      ...(signal === null ? {} : { signal }),
    });
    const text = body.toString();
    if (status === 400 && text.includes('required revision has been compacted')) {
      throw errors.compacted;
    }
    if (status === 400 && text.includes('required revision is a future revision')) {
      throw errors.futureRev;
    }
    if (status === 412 && text.includes(CLUSTER_ID_MISMATCH)) throw errors.clusterIdMismatch;
    if (status !== 200) throw new Error(`unknown error: ${text}`);
    const fields = fieldsOf(body);
    const header = objectOf(fields['header']);
    return {
      revision: countOf(header['revision']),
      hash: countOf(fields['hash']),
      compactRevision: countOf(fields['compact_revision']),
      hashRevision: countOf(fields['hash_revision']),
    };
  }

  /** Closes the connections, and cancels every request that has no signal of its own. */
  close(): void {
    this.#closing.abort();
    this.#dialer.close();
  }

  async #askLease(
    url: string,
    path: string,
    body: Uint8Array,
    signal: AbortSignal,
  ): Promise<Buffer> {
    const headers = { 'Content-Type': 'application/protobuf' };
    const answer = await this.#ask(url, path, { method: 'POST', headers, body, signal });
    if (answer.status === 408) throw errors.timeoutWaitAppliedIndex;
    if (answer.status === 404) throw errors.leaseNotFound;
    if (answer.status !== 200) throw new Error(`lease: unknown error(${answer.body.toString()})`);
    return answer.body;
  }

  async #askOk(url: string, path: string, question: Question): Promise<Answer> {
    const answer = await this.#ask(url, path, question);
    if (answer.status === 200) return answer;
    throw new Error(`unexpected status ${answer.status} from ${url}${path}`);
  }

  #ask(url: string, path: string, question: Question): Promise<Answer> {
    return this.#around(url, () => this.#send(url, path, question));
  }

  #send(url: string, path: string, question: Question): Promise<Answer> {
    return exchange(
      { dialer: this.#dialer, clock: this.#clock },
      {
        url,
        path,
        method: question.method ?? 'GET',
        headers: question.headers ?? {},
        body: question.body ?? EMPTY_BYTES,
        connection: question.connection ?? 'kept',
        timeoutMs: question.timeoutMs ?? TIMEOUT_MS_MAX,
        answerBytesMax: limits.peerAnswerBytesMax,
        signal: question.signal ?? this.#closing.signal,
      },
    );
  }
}

function fieldsOf(body: Buffer): Readonly<Record<string, unknown>> {
  return objectOf(JSON.parse(body.toString()));
}

function objectOf(value: unknown): Readonly<Record<string, unknown>> {
  if (typeof value !== 'object' || value === null) throw new Error('not a JSON object');
  return value as Readonly<Record<string, unknown>>;
}

/** Go leaves out what is zero. */
function countOf(value: unknown): number {
  if (value === undefined) return 0;
  if (typeof value !== 'number') throw new Error('not a number');
  return value;
}

// etcd's JSON list of members, read with exact ids: they are numbers beyond 2^53.

/** Throws `DecodeError`. Unknown fields are passed over. */
export function parseMembers(text: string): readonly Member[] {
  const scanner = new JsonScanner(text);
  const members = listOf(scanner, () => readMember(scanner));
  if (!scanner.atEnd()) throw new DecodeError('unexpected data after the member list');
  return members;
}

/** Go writes an empty list as null. */
function listOf<T>(scanner: JsonScanner, read: () => T): readonly T[] {
  const items: T[] = [];
  if (scanner.skipNull()) return items;
  scanner.open('[');
  while (scanner.more(']')) items.push(read());
  return items;
}

function readMember(scanner: JsonScanner): Member {
  let id = 0n as MemberId;
  let name = '';
  let peerUrls: readonly string[] = [];
  let clientUrls: readonly string[] = [];
  let isLearner = false;
  scanner.open('{');
  while (scanner.more('}')) {
    const field = scanner.name();
    scanner.expect(':');
    if (field === 'id') id = readId(scanner);
    else if (field === 'name') name = readText(scanner);
    else if (field === 'peerURLs') peerUrls = listOf(scanner, () => readText(scanner));
    else if (field === 'clientURLs') clientUrls = listOf(scanner, () => readText(scanner));
    else if (field === 'isLearner') isLearner = readFlag(scanner);
    else scanner.skipValue();
  }
  return { id, name, peerUrls, clientUrls, isLearner };
}

function readId(scanner: JsonScanner): MemberId {
  scanner.scalar();
  if (scanner.tokenKind !== 'number' || !/^\d+$/.test(scanner.tokenText)) {
    throw new DecodeError('member ID is not a number');
  }
  const id = BigInt(scanner.tokenText);
  if (id >= 2n ** 64n) throw new DecodeError('member ID is too large');
  return id as MemberId;
}

function readText(scanner: JsonScanner): string {
  scanner.scalar();
  if (scanner.tokenKind !== 'string') throw new DecodeError('expected a string');
  return scanner.tokenText;
}

function readFlag(scanner: JsonScanner): boolean {
  scanner.scalar();
  if (scanner.tokenKind !== 'word') throw new DecodeError('expected a boolean');
  return scanner.tokenText === 'true';
}
