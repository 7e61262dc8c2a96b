/** Maps the HTTP headers of a gateway request to gRPC metadata and a timeout. */

import { Code, EtcdError } from '../../base/errors.ts';
import type { Stop } from '../../base/ports.ts';
import { TIMEOUT_UNITS } from '../../h2/request-head.ts';
import type { Caller } from '../calls/access.ts';
import type { Exchange, HttpClient, HttpRequest } from './http-exchange.ts';

const GATEWAY_PREFIX = 'grpcgateway-';

type RequestHead = Pick<HttpRequest, 'headers' | 'headersDistinct'>;
type Origin = Pick<Exchange, 'client' | 'account' | 'certificateUser' | 'mayUseLearner'>;

/**
 * The caller of a gateway request. As in etcd, the header `Authorization` keeps its name in the
 * metadata, and `Grpc-Metadata-X` becomes `x`. Other headers get the prefix `grpcgateway-`.
 *
 * Cancellation is detected on the connection, not the response: the response to a pipelined request
 * has no socket yet, so it would get no 'close' event.
 */
export class HttpCaller implements Caller {
  readonly commonName: string;
  readonly overGateway = true;
  readonly mayUseLearner: boolean | undefined;
  readonly account: Exchange['account'];
  readonly #request: RequestHead;
  readonly #client: HttpClient;
  #cancelled = false;
  #onCancel: Set<() => void> | null = null;

  constructor(
    request: RequestHead,
    { client, account, certificateUser = '', mayUseLearner }: Origin,
  ) {
    this.account = account;
    this.commonName = certificateUser;
    this.mayUseLearner = mayUseLearner;
    this.#request = request;
    this.#client = client;
  }

  get cancelled(): boolean {
    return this.#cancelled || this.#client.destroyed;
  }

  /** `host:port` of the connection's other end, as Go prints it. */
  get address(): string {
    return this.#client.peer;
  }

  metadata(name: string): string | null {
    const prefixed = prefixedName(name);
    const { headers } = this.#request;
    if (headers[prefixed] !== undefined) {
      return this.#request.headersDistinct[prefixed]?.[0] ?? null;
    }
    const header = name.startsWith(GATEWAY_PREFIX) ? name.slice(GATEWAY_PREFIX.length) : name;
    if (header === name && name !== 'authorization') return null;
    const value = headers[header];
    return (Array.isArray(value) ? value[0] : value) ?? null;
  }

  onCancel(fn: () => void): Stop {
    if (this.#onCancel === null) {
      this.#onCancel = new Set();
      this.#client.once('close', this.#onClose);
    }
    this.#onCancel.add(fn);
    return () => {
      this.#onCancel?.delete(fn);
      // A connection outlives its calls, so a finished call must remove its listener.
      if (this.#onCancel?.size === 0) this.#forget();
    };
  }

  /** Cancels the call because the client disconnected or the deadline passed. */
  cancel(): void {
    this.#cancelled = true;
    const waiting = this.#onCancel;
    this.#forget();
    if (waiting !== null) for (const fn of waiting) fn();
  }

  #onClose = (): void => this.cancel();

  #forget(): void {
    this.#onCancel = null;
    this.#client.off('close', this.#onClose);
  }
}

// Caches the prefixed header names, since services look up the same few on every call.
const prefixedNames = new Map<string, string>();

function prefixedName(name: string): string {
  let prefixed = prefixedNames.get(name);
  if (prefixed === undefined) {
    prefixed = `grpc-metadata-${name}`;
    prefixedNames.set(name, prefixed);
  }
  return prefixed;
}

/** Parses `Grpc-Timeout`. Returns `null`, meaning no deadline, if it is absent or 0. */
export function grpcTimeoutMs({ headers }: RequestHead): number | null | EtcdError {
  const text = headers['grpc-timeout'];
  if (text === undefined || text === '') return null;
  const match = /^([+-]?\d+)([HMSmun])$/.exec(String(text));
  const unit = TIMEOUT_UNITS[match?.[2] ?? ''];
  if (match === null || unit === undefined) {
    return new EtcdError(Code.INVALID_ARGUMENT, `invalid grpc-timeout: ${String(text)}`);
  }
  const ms = Number(match[1]) * unit;
  return ms === 0 ? null : ms;
}
