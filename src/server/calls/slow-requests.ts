/**
 * etcd's log lines for slow and failed requests: `request stats` for a whole call, and the warnings
 * for a slow or failed apply or a slow read. The details are computed only for requests that are
 * logged, so the others cost just a comparison.
 */

import { EtcdError, errors } from '../../base/errors.ts';
import { type Message, partsOf } from '../../base/message.ts';
import {
  decodePutRequest,
  decodeTxnRequest,
  encodeAlarmResponse,
  encodeAuthEnableResponse,
  encodeAuthenticateResponse,
  encodeAuthRoleGetResponse,
  encodeAuthRoleListResponse,
  encodeAuthStatusResponse,
  encodeAuthUserGetResponse,
  encodeAuthUserListResponse,
  encodeCompactionResponse,
  encodeDeleteRangeResponse,
  encodeLeaseGrantResponse,
  encodePutResponse,
  encodeRangeRequest,
  encodeRangeResponse,
  encodeRequestOp,
  encodeTxnResponse,
  type RangeRequest,
  type ResponseHeader,
  type TxnRequest,
} from '../../codec/gen/etcdserverpb.ts';
import { PieceReader } from '../../codec/piece-reader.ts';
import { putText, raftRequestText, txnText } from '../../codec/request-text.ts';
import { textFromWire } from '../../codec/text.ts';
import { isV2Request } from '../../codec/v2-request.ts';
import { decode, encode, encodedLength, type Writer } from '../../codec/wire.ts';
import { goDuration } from '../../go-forms/duration.ts';
import { type Log, timestamp } from '../../log/log.ts';
import type { RangeResult } from '../../mvcc/range.ts';
import type { Entry } from '../../raft/messages.ts';
import type { Outcomes, Result, TxnOutcome } from '../../replica/apply/entry.ts';
import type { Applied } from '../../replica/apply/state-machine.ts';
import { revisionHeader } from '../../replica/apply/txn.ts';
import type { CompletedCall } from './calls.ts';
import type { UnaryMethod } from './rpc.ts';

interface Slow {
  readonly ms: number;
  readonly prefix: string;
  readonly request: string;
  readonly response: string;
  readonly error: EtcdError | null;
}

export class SlowRequests {
  readonly #log: Log;
  readonly #limitMs: number;
  readonly #count: () => void;
  /** Returns the current response header. This is a placeholder until the member has started. */
  header: () => ResponseHeader = () => revisionHeader(0);

  /** `limitMs` is --warning-apply-duration. `count` is called for each request that exceeds it. */
  constructor(log: Log, limitMs: number, count: () => void) {
    this.#log = log;
    this.#limitMs = limitMs;
    this.#count = count;
  }

  applied({ kind, result }: Applied, entry: Entry, seconds: number): void {
    const ms = seconds * 1000;
    const error = result instanceof EtcdError ? result : null;
    // As in etcd, an already compacted revision is not logged as a failure.
    const isFailed = error !== null && error !== errors.compacted;
    const isSlow = ms > this.#limitMs;
    if (!isSlow && !isFailed) return;
    const request = isV2Request(entry.data) ? '' : raftRequestText(entry.data);
    const response = appliedSizeText(kind, result, this.header());
    if (isSlow) this.#logSlow({ ms, prefix: '', request, response, error });
    if (!isFailed) return;
    this.#log.warn('failed to apply request', {
      took: goDuration(ms),
      request,
      response,
      error: appliedErrorText(error),
    });
  }

  rangeRead(request: RangeRequest, found: RangeResult | EtcdError, ms: number): void {
    if (ms <= this.#limitMs) return;
    const isError = found instanceof EtcdError;
    this.#logSlow({
      ms,
      prefix: 'read-only range ',
      request: rangeText(request),
      response: isError ? '' : rangeSize(found),
      error: isError ? found : null,
    });
  }

  txnRead(request: TxnRequest, outcome: TxnOutcome | EtcdError, ms: number): void {
    if (ms <= this.#limitMs) return;
    const isError = outcome instanceof EtcdError;
    this.#logSlow({
      ms,
      prefix: 'read-only txn ',
      request: txnText(request),
      response: isError ? '' : txnSize(outcome),
      error: isError ? outcome : null,
    });
  }

  #logSlow({ ms, prefix, request, response, error }: Slow): void {
    this.#log.warn('apply request took too long', {
      took: goDuration(ms),
      'expected-duration': goDuration(this.#limitMs),
      prefix,
      request,
      response,
      error: error === null ? undefined : appliedErrorText(error),
    });
    this.#count();
  }
}

