/**
 * Reads request bodies on the peer port, and writes responses. A sender that stalls in the middle
 * of a body is disconnected after etcd's read timeout.
 *
 * Limit: all buffered bodies share `limits.peerPostsBytesMax`. Streamed bytes do not count.
 */

import type { IncomingMessage, ServerResponse } from 'node:http';
import { peerRequestMemory } from '../base/flow/memory-budget.ts';
import type { Stop } from '../base/ports.ts';
import { SOCKET_TIMEOUT_MS } from './context.ts';
import { ByteQueue } from './frames.ts';

export interface Ticks {
  everyTick(check: (nowMs: number) => void): Stop;
}

/** The body exceeds its size limit, or the memory budget that all bodies share. */
export class TooLongError extends Error {
  override readonly name = 'TooLongError';
}

export class IncomingBody {
  readonly #request: IncomingMessage;
  readonly #chunks: AsyncIterator<Buffer>;
  readonly #queue = new ByteQueue();
  readonly #stop: Stop;
  readonly #chargeMemory: (bytes: number) => void;
  /**
   * When the timeout check first saw the current read waiting for data. It is `undefined` until
   * that check runs, and `null` while no read is waiting.
   */
  #waitingSinceMs: number | null | undefined = null;
  #chargedBytes = 0;
  #isReleased = false;

  constructor(response: ServerResponse, ticks: Ticks) {
    const request = response.req;
    this.#request = request;
    this.#chunks = request[Symbol.asyncIterator]() as AsyncIterator<Buffer>;
    this.#stop = ticks.everyTick((nowMs) => {
      if (this.#waitingSinceMs === null) return;
      this.#waitingSinceMs ??= nowMs;
      if (nowMs - this.#waitingSinceMs >= SOCKET_TIMEOUT_MS) request.destroy(new Error(TIMEOUT));
    });
    this.#chargeMemory = peerRequestMemory.share(() =>
      request.destroy(new TooLongError('too many requests')),
    );
    const release = (): void => {
      this.#isReleased = true;
      this.#stop();
      this.#chargeMemory(0);
    };
    request.once('close', release);
    // A request that is not read to its end may never emit 'close' once its response is sent.
    response.once('close', release);
  }

  #push(chunk: Buffer): void {
    this.#queue.push(chunk);
    this.#chargedBytes += chunk.length;
    if (!this.#isReleased && !this.#request.closed) this.#chargeMemory(this.#chargedBytes);
  }

  /** Reads exactly `count` bytes. Rejects if the body is shorter. */
  async take(count: number): Promise<Buffer> {
    while (this.#queue.available < count) {
      const chunk = await this.#next();
      // These are the error messages of Go's `io.ReadFull`.
      if (chunk === null) throw new Error(this.#queue.available === 0 ? 'EOF' : 'unexpected EOF');
      this.#push(chunk);
    }
    return this.#queue.take(count);
  }

  /** Reads the whole body. Rejects with `TooLongError` if it exceeds `bytesMax`. */
  async all(bytesMax: number): Promise<Buffer> {
    for (;;) {
      const chunk = await this.#next();
      if (chunk === null) return this.#queue.take(this.#queue.available);
      this.#push(chunk);
      if (this.#queue.available > bytesMax) throw new TooLongError('request body too large');
    }
  }

  /** Streams the unread part of the body. Throws if the sender disconnects or stalls. */
  async *rest(): AsyncGenerator<Uint8Array, void, void> {
    yield* this.#queue.takeAll();
    for (let chunk = await this.#next(); chunk !== null; chunk = await this.#next()) yield chunk;
  }

  async #next(): Promise<Buffer | null> {
    this.#waitingSinceMs = undefined;
    try {
      const next = await this.#chunks.next();
      return next.done === true ? null : next.value;
    } finally {
      this.#waitingSinceMs = null;
    }
  }

  get isComplete(): boolean {
    return this.#request.complete;
  }
}

const TIMEOUT = 'i/o timeout';

export const JSON_TYPE = 'application/json';
const TEXT_TYPE = 'text/plain; charset=utf-8';

/** Sends the text and a newline, like Go's `http.Error`. */
export function respondError(response: ServerResponse, status: number, text: string): void {
  response.setHeader('X-Content-Type-Options', 'nosniff');
  respond(response, { status, type: TEXT_TYPE, body: `${text}\n` });
}

export function respondText(response: ServerResponse, text: string): void {
  respond(response, { status: 200, type: TEXT_TYPE, body: text });
}

export function respond(
  response: ServerResponse,
  {
    status,
    type,
    body,
  }: { readonly status: number; readonly type: string; readonly body: string | Uint8Array },
): void {
  if (response.destroyed || response.headersSent) return;
  response.setHeader('Content-Type', type);
  response.setHeader('Content-Length', Buffer.byteLength(body));
  response.writeHead(status).end(body);
}

/** Sends an error and closes the connection, which may still hold an unread request body. */
export function respondAndClose(response: ServerResponse, status: number, text: string): void {
  response.setHeader('Connection', 'close');
  respondError(response, status, text);
  const { req } = response;
  // Close only after the response is written, so that the sender can still read it.
  response.once('finish', () => req.destroy());
}

export function notFound(response: ServerResponse): void {
  respondError(response, 404, '404 page not found');
}

export function allowMethod(response: ServerResponse, method: 'GET' | 'POST'): boolean {
  if (response.req.method === method) return true;
  response.setHeader('Allow', method);
  respondError(response, 405, 'Method Not Allowed');
  return false;
}
