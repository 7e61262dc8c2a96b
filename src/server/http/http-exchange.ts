/** Reads the body of a gateway request, and writes its JSON response or error. */

import type { IncomingMessage } from 'node:http';
import type { Readable, Writable } from 'node:stream';
import { Code, type EtcdError, errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import {
  type Hold,
  ReassemblyBuffer,
  requestMemory,
  responseMemory,
} from '../../base/memory-budget.ts';
import { jsonChunks, jsonFromWire } from '../../codec/json.ts';
import { yieldToLoop } from '../../platform/clock.ts';
import { errorBody, httpStatus, oversized } from './gateway-errors.ts';
import { textBytesMax } from './gateway-request.ts';

export const JSON_TYPE = 'application/json';

/** The subset of Node's `IncomingMessage` that both HTTP/1.1 and HTTP/2 requests provide. */
export interface HttpRequest
  extends Readable,
    Pick<IncomingMessage, 'method' | 'url' | 'headers' | 'headersDistinct'> {}

interface HttpResponse extends Writable {
  readonly headersSent: boolean;
  /** `headers` is a flat list of alternating names and values. */
  writeHead(status: number, headers: string[]): unknown;
}

/** The client of a request. It emits 'close' when its connection or HTTP/2 stream closes. */
export interface HttpClient extends Pick<Writable, 'destroyed' | 'once' | 'off'> {
  /** The client's `host:port`. */
  readonly peer: string;
  readonly isSecure: boolean;
  /** The common name of the client's certificate if it identifies a user, otherwise ''. */
  readonly commonName: string;
  /**
   * Calls `fn` when the client has closed its side of an HTTP/1.1 connection, which Go takes for a
   * cancellation. The client may still read the response. A later call replaces `fn`.
   */
  whenHalfClosed(fn: () => void): void;
}

export interface Exchange {
  readonly request: HttpRequest;
  readonly response: HttpResponse;
  readonly client: HttpClient;
  /** Headers to add to any response, as alternating names and values. */
  readonly common: readonly string[];
  /** Errors have only the fields of etcd 3.7. */
  readonly isStrict?: boolean | undefined;
  /** The gateway's user if there is no token. It is '' without --ext-gateway-cert-auth. */
  readonly certificateUser?: string | undefined;
}

/**
 * Responds with a protobuf message of the given type as JSON. For a large message it returns a
 * promise that resolves when writing is done, and otherwise `null`.
 */
export function sendMessage(
  { response, common }: Exchange,
  type: string,
  message: Uint8Array,
): Promise<void> | null {
  if (response.destroyed || response.headersSent) return null;
  const headers = [
    ...common,
    'Content-Type',
    JSON_TYPE,
    'Grpc-Metadata-Content-Type',
    'application/grpc',
  ];
  if (message.length > limits.jsonWholeBytesMax) {
    response.writeHead(200, headers);
    return writeChunks(response, type, message);
  }
  const text = jsonFromWire(type, message);
  const bytes = Buffer.byteLength(text);
  response.writeHead(200, [...headers, 'Content-Length', String(bytes)]);
  // ASCII text can be written as latin1, which skips UTF-8 encoding.
  endResponse(response, text, bytes === text.length ? 'latin1' : 'utf8');
  return null;
}

async function writeChunks(
  response: HttpResponse,
  type: string,
  message: Uint8Array,
): Promise<void> {
  const hold = chargeUntilClosed(response, message.length);
  for (const chunk of jsonChunks(type, message)) {
    if (!response.write(chunk)) await drainedOrClosed(response);
    // Always yield, because a fast client may never cause backpressure.
    await yieldToLoop();
    if (response.destroyed) return;
    hold(message.length, chunk.length);
  }
  response.end();
}

function drainedOrClosed(response: HttpResponse): Promise<void> {
  return new Promise((resolve) => {
    const done = (): void => {
      response.off('drain', done).off('close', done);
      resolve();
    };
    response.on('drain', done).on('close', done);
  });
}

/** Charges the response to `responseMemory` until it closes. Eviction destroys the response. */
function chargeUntilClosed(response: HttpResponse, bytes: number): Hold {
  const hold = responseMemory.share(() => response.destroy());
  hold(bytes);
  response.once('close', () => hold(0));
  return hold;
}

/** Ends the response with `body`, and charges what the client has not read to `responseMemory`. */
export function endResponse(
  response: HttpResponse,
  body: string | Uint8Array,
  encoding: BufferEncoding = 'utf8',
): void {
  response.end(body, encoding);
  if (response.writableLength > 0) chargeUntilClosed(response, response.writableLength);
}

/** Charges the unsent bytes of a stream to `responseMemory`. Eviction destroys the stream. */
export class UnsentBytes {
  readonly #stream: Writable;
  readonly #hold: Hold;
  #waiting: (() => void)[] = [];
  #isClosed = false;

  constructor(stream: Writable) {
    this.#stream = stream;
    this.#hold = responseMemory.share(() => stream.destroy());
    stream.on('drain', this.count).once('close', () => {
      this.#isClosed = true;
      this.#hold(0);
    });
  }

  /** Call it after each write, and when a write has completed. */
  readonly count = (): void => {
    if (this.#isClosed || this.#stream.destroyed) return;
    const bytes = this.#stream.writableLength;
    const isDrained = bytes < limits.socketBufferBytes;
    this.#hold(isDrained ? 0 : bytes);
    if (isDrained && this.#waiting.length > 0) for (const fn of this.#waiting.splice(0)) fn();
  };

  /** Unlike the 'drain' event, this does not depend on the stream's high-water mark. */
  onDrain(fn: () => void): void {
    this.#waiting.push(fn);
  }
}

export function sendError({ response, common, isStrict }: Exchange, error: EtcdError): void {
  if (response.destroyed || response.headersSent) return;
  const text = JSON.stringify(errorBody(error, isStrict));
  const headers = [...common, 'Content-Type', JSON_TYPE];
  if (error.code === Code.UNAUTHENTICATED) headers.push('WWW-Authenticate', error.message);
  headers.push('Content-Length', String(Buffer.byteLength(text)));
  response.writeHead(httpStatus(error.code), headers);
  endResponse(response, text);
}

/**
 * Calls `done` once with the whole body or an error. An oversized body is discarded but still read
 * to the end, because a client that is still writing would not read the response.
 */
export function readBody(
  requestBytesMax: number,
  request: HttpRequest,
  done: (body: Buffer | EtcdError) => void,
): void {
  const bytesMax = textBytesMax(requestBytesMax);
  const announced = Number(request.headers['content-length']);
  let bytes = 0;
  let whole: Buffer = NO_BODY;
  let parts: ReassemblyBuffer | null = null;
  request.on('data', (chunk: Buffer) => {
    bytes += chunk.length;
    if (chunk.length === announced) {
      whole = chunk;
      return;
    }
    if (parts === null) {
      parts = new ReassemblyBuffer(requestMemory);
      request.once('close', () => parts?.clear());
    }
    if (bytes > bytesMax) parts.clear();
    else parts.add(chunk);
  });
  request.on('end', () => {
    if (bytes > bytesMax) done(oversized(bytes, requestBytesMax + limits.grpcOverheadBytes));
    else if (parts === null) done(whole);
    else done(parts.isEvicted ? errors.overloaded : parts.take());
  });
}

/**
 * For a request whose response can end before its body does. `node:http` would not close it when
 * the client disconnects, and its partial body would stay in the memory budget.
 */
export function closeWithClient({ request, client }: Exchange): void {
  if (request.destroyed) return;
  const close = (): void => void request.destroy();
  client.once('close', close);
  request.once('close', () => client.off('close', close));
}

const NO_BODY = Buffer.alloc(0);
