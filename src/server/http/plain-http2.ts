/**
 * Requests that came over HTTP/2 and are no calls, in the form that `node:http` gives to others:
 * whoever answers them does not know the difference.
 */

import type { IncomingHttpHeaders } from 'node:http';
import { Readable, Writable } from 'node:stream';
import type { PlainExchange } from '../../h2/plain-exchange.ts';
import type { Exchange, HttpClient } from './http-exchange.ts';

/**
 * `serve` is called once something of the body has come, or its end. etcd: a body that is not as
 * long as its head has said is refused, even if nobody wants it.
 */
export function receiveOver(stream: PlainExchange, serve: (exchange: Exchange) => void): void {
  const request = new Http2Request(stream);
  const response = new Http2Response(stream);
  stream.onCancel = () => response.destroy();
  response.once('close', () => request.destroy());
  let isServed = false;
  const begin = (): void => {
    if (isServed) return;
    isServed = true;
    serve({ request, response, client: response, common: [] });
  };
  stream.onMessage = (piece) => {
    if (!request.push(piece)) stream.pause();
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
  /** The first value of each, as Go looks at them. */
  readonly headers: IncomingHttpHeaders = {};
  readonly headersDistinct: Record<string, string[]> = {};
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

/** Of HTTP/1.1 and its connections only. */
const NOT_SENT = /^(connection|keep-alive|transfer-encoding)$/i;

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

  writeHead(status: number, headers: readonly string[]): void {
    const fields: [string, string][] = [];
    for (let i = 0; i < headers.length; i += 2) {
      const name = headers[i] ?? '';
      if (!NOT_SENT.test(name)) fields.push([name.toLowerCase(), headers[i + 1] ?? '']);
    }
    fields.push(['date', new Date().toUTCString()]);
    this.headersSent = true;
    this.#stream.respond(status, fields);
  }

  override _write(piece: Buffer, _encoding: string, done: () => void): void {
    const isWanted = this.#stream.head.method !== 'HEAD';
    if (!isWanted || this.#stream.send(piece)) done();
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