function rangeText(request: RangeRequest): string {
  return textFromWire('etcdserverpb.RangeRequest', encode(encodeRangeRequest, request));
}

function rangeSize({ kvs, more, count, revision }: RangeResult): string {
  const response = { header: revisionHeader(revision), kvs, more, count };
  return `range_response_count:${kvs.length} size:${encodedLength(encodeRangeResponse, response)}`;
}

function txnSize({ revision, succeeded, responses }: TxnOutcome): string {
  const counts = responses.flatMap(({ response }) =>
    response?.case === 'responseRange' ? [`range_response_count:${response.value.kvs.length}`] : [],
  );
  const whole = { header: revisionHeader(revision), succeeded, responses };
  return `responses:<${counts.join(' ')}> size:${encodedLength(encodeTxnResponse, whole)}`;
}

type Encoders = {
  readonly [K in keyof Outcomes]?: (
    w: Writer,
    outcome: Outcomes[K],
    header: ResponseHeader,
  ) => void;
};

const encoders: Encoders = {
  put: (w, { revision, prevKv }) =>
    encodePutResponse(w, { header: revisionHeader(revision), prevKv }),
  deleteRange: (w, { revision, deleted, prevKvs }) =>
    encodeDeleteRangeResponse(w, { header: revisionHeader(revision), deleted, prevKvs }),
  txn: (w, { revision, succeeded, responses }) =>
    encodeTxnResponse(w, { header: revisionHeader(revision), succeeded, responses }),
  compaction: (w, { revision }) =>
    encodeCompactionResponse(w, { header: revisionHeader(revision) }),
  leaseGrant: (w, { id, ttlSeconds }, header) =>
    encodeLeaseGrantResponse(w, { header, id, ttl: ttlSeconds, error: '' }),
  alarm: (w, { alarms }) => encodeAlarmResponse(w, { header: null, alarms }),
  authStatus: (w, { enabled, revision }, header) =>
    encodeAuthStatusResponse(w, { header, enabled, authRevision: revision }),
  authenticate: (w, { token }, header) => encodeAuthenticateResponse(w, { header, token }),
  authUserGet: (w, { roles }, header) => encodeAuthUserGetResponse(w, { header, roles }),
  authUserList: (w, { names }, header) => encodeAuthUserListResponse(w, { header, users: names }),
  authRoleGet: (w, { permissions }, header) =>
    encodeAuthRoleGetResponse(w, { header, perm: permissions }),
  authRoleList: (w, { names }, header) => encodeAuthRoleListResponse(w, { header, roles: names }),
};

/** Request kinds for which etcd's apply produces no response. */
const WITHOUT_RESPONSE: ReadonlySet<string> = new Set([
  'clusterVersionSet',
  'clusterMemberAttrSet',
  'downgradeInfoSet',
  'downgradeVersionTest',
  'v2',
]);

/**
 * Formats the response size that etcd logs for an applied request, such as `size:27`. etcd measures
 * the response before the service completes its header. Returns '' if there is no response.
 */
function appliedSizeText(kind: string, result: Result, header: ResponseHeader): string {
  if (WITHOUT_RESPONSE.has(kind)) return '';
  if (result === errors.corrupt || result === errors.noSpace) return '';
  if (result instanceof EtcdError) {
    if (kind === 'leaseRevoke') return `size:${headerOnly(header)}`;
    return kind === 'leaseGrant' ? 'size:0' : '';
  }
  const encoder = encoders[kind as keyof Outcomes] as
    | ((w: Writer, outcome: unknown, header: ResponseHeader) => void)
    | undefined;
  if (encoder === undefined || result === null) return `size:${headerOnly(header)}`;
  const write = (w: Writer, outcome: unknown): void => encoder(w, outcome, header);
  return `size:${encodedLength(write, result)}`;
}

/** The size of a response that holds only a header, as most auth and lease responses do. */
function headerOnly(header: ResponseHeader): number {
  return encode(encodeAuthEnableResponse, { header }).length;
}

