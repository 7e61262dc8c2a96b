/**
 * A request of another member, as the peer port reads it piece by piece and answers it. A sender
 * that stops in the middle, without a word, is given up after as long as etcd waits for it.
 *
 * Limit: what is kept of all bodies at once, limits.peerPostsBytesMax; streamed parts do not count.
 */

import type { IncomingMessage, ServerResponse } from 'node:http';
import { postMemory } from '../base/memory-budget.ts';
import type { Stop } from '../base/ports.ts';
import { SOCKET_TIMEOUT_MS } from './context.ts';
import { ByteQueue } from './frames.ts';

export interface Ticks {
  /** Calls `check` with every tick. */
  everyTick(check: (nowMs: number) => void): Stop;
}

/** The body is longer than it may be. */
export class TooLongError extends Error {
  override readonly name = 'TooLongError';
}

export class IncomingBody {
  readonly #request: IncomingMessage;
  readonly #pieces: AsyncIterator<Buffer>;
  readonly #queue = new ByteQueue();
  readonly #stop: Stop;
  readonly #hold: (bytes: number) => void;
  /** Since when a piece is awaited; `null`: none is. `undefined` until a tick tells the time. */
  #waitingSinceMs: number | null | undefined = null;
  /** What waits here to become whole, as far as it is counted with that of all others. */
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

  /** Exactly `count` bytes. Rejects when the body ends before. */
  async take(count: number): Promise<Buffer> {
    while (this.#queue.available < count) {
      const piece = await this.#next();
      // In Go's words: nothing at all, or less than was to come.
      if (piece === null) throw new Error(this.#queue.available === 0 ? 'EOF' : 'unexpected EOF');
      this.#push(piece);
    }
    return this.#queue.take(count);
  }

  /** The whole body. Rejects with `TooLongError` when it has more than `bytesMax`. */
  async all(bytesMax: number): Promise<Buffer> {
    for (;;) {
      const piece = await this.#next();
      if (piece === null) return this.#queue.take(this.#queue.available);
      this.#push(piece);
      if (this.#queue.available > bytesMax) throw new TooLongError('request body too large');
    }
  }

  /** What was not taken. Throws when the sender breaks off. */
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

// Answers: Go's `http.Error` and the few other forms.

export const JSON_TYPE = 'application/json';
const TEXT_TYPE = 'text/plain; charset=utf-8';

/** As Go's http.Error: the text and a line's end. */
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

/** Answers and closes the connection: what follows on it would not be understood. */
export function answerLast(response: ServerResponse, status: number, text: string): void {
  response.setHeader('Connection', 'close');
  answerError(response, status, text);
  const { req } = response;
  // The sender may not have read the answer yet; it sees it before the end.
  response.once('finish', () => req.destroy());
}

export function notFound(response: ServerResponse): void {
  answerError(response, 404, '404 page not found');
}

/** False when the method is another, which is answered. */
export function allowMethod(response: ServerResponse, method: 'GET' | 'POST'): boolean {
  if (response.req.method === method) return true;
  response.setHeader('Allow', method);
  answerError(response, 405, 'Method Not Allowed');
  return false;
}
