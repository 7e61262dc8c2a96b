/**
 * Streams over the JSON gateway: requests are the JSON values of the body, and every answer is a
 * line of its own, in a chunk of its own.
 */

import { Code, EtcdError, errors } from '../../base/errors.ts';
import { Assembly, requestMemory } from '../../base/memory-budget.ts';
import { jsonFromWire } from '../../codec/json.ts';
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
import { answerError, type Exchange, JSON_TYPE, readBody } from './http-exchange.ts';

export interface StreamDeps {
  /** etcd: a call of the gateway is a gRPC call, and counts as one. */
  readonly calls: Calls;
  readonly requestBytesMax: number;
  readonly deadlines: Deadlines;
}

/** Where the lines of a stream go. */
export interface LineSink {
  send(line: string): void;
  /** Bytes accepted and not yet taken by the network. */
  readonly bufferedBytes: number;
  onDrain(fn: () => void): void;
  /** Nothing follows; `null` means OK. */
  end(error: EtcdError | null): void;
}

/** One request, which is the body; many answers. */
export function answerServerStream(
  deps: StreamDeps,
  method: StreamMethod,
  exchange: Exchange,
  timeoutMs: number | null,
): void {
  const caller = new HttpCaller(exchange.request, exchange.client);
  const ask = (body: Buffer | EtcdError): void => {
    const request = requestFromJson(deps, method, body);
    const stream = openStream(deps, method, caller, httpLines(exchange));
    deps.deadlines.add(timeoutMs, exchange.response, () => stream.end(errors.deadlineExceeded));
    stream.message(request);
    stream.halfClose();
  };
  const refuse = (error: EtcdError): void => answerError(exchange, error);
  readBody(deps.requestBytesMax, exchange.request, (body) => {
    if (!caller.cancelled) deps.calls.boundary.call(method.path, () => ask(body), refuse);
  });
}

export function answerBidi(
  deps: StreamDeps,
  method: StreamMethod,
  exchange: Exchange,
  timeoutMs: number | null,
): void {
  const { request } = exchange;
  const caller = new HttpCaller(request, exchange.client);
  const stream = openStream(deps, method, caller, httpLines(exchange));
  deps.deadlines.add(timeoutMs, exchange.response, () => stream.end(errors.deadlineExceeded));
  const requests = new JsonRequests(deps, method, stream);
  request.on('data', (chunk: Buffer) => requests.push(chunk));
  request.on('end', () => requests.end());
  request.once('close', () => requests.close());
}

/**
 * The requests within a body that grows.
 *
 * etcd: what is no request ends the requests, not the answers.
 */
export class JsonRequests {
  readonly #deps: StreamDeps;
  readonly #method: MethodSchema;
  readonly #stream: StreamCall;
  /** The beginning of one that has not arrived as a whole. */
  readonly #begun: Assembly;
  readonly #splitter: JsonSplitter;
  #over = false;

  constructor(deps: StreamDeps, method: MethodSchema, stream: StreamCall) {
    this.#deps = deps;
    this.#method = method;
    this.#stream = stream;
    this.#begun = new Assembly(requestMemory, () => stream.end(errors.overloaded));
    this.#splitter = new JsonSplitter(textBytesMax(deps.requestBytesMax), this.#begun);
  }

  push(bytes: Buffer): void {
    if (this.#over) return;
    this.#take(() => this.#splitter.push(bytes));
  }

  /** Nobody is left who could send more. */
  close(): void {
    this.#over = true;
    this.#begun.clear();
  }

  /** There is no more. */
  end(): void {
    if (this.#over) return;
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
      const isNoRequest = error instanceof MalformedText || error instanceof DecodeError;
      if (isNoRequest) this.#halfClose();
      else this.#stream.end(error);
    }
  }

  #halfClose(): void {
    if (this.#over) return;
    this.close();
    this.#stream.halfClose();
  }
}

/** A stream whose answers leave as lines of text. */
export function openStream(
  { calls }: StreamDeps,
  method: StreamMethod,
  caller: Caller,
  sink: LineSink,
): StreamCall {
  return new StreamCall(calls, method, caller, {
    get bufferedBytes() {
      return sink.bufferedBytes;
    },
    send: (message) => sink.send(resultLine(method.response.type, message)),
    onDrain: (fn) => sink.onDrain(fn),
    end: (error) => sink.end(error),
  });
}

/** Limit: a line is one string, of which V8 allows 512 MiB. */
function resultLine(type: string, message: Uint8Array): string {
  try {
    return `{"result":${jsonFromWire(type, message)}}\n`;
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    throw new EtcdError(
      Code.RESOURCE_EXHAUSTED,
      'etcdserver: response is too large for a JSON stream; use gRPC, or a watch with "fragment"',
    );
  }
}

/**
 * etcd: the head of the answer waits for the first line, and an answer without lines has no type.
 */
function httpLines({ response, common }: Exchange): LineSink {
  const start = (): void => {
    if (response.headersSent) return;
    const headers = ['Content-Type', JSON_TYPE, 'Grpc-Metadata-Content-Type', 'application/grpc'];
    response.writeHead(200, [...common, ...headers]);
  };
  return {
    send(line) {
      if (response.destroyed) return;
      start();
      response.write(line);
    },
    get bufferedBytes() {
      return response.writableLength;
    },
    onDrain(fn) {
      response.once('drain', fn);
    },
    end(error) {
      if (response.destroyed) return;
      if (error === null) {
        if (!response.headersSent) response.writeHead(200, [...common]);
        response.end();
        return;
      }
      if (!response.headersSent) {
        response.writeHead(httpStatus(error.code), [...common, 'Content-Type', JSON_TYPE]);
      }
      response.end(`${JSON.stringify({ error: streamErrorBody(error) })}\n`);
    },
  };
}
