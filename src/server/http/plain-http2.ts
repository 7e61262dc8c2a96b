/**
 * Adapts non-gRPC HTTP/2 requests to the request and response interfaces of `node:http`, so that
 * the same handlers serve both protocols.
 */

import type { IncomingHttpHeaders } from 'node:http';
import { Readable, Writable } from 'node:stream';
import type { PlainExchange } from '../../h2/plain-exchange.ts';
import type { Exchange, HttpClient } from './http-exchange.ts';

/**
 * Passes an HTTP/2 stream to `serve` as a request and a response, once the body's first chunk or
 * its end has arrived. As in etcd, a body that already contradicts Content-Length at that point is
 * thus rejected, even if the handler would not read it.
 */
export function adaptExchange(stream: PlainExchange, serve: (exchange: Exchange) => void): void {
  const request = new Http2Request(stream);
  const response = new Http2Response(stream);
  stream.onCancel = () => response.destroy();
  response.once('close', () => request.destroy());
  let isServed = false;
  const begin = (): void => {
    if (isServed) return;
    isServed = true;
    serve({ request, response, client: response, account: stream.account, common: [] });
  };
  stream.onMessage = (chunk) => {
    if (!request.push(chunk)) stream.pause();
    begin();
  };
  stream.onHalfClose = () => {
    request.push(null);
    begin();
  };
}

class Http2Request extends Readable {
  readonly method: string;
  readonly url: string;
  /** The first value of each header, as Go's `Header.Get` returns it. */
  readonly headers: IncomingHttpHeaders = Object.create(null);
  readonly headersDistinct: Record<string, string[]> = Object.create(null);
  readonly #stream: PlainExchange;

  constructor(stream: PlainExchange) {
    super();
    this.#stream = stream;
    this.method = stream.head.method;
    this.url = stream.head.path;
    for (const { name, value } of stream.head.fields) {
      this.headers[name] ??= value;
      this.headersDistinct[name] ??= [];
      this.headersDistinct[name].push(value);
    }
  }

  override _read(): void {
    this.#stream.resume();
  }
}

/** Connection-specific headers, which HTTP/2 forbids (RFC 9113, 8.2.2). */
const CONNECTION_HEADERS = /^(connection|keep-alive|transfer-encoding)$/i;

class Http2Response extends Writable implements HttpClient {
  readonly isSecure = true;
  headersSent = false;
  readonly #stream: PlainExchange;

  constructor(stream: PlainExchange) {
    super();
    this.#stream = stream;
  }

  get peer(): string {
    return this.#stream.peer;
  }

  get commonName(): string {
    return this.#stream.commonName;
  }

  /** Does nothing, because a client that half-closes an HTTP/2 connection cancels its streams. */
  whenHalfClosed(): void {}

  writeHead(status: number, headers: readonly string[]): void {
    const fields: [string, string][] = [];
    for (let i = 0; i < headers.length; i += 2) {
      const name = headers[i] ?? '';
      if (!CONNECTION_HEADERS.test(name)) fields.push([name.toLowerCase(), headers[i + 1] ?? '']);
    }
    fields.push(['date', new Date().toUTCString()]);
    this.headersSent = true;
    this.#stream.respond(status, fields);
  }

  override _write(chunk: Buffer, _encoding: string, done: () => void): void {
    if (this.#stream.head.method !== 'HEAD') this.#stream.send(chunk);
    // Complete the write only once HTTP/2 has sent the chunk, because producers detect backpressure
    // only from this Writable's buffer.
    if (this.#stream.bufferedBytes === 0) done();
    else this.#stream.onDrain = done;
  }

  override _final(done: () => void): void {
    this.#stream.finish();
    done();
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    if (!this.writableFinished) this.#stream.reset();
    done(error);
  }
}
