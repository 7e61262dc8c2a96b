/**
 * Streaming calls over the JSON gateway. Each JSON value in the request body is one request. Each
 * response is one line, sent in its own HTTP chunk.
 */

import { ServerResponse } from 'node:http';
import type { Writable } from 'node:stream';
import { type EtcdError, errors } from '../../base/errors.ts';
import { ReassemblyBuffer, requestMemory } from '../../base/flow/memory-budget.ts';
import { afterPromises } from '../../base/host.ts';
import { JsonSplitter } from '../../codec/json-splitter.ts';
import type { MethodSchema } from '../../codec/schema.ts';
import { DecodeError } from '../../codec/wire.ts';
import type { Caller } from '../calls/access.ts';
import { type Calls, StreamCall } from '../calls/calls.ts';
import type { StreamMethod } from '../calls/rpc.ts';
import type { Deadlines } from '../front/http-deadlines.ts';
import { httpStatus, streamErrorBody } from './gateway-errors.ts';
import { MalformedText, requestFromJson, textBytesMax } from './gateway-request.ts';
import { HttpCaller } from './http-caller.ts';
import {
  closeWithClient,
  type Exchange,
  endResponse,
  JSON_TYPE,
  readBody,
  sendError,
  UnsentLines,
} from './http-exchange.ts';
import { JsonLines, type LineSink } from './json-lines.ts';

/** The buffer in which Go's HTTP server gathers a chunk. */
const ETCD_BUFFER_BYTES = 2048;

export interface StreamDeps {
  /** As in etcd, gateway calls are run and counted as gRPC calls. */
  readonly calls: Calls;
  readonly requestBytesMax: number;
  readonly deadlines: Deadlines;
}

/** Serves a server-streaming method. The body is its single request. */
export function serveServerStream(
  deps: StreamDeps,
  method: StreamMethod,
  exchange: Exchange,
  timeoutMs: number | null,
): void {
  const caller = new HttpCaller(exchange.request, exchange);
  const invoke = (body: Buffer | EtcdError): void => {
    const request = requestFromJson(deps, method, body);
    const stream = openStream(deps, method, caller, httpLines(exchange));
    deps.deadlines.add(timeoutMs, exchange.response, () => stream.end(errors.deadlineExceeded));
    stream.message(request);
    stream.halfClose();
    exchange.client.whenHalfClosed(() => stream.end(errors.contextCanceled));
  };
  const refuse = (error: EtcdError): void => sendError(exchange, error);
  readBody(deps.requestBytesMax, exchange.request, (body) => {
    if (!caller.cancelled) deps.calls.boundary.call(method.path, () => invoke(body), refuse);
  });
}

export function serveBidi(
  deps: StreamDeps,
  method: StreamMethod,
  exchange: Exchange,
  timeoutMs: number | null,
): void {
  const { request } = exchange;
  const caller = new HttpCaller(request, exchange);
  const stream = openStream(deps, method, caller, httpLines(exchange));
  deps.deadlines.add(timeoutMs, exchange.response, () => stream.end(errors.deadlineExceeded));
  const requests = new JsonRequests(deps, method, stream);
  request.on('data', (chunk: Buffer) => requests.push(chunk));
  request.on('end', () => requests.end());
  request.once('close', () => requests.close());
  exchange.response.once('finish', () => closeWithClient(exchange));
  exchange.client.whenHalfClosed(() => stream.end(errors.contextCanceled));
}

/**
 * Parses requests incrementally from a streaming body.
 *
 * As in etcd, malformed input half-closes the stream, and responses continue.
 */
export class JsonRequests {
  readonly #deps: StreamDeps;
  readonly #method: MethodSchema;
  readonly #stream: StreamCall;
  readonly #partial: ReassemblyBuffer;
  readonly #splitter: JsonSplitter;
  #isClosed = false;

  constructor(deps: StreamDeps, method: MethodSchema, stream: StreamCall) {
    this.#deps = deps;
    this.#method = method;
    this.#stream = stream;
    this.#partial = new ReassemblyBuffer(requestMemory, () => stream.end(errors.overloaded));
    this.#splitter = new JsonSplitter(textBytesMax(deps.requestBytesMax), this.#partial);
  }

