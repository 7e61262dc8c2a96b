/**
 * HTTP/1.1 pipelining and parse errors. As in Go, a connection serves one request at a time, and a
 * malformed request gets Go's error response.
 *
 * Limit: a connection with over `limits.httpPipelinedMax` waiting requests is closed. By itself,
 * Node would start all requests in a chunk, possibly a thousand, before serving any other client.
 */

import type { IncomingMessage, ServerResponse } from 'node:http';
import { limits } from '../../base/limits.ts';
import { connectionOf, type HttpSocket } from './http-socket.ts';

export class HttpConnections {
  readonly #pipelines = new WeakMap<HttpSocket, Pipeline>();

  /** Calls `begin` once the responses to the connection's earlier requests have been written. */
  inTurn(request: IncomingMessage, response: ServerResponse, begin: () => void): void {
    const socket = connectionOf(request);
    const pipeline = this.#pipelines.get(socket);
    if (pipeline === undefined) {
      const first = { last: response, waiting: 0 };
      this.#pipelines.set(socket, first);
      socket.onInputEnd = () => closeAfter(first.last, socket);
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
   * Closes the connection after a client error. It sends an error response, and lingers so that a
   * client that is still writing can read it. Nothing is sent after a timeout or a reset, or if the
   * response could be mistaken for another request's.
   */
  refuse({ code }: NodeJS.ErrnoException, socket: HttpSocket): void {
    // The connection is already closing. Discard further input.
    if (socket.writableEnded) return;
    const last = this.#pipelines.get(socket)?.last;
    const isResponding = last !== undefined && !last.writableFinished;
    const isAmbiguous = isResponding && (last.headersSent || last.req.complete);
    if (isAmbiguous || code === 'ERR_HTTP_REQUEST_TIMEOUT' || code === 'ECONNRESET') {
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

/** As in Go, a client that has closed its side of the connection still gets its responses. */
function closeAfter(last: ServerResponse, socket: HttpSocket): void {
  // If the last request is incomplete, end the parser's input so that it reports the truncation.
  if (!last.req.complete && !last.headersSent) socket.push(null);
  else if (last.writableFinished) socket.destroySoon();
  else last.once('finish', () => socket.destroySoon());
}

interface Pipeline {
  /** The response to the most recent request. */
  last: ServerResponse;
  waiting: number;
}
