/** Reads the body of a gateway request, and writes its JSON response or error. */

import type { IncomingMessage } from 'node:http';
import type { Readable, Writable } from 'node:stream';
import { detached } from '../../base/copy-pool.ts';
import { Code, type EtcdError, errors } from '../../base/errors.ts';
import { ReassemblyBuffer, requestMemory } from '../../base/flow/memory-budget.ts';
import type { CallAccount, Held } from '../../base/flow/response-memory.ts';
import { limits } from '../../base/limits.ts';
import { contiguous, type Message, partsOf } from '../../base/message.ts';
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
  readonly account: CallAccount;
  /** Headers to add to any response, as alternating names and values. */
  readonly common: readonly string[];
  /** Whether error bodies have only the fields of etcd 3.7, and not those of older versions. */
  readonly isStrict?: boolean | undefined;
  /**
   * The user from the client certificate, which applies if the request has no token. It is ''
   * without --ext-gateway-cert-auth.
   */
  readonly certificateUser?: string | undefined;
  /** Whether this member is a learner that has caught up in order to serve the request. */
  readonly mayUseLearner?: boolean | undefined;
}

/**
 * Responds with a protobuf message of the given type as JSON. For a large message it returns a
 * promise that resolves when writing is done, and otherwise `null`.
 */
export function sendMessage(
  exchange: Exchange,
  type: string,
  message: Message,
): Promise<void> | null {
  const { response, common, account } = exchange;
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
    const parts = droppedWhenRead(account, partsOf(message).map(account.hold, account));
    return writeChunks(exchange, jsonChunks(type, { parts, length: message.length }));
  }
  const text = jsonFromWire(type, contiguous(message));
  const bytes = Buffer.byteLength(text);
  response.writeHead(200, [...headers, 'Content-Length', String(bytes)]);
  // ASCII text can be written as latin1, which skips UTF-8 encoding.
  endResponse(exchange, text, bytes === text.length ? 'latin1' : 'utf8');
  return null;
}

function* droppedWhenRead(account: CallAccount, pieces: Held[]): Generator<Uint8Array> {
  pieces.reverse();
  for (let held = pieces.pop(); held !== undefined; held = pieces.pop()) {
    yield held.piece;
    account.drop(held);
  }
}

async function writeChunks(exchange: Exchange, chunks: Iterable<Buffer>): Promise<void> {
  const { response, account } = exchange;
  response.once('close', () => account.close());
  for (const chunk of chunks) {
    await written(exchange, chunk);
    // Always yield, because a fast client may never cause backpressure.
    await yieldToLoop();
    if (response.destroyed) return;
  }
  response.end();
}

/** Writes `chunk`, and counts it in the call's account until it has been sent. */
export function writeCounted(
  { response, account }: Exchange,
  chunk: Uint8Array,
  onSent?: () => void,
): void {
  const held = account.hold(detached(chunk));
  response.write(held.piece, () => {
    account.drop(held);
    onSent?.();
  });
}

/**
 * Writes `chunk` and charges it to the call's memory account. Resolves when the chunk has been
 * sent, or the response has closed.
 */
function written(exchange: Exchange, chunk: Uint8Array): Promise<void> {
  return new Promise((resolve) => {
    exchange.response.once('close', resolve);
    writeCounted(exchange, chunk, () => {
      exchange.response.off('close', resolve);
      resolve();
    });
  });
}

export function endResponse(
  exchange: Exchange,
  body: string | Uint8Array,
  encoding: BufferEncoding = 'utf8',
): void {
  const { response } = exchange;
  if (body.length <= limits.socketBufferBytes && response.writableLength === 0) {
    response.end(body, encoding);
    return;
  }
  // End the response only after its body has been sent. At shutdown, `node:http` closes the
  // connection of an ended response even if bytes are still unsent.
  const bytes = typeof body === 'string' ? Buffer.from(body, encoding) : body;
  writeCounted(exchange, bytes, () => response.end());
}

/** Charges a stream's unsent lines to its call's memory account, and reports when they drain. */
export class UnsentLines {
  readonly #account: CallAccount;
  readonly #stream: Writable;
  readonly #waiting: (() => void)[] = [];

  constructor(account: CallAccount, stream: Writable) {
    this.#account = account;
    this.#stream = stream;
  }

  /**
   * Sends `piece` through the given `write` function, which must call `done` once it is sent. A
   * piece that overfills the socket's buffer is charged to the account until then.
   */
  write(piece: string | Buffer, write: (piece: string | Buffer, done: () => void) => void): void {
    const isCovered = this.#stream.writableLength + piece.length <= limits.socketBufferBytes;
    if (isCovered) return write(piece, this.#onSent);
    const bytes = typeof piece === 'string' ? detached(Buffer.from(piece)) : piece;
    const held = this.#account.hold(bytes);
    write(bytes, () => {
      this.#account.drop(held);
      this.#onSent();
    });
  }

  readonly #onSent = (): void => {
    if (this.#waiting.length === 0 || this.#stream.destroyed) return;
    if (this.#stream.writableLength > limits.streamTightBytesMax) return;
    for (const fn of this.#waiting.splice(0)) fn();
  };

  /**
   * Calls `fn` once the unsent lines have drained. Unlike the 'drain' event, this does not depend
   * on the stream's high-water mark.
   */
  onDrain(fn: () => void): void {
    this.#waiting.push(fn);
  }
}

export function sendError(exchange: Exchange, error: EtcdError): void {
  const { response, common, isStrict } = exchange;
  if (response.destroyed || response.headersSent) return;
  const text = JSON.stringify(errorBody(error, isStrict));
  const headers = [...common, 'Content-Type', JSON_TYPE];
  if (error.code === Code.UNAUTHENTICATED) headers.push('WWW-Authenticate', error.message);
  headers.push('Content-Length', String(Buffer.byteLength(text)));
  response.writeHead(httpStatus(error.code), headers);
  endResponse(exchange, text);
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
    else parts.add(chunk, announced <= bytesMax ? announced : undefined);
  });
  request.on('end', () => {
    if (bytes > bytesMax) done(oversized(bytes, requestBytesMax + limits.grpcOverheadBytes));
    else if (parts === null) done(whole);
    else done(parts.isEvicted ? errors.overloaded : parts.take());
  });
}

/**
 * Destroys the request when its client disconnects. `node:http` does not do that if the response
 * has ended before the request body, so the partial body would stay charged to the memory budget.
 */
export function closeWithClient({ request, client }: Exchange): void {
  if (request.destroyed) return;
  const close = (): void => void request.destroy();
  client.once('close', close);
  request.once('close', () => client.off('close', close));
}

const NO_BODY = Buffer.alloc(0);
