/**
 * What HTTP/1.1 connections owe to each other and to their clients: one request of a connection is
 * answered at a time, as Go does it, and what cannot be read is refused in Go's words.
 *
 * Limit: so many requests of one connection wait for the answer to an earlier one. Node would begin
 * with all that came in one piece, which is a thousand of them, before any other client is heard.
 */

import type { IncomingMessage, ServerResponse } from 'node:http';
import { limits } from '../../base/limits.ts';
import { connectionOf, type HttpSocket } from './http-socket.ts';

export class HttpConnections {
  readonly #pipelines = new WeakMap<HttpSocket, Pipeline>();

  /** Calls `begin` once the answers to earlier requests of the connection are written. */
  inTurn(request: IncomingMessage, response: ServerResponse, begin: () => void): void {
    const socket = connectionOf(request);
    const pipeline = this.#pipelines.get(socket);
    if (pipeline === undefined) {
      this.#pipelines.set(socket, { last: response, waiting: 0 });
      return begin();
    }
    const { last } = pipeline;
    pipeline.last = response;
    if (last.writableFinished) return begin();
    if (++pipeline.waiting > limits.httpPipelinedMax) {
      socket.destroy();
      return;
    }
    socket.pause();
    last.once('finish', () =>
      socket.inTurn(() => {
        if (--pipeline.waiting === 0) socket.resume();
        if (!socket.destroyed) begin();
      }),
    );
  }

  /**
   * Ends the connection, and says why unless that would be taken for the answer to another request.
   * The client may still be writing: were the connection closed at once, the words would be lost.
   */
  refuse({ code }: NodeJS.ErrnoException, socket: HttpSocket): void {
    // Heard before: what else arrives is thrown away.
    if (socket.writableEnded) return;
    const last = this.#pipelines.get(socket)?.last;
    const isAnswering = last !== undefined && !last.writableFinished;
    const isTaken = isAnswering && (last.headersSent || last.req.complete);
    if (isTaken || code === 'ERR_HTTP_REQUEST_TIMEOUT' || code === 'ECONNRESET') {
      socket.destroy();
      return;
    }
    const isTooLong = code === 'HPE_HEADER_OVERFLOW';
    const status = isTooLong ? '431 Request Header Fields Too Large' : '400 Bad Request';
    const head = 'Content-Type: text/plain; charset=utf-8\r\nConnection: close';
    socket.end(`HTTP/1.1 ${status}\r\n${head}\r\n\r\n${status}`);
    socket.setTimeout(limits.httpLingerMs, () => socket.destroy());
  }
}

interface Pipeline {
  /** The answer to the latest request. */
  last: ServerResponse;
  waiting: number;
}
