/**
 * Sends one HTTP request to a peer and buffers the response, with a timeout and a size limit.
 * Redirects are not followed.
 */

import type { IncomingHttpHeaders } from 'node:http';
import { AssertionError } from '../base/assert.ts';
import { errorMessage } from '../base/errors.ts';
import type { Clock } from '../base/ports.ts';
import type { Dialer, DialOptions } from './dialer.ts';

interface ExchangeOptions extends DialOptions {
  readonly body: Uint8Array;
  readonly timeoutMs: number;
  readonly responseBytesMax: number;
  readonly signal: AbortSignal | null;
  /** Set if the request must not reach the peer twice. It is then never retried. */
  readonly isAtMostOnce?: boolean;
  /** Called when the response begins, just before its connection becomes free. */
  readonly onResponse?: (() => void) | undefined;
}

export interface PeerResponse {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly body: Buffer;
}

interface ExchangePorts {
  readonly dialer: Dialer;
  readonly clock: Pick<Clock, 'every'>;
}

/** Resolves with a response of any status. Rejects if no complete response arrives. */
export function exchange(ports: ExchangePorts, options: ExchangeOptions): Promise<PeerResponse> {
  return attempt(ports, options, options.isAtMostOnce ?? false);
}

/**
 * Sends the request. The peer may close a pooled connection just as a request is sent on it. That
 * reset says nothing about the peer's health, so the request is retried unless `isLast` is set.
 *
 * Pooled connections die together, as when a firewall loses its state or the peer's host reboots.
 * So if one times out or fails, the idle ones are closed, and no retry takes another dead one.
 */
function attempt(
  ports: ExchangePorts,
  options: ExchangeOptions,
  isLast: boolean,
): Promise<PeerResponse> {
  const { method, headers, body, timeoutMs, signal } = options;
  if (signal?.aborted === true) return Promise.reject(new Error(ABORTED));
  const length =
    method === 'GET' && body.length === 0 ? {} : { 'Content-Length': String(body.length) };
  return new Promise((resolve, reject) => {
    const request = ports.dialer.open({ ...options, headers: { ...headers, ...length } });
    const stopTimer = ports.clock.every(timeoutMs, () => {
      if (request.reusedSocket) ports.dialer.closeIdle();
      fail(new Error(TIMEOUT));
    });
    const abort = (): void => fail(new Error(ABORTED));
    let isSettled = false;
    /** Cleans up and returns true, but only once: a destroyed request emits a further error. */
    const settle = (): boolean => {
      if (isSettled) return false;
      isSettled = true;
      stopTimer();
      signal?.removeEventListener('abort', abort);
      return true;
    };
    const fail = (error: Error): void => {
      if (!settle()) return;
      reject(error);
      request.destroy();
    };
    signal?.addEventListener('abort', abort);
    request.on('error', (error: NodeJS.ErrnoException) => {
      if (request.reusedSocket && !isSettled) ports.dialer.closeIdle();
      if (!request.reusedSocket || isLast || error.code !== 'ECONNRESET') return fail(error);
      if (settle()) attempt(ports, options, true).then(resolve, reject);
    });
    request.on('response', (response) => {
      options.onResponse?.();
      const chunks: Buffer[] = [];
      let bytes = 0;
      response.on('error', fail);
      response.on('data', (chunk: Buffer) => {
        bytes += chunk.length;
        if (bytes > options.responseBytesMax) fail(new Error(TOO_LONG));
        else chunks.push(chunk);
      });
      response.on('end', () => {
        if (!settle()) return;
        const { statusCode = 0, headers: responseHeaders } = response;
        resolve({ status: statusCode, headers: responseHeaders, body: Buffer.concat(chunks) });
      });
    });
    request.end(body);
  });
}

/** Returns the error's message. Rethrows an `AssertionError`, which indicates a bug. */
export function reasonOf(error: unknown): string {
  if (error instanceof AssertionError) throw error;
  return errorMessage(error);
}

const TIMEOUT = 'request timed out';
const ABORTED = 'request was cancelled';
const TOO_LONG = 'response is too long';