  push(bytes: Buffer): void {
    if (this.#isClosed) return;
    this.#take(() => this.#splitter.push(bytes));
  }

  close(): void {
    this.#isClosed = true;
    this.#partial.clear();
  }

  /** Handles the end of the body: parses the remaining input and half-closes the stream. */
  end(): void {
    if (this.#isClosed) return;
    const rest = this.#splitter.end();
    this.#take(() => (rest === null ? [] : [rest]));
    this.#halfClose();
  }

  #take(values: () => readonly Buffer[]): void {
    try {
      for (const value of values()) {
        this.#stream.message(requestFromJson(this.#deps, this.#method, value));
      }
    } catch (error) {
      const isMalformed = error instanceof MalformedText || error instanceof DecodeError;
      if (isMalformed) this.#halfClose();
      else this.#stream.end(error);
    }
  }

  #halfClose(): void {
    if (this.#isClosed) return;
    this.close();
    this.#stream.halfClose();
  }
}

export function openStream(
  { calls }: StreamDeps,
  method: StreamMethod,
  caller: Caller,
  sink: LineSink,
): StreamCall {
  const lines = new JsonLines(method.response.type, caller, sink, (error) => {
    const reported = calls.boundary.toClientError(method.path, error);
    // The service may have ended the call already, after its last response.
    calls.boundary.run(method.path, () => lines.end(reported));
    call.end(reported);
  });
  const call: StreamCall = new StreamCall(calls, method, caller, lines);
  return call;
}

function chunkOf(line: string | readonly Buffer[]): string | readonly (string | Buffer)[] {
  if (typeof line === 'string') return `${Buffer.byteLength(line).toString(16)}\r\n${line}\r\n`;
  return [`${lengthOf(line).toString(16)}\r\n`, ...line, '\r\n'];
}

/** etcd: after a message that fills its buffer, the newline gets a chunk of its own. */
function chunksOfEtcd(line: string | readonly Buffer[]): ReturnType<typeof chunkOf> {
  const pieces = typeof line === 'string' ? [Buffer.from(line)] : line;
  if (lengthOf(pieces) <= ETCD_BUFFER_BYTES) return chunkOf(line);
  const last = pieces.length - 1;
  const message = pieces.map((piece, i) => (i === last ? piece.subarray(0, -1) : piece));
  return [...chunkOf(message), '1\r\n\n\r\n'];
}

function lengthOf(pieces: readonly Buffer[]): number {
  return pieces.reduce((sum, { length }) => sum + length, 0);
}

/** As in etcd, headers are sent with the first line, and an empty response has no Content-Type. */
function httpLines(exchange: Exchange): LineSink {
  const { response, common, isStrict, account } = exchange;
  // Some clients parse each HTTP chunk as a whole line, but `node:http` would send each buffer of a
  // long line as its own chunk. So we frame the chunks and write them to the socket ourselves, and
  // `node:http` writes only the headers and the final chunk.
  const isChunked = response instanceof ServerResponse && response.req.httpVersion === '1.1';
  const target: Writable = isChunked ? response.req.socket : response;
  const frame = isStrict === true ? chunksOfEtcd : chunkOf;
  const unsent = new UnsentLines(account, target);
  const write = (piece: string | Buffer, done: () => void): unknown => target.write(piece, done);
  const uncork = (): void => target.uncork();
  const start = (): void => {
    if (response.headersSent) return;
    const headers = ['Content-Type', JSON_TYPE, 'Grpc-Metadata-Content-Type', 'application/grpc'];
    response.writeHead(200, [...common, ...headers]);
    if (isChunked) response.flushHeaders();
  };
  return {
    send(line) {
      if (response.destroyed || !target.writable) return;
      // Cork the stream, as `node:http` does, so that lines produced together go out in one write.
      if (target.writableCorked === 0) {
        target.cork();
        afterPromises(uncork);
      }
      start();
      const pieces = isChunked ? frame(line) : line;
      if (typeof pieces === 'string') unsent.write(pieces, write);
      else for (const piece of pieces) unsent.write(piece, write);
    },
    get bufferedBytes() {
      return target.writableLength;
    },
    onDrain: (fn) => unsent.onDrain(fn),
    end(error) {
      if (response.destroyed) return;
      if (error === null) {
        if (!response.headersSent) response.writeHead(200, [...common]);
        endResponse(exchange, '');
        return;
      }
      if (!response.headersSent) {
        response.writeHead(httpStatus(error.code), [...common, 'Content-Type', JSON_TYPE]);
      }
      response.end(`${JSON.stringify({ error: streamErrorBody(error, isStrict) })}\n`);
    },
  };
}
