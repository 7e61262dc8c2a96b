/** A streaming RPC as an async generator, with backpressure in both directions. */

import type { Stop } from '../../base/ports.ts';
import { deadlineError } from '../errors.ts';
import type { OpenStream, Streamer, StreamOptions } from '../requester.ts';
import { type Method, streamMethods } from '../rpc.ts';
import { NEVER } from '../waits.ts';
import { backoffMs, isTransient } from './retry.ts';

export type Requests<Req> = Iterable<Partial<Req>> | AsyncIterable<Partial<Req>>;

/**
 * Sends `requests` on a new stream, and yields the responses. An explicit `timeoutMs` limits the
 * whole stream, while the client's default limits only opening it. If `requests` is an array,
 * transient failures before the first response are retried.
 */
export async function* streamOf<Req, Res>(
  connection: Streamer,
  method: Method<Req, Res>,
  requests: Requests<Req>,
  options: StreamOptions = {},
): AsyncGenerator<Res, void, undefined> {
  const { waits, login, runtime } = connection;
  const deadline = waits.now() + (options.timeoutMs ?? NEVER);
  const openBy = waits.now() + (options.timeoutMs ?? connection.openTimeoutMs);
  let canRetry = Array.isArray(requests);
  for (let failures = 0; ; failures++) {
    // As in Go's client: a stream cannot change its token, so it starts with a fresh one.
    login.discard(login.metadata);
    const attempt = { ...options, timeoutMs: openBy - waits.now(), deadline };
    try {
      for await (const response of once(connection, method, requests, attempt, () => canRetry)) {
        canRetry = false;
        yield response;
      }
      return;
    } catch (error) {
      const waitMs = backoffMs(failures, runtime.random);
      if (!canRetry || !isTransient(error) || waits.now() + waitMs >= openBy) throw error;
      await waits.pause(waitMs, options.signal);
    }
  }
}

async function* once<Req, Res>(
  connection: Streamer,
  method: Method<Req, Res>,
  requests: Requests<Req>,
  options: StreamOptions & { readonly deadline: number },
  canMove: () => boolean,
): AsyncGenerator<Res, void, undefined> {
  const responses: Res[] = [];
  let outcome: { readonly error: unknown } | undefined;
  let wakeReader: Stop | undefined;
  let wakeWriter: Stop | undefined;
  let unanswered = 0;
  let isHalfCloseDue = false;
  // Half-close only after all responses: etcd's grpc-proxy would drop the outstanding ones.
  const halfCloseIfDone = (): void => {
    if (!isHalfCloseDue || (method.isBidi && unanswered > 0)) return;
    isHalfCloseDue = false;
    stream.halfClose();
  };
  const end = (error: unknown): void => {
    outcome ??= { error };
    wakeReader?.();
    wakeWriter?.();
  };
  const message = (response: Res): void => {
    stopExpecting();
    if (responses.push(response) > 1) stream.pause();
    unanswered--;
    halfCloseIfDone();
    wakeReader?.();
  };
  const stream: OpenStream<Req> = await connection.open(method, { message, end, canMove }, options);
  const stopExpecting = stream.expectResponse();
  const write = async (): Promise<void> => {
    for await (const request of requests) {
      if (outcome !== undefined) return;
      unanswered++;
      await new Promise<void>((resolve) => {
        wakeWriter = resolve;
        stream.send(request, resolve);
      });
    }
    isHalfCloseDue = method.path !== streamMethods.watch.path;
    halfCloseIfDone();
  };
  let unreported: { readonly error: unknown } | undefined;
  write().catch((error) => {
    if (outcome === undefined) unreported = { error };
    else connection.runtime.onCallbackError?.(error);
    end(error);
  });
  try {
    while (responses.length > 0 || outcome === undefined) {
      connection.waits.throwIfEnded(options.signal);
      if (connection.waits.now() >= options.deadline) throw deadlineError();
      if (responses.length > 0) {
        yield* responses.splice(0);
        continue;
      }
      await connection.waits.wait<void>(options, (resolve) => {
        wakeReader = resolve;
        stream.resume();
        return undefined;
      });
    }
    unreported = undefined;
    if (outcome.error !== null) throw outcome.error;
  } finally {
    if (unreported !== undefined) connection.runtime.onCallbackError?.(unreported.error);
    end(null);
    stopExpecting();
    stream.cancel();
  }
}
