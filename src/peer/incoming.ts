/**
 * Reads request bodies on the peer port, and writes responses. A sender that stalls in the middle
 * of a body is disconnected after etcd's read timeout.
 *
 * Limit: all buffered bodies share `limits.peerPostsBytesMax`. Streamed bytes do not count.
 */

import type { IncomingMessage, ServerResponse } from 'node:http';
import { postMemory } from '../base/memory-budget.ts';
import type { Stop } from '../base/ports.ts';
import { SOCKET_TIMEOUT_MS } from './context.ts';
import { ByteQueue } from './frames.ts';

export interface Ticks {
  /** Calls `check` on every tick of the transport. */
  everyTick(check: (nowMs: number) => void): Stop;
}

/** The body exceeds its size limit, or the memory budget that all bodies share. */
export class TooLongError extends Error {
  override readonly name = 'TooLongError';
}

export class IncomingBody {
  readonly #request: IncomingMessage;
  readonly #pieces: AsyncIterator<Buffer>;
  readonly #queue = new ByteQueue();
  readonly #stop: Stop;
  readonly #hold: (bytes: number) => void;
  /** When the pending read began: `null` if there is none, `undefined` until the next tick. */
  #waitingSinceMs: number | null | undefined = null;
  /** The bytes that this body has charged to the shared memory budget. */
  #keptBytes = 0;

  constructor(request: IncomingMessage, ticks: Ticks) {
    this.#request = request;
    this.#pieces = request[Symbol.asyncIterator]() as AsyncIterator<Buffer>;
    this.#stop = ticks.everyTick((nowMs) => {
      if (this.#waitingSinceMs === null) return;
      this.#waitingSinceMs ??= nowMs;
      if (nowMs - this.#waitingSinceMs >= SOCKET_TIMEOUT_MS) request.destroy(new Error(TIMEOUT));
    });
    this.#hold = postMemory.share(() => request.destroy(new TooLongError('too many requests')));
    request.once('close', () => {
      this.#stop();
      this.#hold(0);
    });
  }

  #push(piece: Buffer): void {
    this.#queue.push(piece);
    this.#keptBytes += piece.length;
    if (!this.#request.closed) this.#hold(this.#keptBytes);
  }

  /** Reads exactly `count` bytes. Rejects if the body is shorter. */
  async take(count: number): Promise<Buffer> {
    while (this.#queue.available < count) {
      const piece = await this.#next();
      // These are the error messages of Go's `io.ReadFull`.
      if (piece === null) throw new Error(this.#queue.available === 0 ? 'EOF' : 'unexpected EOF');
      this.#push(piece);
    }
    return this.#queue.take(count);
  }

  /** Reads the whole body. Rejects with `TooLongError` if it exceeds `bytesMax`. */
  async all(bytesMax: number): Promise<Buffer> {
    for (;;) {
      const piece = await this.#next();
      if (piece === null) return this.#queue.take(this.#queue.available);
      this.#push(piece);
      if (this.#queue.available > bytesMax) throw new TooLongError('request body too large');
    }
  }

  /** Streams the unread part of the body. Throws if the sender disconnects or stalls. */
  async *rest(): AsyncGenerator<Uint8Array, void, void> {
    yield* this.#queue.takeAll();
    for (let piece = await this.#next(); piece !== null; piece = await this.#next()) yield piece;
  }

  async #next(): Promise<Buffer | null> {
    this.#waitingSinceMs = undefined;
    try {
      const next = await this.#pieces.next();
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

// Response helpers.

export const JSON_TYPE = 'application/json';
const TEXT_TYPE = 'text/plain; charset=utf-8';

/** Sends the text and a newline, like Go's `http.Error`. */
export function answerError(response: ServerResponse, status: number, text: string): void {
  response.setHeader('X-Content-Type-Options', 'nosniff');
  answer(response, { status, type: TEXT_TYPE, body: `${text}\n` });
}

export function answerText(response: ServerResponse, text: string): void {
  answer(response, { status: 200, type: TEXT_TYPE, body: text });
}

export function answer(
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
export function answerLast(response: ServerResponse, status: number, text: string): void {
  response.setHeader('Connection', 'close');
  answerError(response, status, text);
  const { req } = response;
  // Close only after the response is written, so that the sender can still read it.
  response.once('finish', () => req.destroy());
}

export function notFound(response: ServerResponse): void {
  answerError(response, 404, '404 page not found');
}

/** Responds with 405 and returns false if the request uses another method. */
export function allowMethod(response: ServerResponse, method: 'GET' | 'POST'): boolean {
  if (response.req.method === method) return true;
  response.setHeader('Allow', method);
  answerError(response, 405, 'Method Not Allowed');
  return false;
}
