/**
 * The HTTP server of the peer port, and its non-Raft endpoints, which serve joining members and
 * requests forwarded to the leader. Status codes and messages match etcd's, because callers
 * identify errors by them. The server does not listen: the frontend passes it connections.
 */

import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { EtcdError, errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import {
  type ClusterId,
  hexId,
  type Key,
  type LeaseId,
  type MemberId,
  type Revision,
} from '../base/types.ts';
import {
  decodeLeaseKeepAliveRequest,
  encodeLeaseKeepAliveResponse,
  type HashKVResponse,
} from '../codec/gen/etcdserverpb.ts';
import { decodeLeaseInternalRequest, encodeLeaseInternalResponse } from '../codec/gen/leasepb.ts';
import { DecodeError, decode, encode, type Reader } from '../codec/wire.ts';
import { type PeerLog, SOCKET_TIMEOUT_MS } from './context.ts';
import { reasonOf } from './exchange.ts';
import {
  type Call,
  CLUSTER_ID_MISMATCH,
  callOf,
  headerOf,
  JOINT_CHANGES_HEADER,
  MEMBER_ID_HEADER,
  V2_STORE_HEADER,
} from './headers.ts';
import {
  allowMethod,
  IncomingBody,
  JSON_TYPE,
  notFound,
  respond,
  respondAndClose,
  respondError,
  type Ticks,
  TooLongError,
} from './incoming.ts';
import { serveRaft } from './raft-endpoints.ts';
import type { Transport } from './transport.ts';

/**
 * Creates the HTTP server of the peer port. `api` is `null` while the member repairs its storage,
 * and only Raft traffic is served then.
 */
export function createPeerServer(transport: Transport, api: PeerApi | null): Server {
  const { boundary } = transport.context;
  const server = createServer(
    {
      // Disabled in favour of `server.timeout` below, because Node adds a margin to this timeout.
      keepAliveTimeout: 0,
      // Streams and snapshots have no maximum duration. Both have their own stall timeouts.
      requestTimeout: 0,
      headersTimeout: limits.httpHeadersTimeoutMs,
      maxHeaderSize: limits.httpHeaderBytesMax,
      noDelay: true,
    },
    (request, response) => {
      const { socket } = request;
      socket.setTimeout(0);
      response.once('finish', () => socket.setTimeout(SOCKET_TIMEOUT_MS));
      const path = (request.url ?? '/').replace(/[?#].*$/s, '');
      const serve = (): Promise<void> | void => {
        const call = api?.called && callOf(request.headers);
        if (call) api.called?.(call);
        if (path === '/raft' || path.startsWith('/raft/'))
          return serveRaft(transport, path, request, response);
        if (api === null) return respondAndClose(response, 503, 'member is repairing its storage');
        return serveApi({ transport, api }, path, request, response);
      };
      boundary.call('peers', serve, ({ message }) => {
        if (response.headersSent) response.destroy();
        else respondAndClose(response, 500, message);
      });
    },
  );
  server.maxRequestsPerSocket = 0;
  // As in etcd, a connection without a request is closed after five seconds. So a proposal that was
  // sent on it during a long network partition cannot arrive by TCP retransmission afterwards.
  server.timeout = SOCKET_TIMEOUT_MS;
  return server;
}

/** The member's implementation of the non-Raft endpoints. Failures are `EtcdError`s. */
export interface PeerApi {
  readonly memberId?: MemberId;
  readonly clusterId: ClusterId;
  /** Returns the member list in etcd's JSON format, including Go's trailing newline. */
  members(): string;
  /** Returns the response body of `/version`. */
  version(): string;
  /** Returns the v2 store's status for `V2_STORE_HEADER`: `data`, `empty` or `incomplete`. */
  v2Store?(): string;
  /** Notes a request for a Raft stream, whether or not it is granted. */
  readonly called?: ((call: Call) => void) | undefined;
  /** Schedules a comparison of this member's data with its peers'. */
  requestComparison?(): void;
  /**
   * Promotes a learner and returns the new member list as JSON. Rejects with `memberNotFound`,
   * `memberNotLearner`, `learnerNotReady`, or any other error of a promotion.
   */
  promote(id: MemberId, token: string | null): Promise<string>;
  /** Renews the lease and returns its granted TTL. It has the same errors as `leaseTimeToLive`. */
  leaseKeepAlive(id: LeaseId): Promise<number>;
  /**
   * Returns a lease's TTLs, and its keys if `keys` is set. Rejects with `leaseNotFound`,
   * `notPrimaryLessor` or `timeoutWaitAppliedIndex`.
   */
  leaseTimeToLive(id: LeaseId, keys: boolean): Promise<LeaseTimes>;
  /** Hashes the key-value store up to `revision`. Rejects with `compacted` or `futureRev`. */
  hashKv(revision: Revision): Promise<HashKVResponse>;
  /** Whether a downgrade is enabled. This is a linearizable read, so it fails without a quorum. */
  downgradeEnabled(): Promise<boolean>;
}

export interface LeaseTimes {
  /** The number of seconds until the lease expires. */
  readonly ttl: number;
  readonly grantedTtl: number;
  readonly keys: readonly Key[];
}

interface ApiDeps {
  readonly api: PeerApi;
  readonly transport: Ticks & { readonly context: { readonly log: PeerLog } };
}

type Serve = (
  deps: ApiDeps,
  request: IncomingMessage,
  response: ServerResponse,
) => Promise<void> | void;

const ENDPOINTS: ReadonlyMap<string, Serve> = new Map<string, Serve>([
  ['/members', serveMembers],
  ['/members/hashkv', serveHashKv],
  ['/version', serveVersion],
  ['/leases', serveKeepAlive],
  ['/leases/internal', serveTimeToLive],
  ['/downgrade/enabled', serveDowngradeEnabled],
  ['/ext/compare', serveCompare],
]);
const PROMOTE_PREFIX = '/members/promote/';

/** Routes a non-Raft request by `path`, which has no query string. Rejects only on a bug. */
async function serveApi(
  deps: ApiDeps,
  path: string,
  request: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  const serve = ENDPOINTS.get(path);
  if (serve !== undefined) return serve(deps, request, response);
  if (path.startsWith(PROMOTE_PREFIX)) {
    return servePromote(deps, path.slice(PROMOTE_PREFIX.length), response);
  }
  notFound(response);
}

function serveMembers({ api }: ApiDeps, _request: IncomingMessage, response: ServerResponse): void {
  if (!allowMethod(response, 'GET')) return;
  setClusterIdHeader(api, response);
  if (api.memberId !== undefined) response.setHeader(MEMBER_ID_HEADER, hexId(api.memberId));
  respond(response, { status: 200, type: JSON_TYPE, body: api.members() });
}

function serveVersion({ api }: ApiDeps, _request: IncomingMessage, response: ServerResponse): void {
  if (!allowMethod(response, 'GET')) return;
  response.setHeader(JOINT_CHANGES_HEADER, 'true');
  if (api.v2Store !== undefined) response.setHeader(V2_STORE_HEADER, api.v2Store());
  respond(response, { status: 200, type: JSON_TYPE, body: api.version() });
}

function serveCompare({ api }: ApiDeps, _request: IncomingMessage, response: ServerResponse): void {
  if (!allowMethod(response, 'POST')) return;
  api.requestComparison?.();
  respond(response, { status: 200, type: JSON_TYPE, body: '{}' });
}

// etcd sends peers the messages of its internal errors, which differ from those that clients get.
const NOT_FOUND_TEXT = 'membership: ID not found';
const NOT_LEARNER_TEXT = 'membership: can only promote a learner member';
const LEASE_NOT_FOUND_TEXT = 'lease not found';
const NOT_CAUGHT_UP_TEXT = 'waiting for node to catch up its applied index has timed out';

async function servePromote(
  { api, transport }: ApiDeps,
  text: string,
  response: ServerResponse,
): Promise<void> {
  if (!allowMethod(response, 'POST')) return;
  setClusterIdHeader(api, response);
  const id = parseDecimalId(text);
  if (id === null) return respondError(response, 404, `member ${text} not found in cluster`);
  const token = headerOf(response.req.headers, 'authorization');
  let members: string;
  try {
    members = await api.promote(id, token === '' ? null : token);
  } catch (error) {
    const { message } = asEtcdError(error);
    transport.context.log.warn('failed to promote a member', {
      'member-id': hexId(id),
      error: message,
    });
    if (error === errors.memberNotFound) return respondError(response, 404, NOT_FOUND_TEXT);
    if (error === errors.memberNotLearner) return respondError(response, 412, NOT_LEARNER_TEXT);
    if (error === errors.learnerNotReady) return respondError(response, 412, message);
    const body = '{"message":"Internal Server Error"}';
    return respond(response, { status: 500, type: JSON_TYPE, body });
  }
  respond(response, { status: 200, type: JSON_TYPE, body: members });
}

async function serveKeepAlive(
  deps: ApiDeps,
  request: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  const parsed = await readLeaseRequest(deps, request, response, decodeLeaseKeepAliveRequest);
  if (parsed === null) return;
  try {
    const ttl = await deps.api.leaseKeepAlive(parsed.id);
    const body = encode(encodeLeaseKeepAliveResponse, { header: null, id: parsed.id, ttl });
    respond(response, { status: 200, type: PROTOBUF_TYPE, body });
  } catch (error) {
    respondLeaseError(response, asEtcdError(error), 400);
  }
}

async function serveTimeToLive(
  deps: ApiDeps,
  request: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  const parsed = await readLeaseRequest(deps, request, response, decodeLeaseInternalRequest);
  if (parsed === null) return;
  const { leaseTimeToLiveRequest } = parsed;
  // etcd's handler panics on a missing request, which closes the connection.
  if (leaseTimeToLiveRequest === null) return void request.socket.destroy();
  const { id, keys } = leaseTimeToLiveRequest;
  try {
    const times = await deps.api.leaseTimeToLive(id, keys);
    const body = encode(encodeLeaseInternalResponse, {
      leaseTimeToLiveResponse: { ...times, header: EMPTY_HEADER, id },
    });
    respond(response, { status: 200, type: PROTOBUF_TYPE, body });
  } catch (error) {
    respondLeaseError(response, asEtcdError(error), 500);
  }
}

const EMPTY_HEADER = {
  clusterId: 0n as ClusterId,
  memberId: 0n as MemberId,
  revision: 0,
  raftTerm: 0,
};
const PROTOBUF_TYPE = 'application/protobuf';

/** Reads and decodes a lease request. If it is invalid, sends an error and returns `null`. */
async function readLeaseRequest<T>(
  { transport }: ApiDeps,
  request: IncomingMessage,
  response: ServerResponse,
  decoder: (r: Reader) => T,
): Promise<T | null> {
  if (request.method !== 'POST') {
    respondError(response, 405, 'Method Not Allowed');
    return null;
  }
  try {
    const body = await new IncomingBody(response, transport).all(limits.peerRequestBytesMax);
    return decode(decoder, body);
  } catch (error) {
    reasonOf(error);
    if (error instanceof TooLongError) respondAndClose(response, 413, error.message);
    else if (error instanceof DecodeError) {
      respondError(response, 400, 'error unmarshalling request');
    } else respondAndClose(response, 400, 'error reading body');
    return null;
  }
}

function respondLeaseError(
  response: ServerResponse,
  error: EtcdError,
  otherStatus: 400 | 500,
): void {
  if (error === errors.leaseNotFound) return respondError(response, 404, LEASE_NOT_FOUND_TEXT);
  if (error === errors.timeoutWaitAppliedIndex) {
    return respondError(response, 408, NOT_CAUGHT_UP_TEXT);
  }
  respondError(response, otherStatus, error.message);
}

async function serveHashKv(
  { api, transport }: ApiDeps,
  request: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  const { log } = transport.context;
  if (!allowMethod(response, 'GET')) return;
  const cluster = headerOf(request.headers, 'x-etcd-cluster-id');
  if (cluster !== '' && cluster !== hexId(api.clusterId)) {
    return respondError(response, 412, CLUSTER_ID_MISMATCH);
  }
  let body: Buffer;
  try {
    body = await new IncomingBody(response, transport).all(limits.peerRequestBytesMax);
  } catch (error) {
    reasonOf(error);
    return respondAndClose(response, 400, 'error reading body');
  }
  const revision = revisionOf(body.toString());
  if (revision === null) {
    log.warn('failed to unmarshal request');
    return respondError(response, 400, 'error unmarshalling request');
  }
  try {
    const hashed = await api.hashKv(revision);
    setClusterIdHeader(api, response);
    respond(response, { status: 200, type: JSON_TYPE, body: hashText(hashed) });
  } catch (error) {
    const { message } = asEtcdError(error);
    log.warn('failed to get hashKV', { 'requested-revision': revision, error: message });
    respondError(response, 400, message.replace(/^etcdserver: /, ''));
  }
}

/** Parses the revision of a HashKV request. Returns `null` if the request is malformed. */
function revisionOf(text: string): number | null {
  let parsed: unknown;
  try {
    parsed = JSON.parse(text);
  } catch {
    return null;
  }
  if (parsed === null) return 0;
  if (typeof parsed !== 'object' || Array.isArray(parsed)) return null;
  const revision: unknown = 'revision' in parsed ? parsed.revision : 0;
  return Number.isInteger(revision) ? (revision as number) : null;
}

/** Encodes the response as Go's JSON encoder does, which omits zero values. */
function hashText({ header, hash, compactRevision, hashRevision }: HashKVResponse): string {
  const parts = [`"header":{"revision":${header?.revision ?? 0}}`];
  if (hash !== 0) parts.push(`"hash":${hash}`);
  if (compactRevision !== 0) parts.push(`"compact_revision":${compactRevision}`);
  if (hashRevision !== 0) parts.push(`"hash_revision":${hashRevision}`);
  return `{${parts.join(',')}}`;
}

async function serveDowngradeEnabled(
  { api }: ApiDeps,
  _request: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  if (!allowMethod(response, 'GET')) return;
  setClusterIdHeader(api, response);
  try {
    const isEnabled = await api.downgradeEnabled();
    respond(response, { status: 200, type: 'text/plain', body: String(isEnabled) });
  } catch (error) {
    respondError(response, 500, `failed linearized read: ${asEtcdError(error).message}`);
  }
}

function setClusterIdHeader({ clusterId }: PeerApi, response: ServerResponse): void {
  response.setHeader('X-Etcd-Cluster-ID', hexId(clusterId));
}

/** Returns `error` if it is an `EtcdError`. Any other error indicates a bug, and is rethrown. */
function asEtcdError(error: unknown): EtcdError {
  if (error instanceof EtcdError) return error;
  throw error;
}

/** Parses like Go's `ParseUint` with base 10. Returns `null` for invalid input. */
function parseDecimalId(text: string): MemberId | null {
  if (!/^\d+$/.test(text)) return null;
  const id = BigInt(text);
  return id < 2n ** 64n ? (id as MemberId) : null;
}