const APPLIED_TEXTS: ReadonlyMap<EtcdError, string> = new Map([
  [errors.compacted, 'mvcc: required revision has been compacted'],
  [errors.futureRev, 'mvcc: required revision is a future revision'],
  [errors.noSpace, 'etcdserver: no space'],
  [errors.leaseNotFound, 'lease not found'],
  [errors.leaseExist, 'lease already exists'],
  [errors.leaseTtlTooLarge, 'too large lease TTL'],
  [errors.rootUserNotExist, 'auth: root user does not exist'],
  [errors.rootRoleNotExist, 'auth: root user does not have root role'],
  [errors.userAlreadyExist, 'auth: user already exists'],
  [errors.userEmpty, 'auth: user name is empty'],
  [errors.userNotFound, 'auth: user not found'],
  [errors.roleAlreadyExist, 'auth: role already exists'],
  [errors.roleNotFound, 'auth: role not found'],
  [errors.roleEmpty, 'auth: role name is empty'],
  [errors.authFailed, 'auth: authentication failed, invalid user ID or password'],
  [errors.permissionNotGiven, 'auth: permission not given'],
  [errors.permissionDenied, 'auth: permission denied'],
  [errors.roleNotGranted, 'auth: role is not granted to the user'],
  [errors.permissionNotGranted, 'auth: permission is not granted to the role'],
  [errors.authNotEnabled, 'auth: authentication is not enabled'],
  [errors.authOldRevision, 'auth: revision in header is old'],
  [errors.invalidAuthToken, 'auth: invalid auth token'],
  [errors.invalidAuthMgmt, 'auth: invalid auth management'],
]);

/**
 * Returns the message that etcd logs for an error. That is the message of the Go package that
 * raised it, which may differ from the one that clients see.
 */
export function appliedErrorText(error: EtcdError): string {
  return APPLIED_TEXTS.get(error) ?? error.message;
}

interface Stats {
  readonly requestCount: number;
  readonly requestSize: number;
  readonly responseCount: number;
  readonly content: string;
}

export class RequestStats {
  readonly #log: Log;
  readonly #limitMs: number;
  readonly #level: 'debug' | 'warn';
  readonly #now: () => number;

  /** `now` returns the milliseconds since the Unix epoch. */
  constructor(log: Log, warningMs: number, now: () => number) {
    this.#log = log;
    this.#level = log.enabled('debug') ? 'debug' : 'warn';
    this.#limitMs = this.#level === 'debug' ? -1 : warningMs;
    this.#now = now;
  }

  answered({ method, request, response, ms, caller }: CompletedCall): void {
    if (ms <= this.#limitMs) return;
    const known = statsOf(method, request, response);
    this.#log[this.#level]('request stats', {
      'start time': timestamp(this.#now() - ms),
      'time spent': goDuration(ms),
      remote: caller.address ?? '',
      'response type': method.path,
      'request count': known?.requestCount ?? -1,
      'request size': known?.requestSize ?? -1,
      'response count': known?.responseCount ?? -1,
      'response size': known === null ? -1 : (response?.length ?? 0),
      'request content': known?.content ?? '',
    });
  }
}

/**
 * Returns the counts, size and content of a call for its `request stats` log line, or `null` if
 * etcd logs no such details for the method.
 */
function statsOf(
  { work, request: { type, decode: decoder } }: UnaryMethod,
  request: Uint8Array,
  response: Message | null,
): Stats | null {
  const plain = { requestCount: 0, requestSize: request.length, responseCount: 0 };
  switch (work) {
    case 'range':
      decode(decoder, request);
      return {
        ...plain,
        // The count follows the key-value pairs, so it is in the last part.
        responseCount: numberIn(response && (partsOf(response).at(-1) ?? null), 4),
        content: textFromWire(type, request),
      };
    case 'put':
      return { ...plain, requestCount: 1, content: putText(decode(decodePutRequest, request)) };
    case 'delete_range':
      decode(decoder, request);
      return {
        ...plain,
        responseCount: numberIn(response, 2),
        content: textFromWire(type, request),
      };
    case 'txn':
      return txnStats(request, response);
    default:
      return null;
  }
}

/** Reads one integer field without decoding the whole response, which may be large. */
function numberIn(response: Message | null, field: number): number {
  if (response === null) return 0;
  const pieces = new PieceReader(partsOf(response));
  while (pieces.offset < response.length) {
    const r = pieces.current();
    const tag = r.tag();
    if (tag === field << 3) return r.int64();
    // Fields are encoded in the order of their numbers.
    if (tag >>> 3 > field) break;
    pieces.discard(tag);
  }
  return 0;
}

/** As in etcd, the request count and size cover only the branch that was executed. */
function txnStats(request: Uint8Array, response: Message | null): Stats {
  if (response === null) return { requestCount: 0, requestSize: 0, responseCount: 0, content: '' };
  const decoded = decode(decodeTxnRequest, request);
  const operations = numberIn(response, 2) === 1 ? decoded.success : decoded.failure;
  const sizes = operations.map((operation) => encode(encodeRequestOp, operation).length);
  return {
    requestCount: operations.length,
    requestSize: sizes.reduce((sum, size) => sum + size, 0),
    responseCount: 0,
    content: txnText(decoded),
  };
}
