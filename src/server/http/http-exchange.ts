/** One exchange of the JSON gateway: the body in, a JSON answer or an error out. */

import type { IncomingMessage } from 'node:http';
import type { Readable, Writable } from 'node:stream';
import { Code, type EtcdError, errors } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { Assembly, answerMemory, requestMemory } from '../../base/memory-budget.ts';
import { jsonFromWire, jsonPieces } from '../../codec/json.ts';
import { breathe } from '../../platform/clock.ts';
import { errorBody, httpStatus, oversized } from './gateway-errors.ts';
import { textBytesMax } from './gateway-request.ts';

export const JSON_TYPE = 'application/json';

/** What is asked of a request, by whichever HTTP it came: Node's has it. */
export interface HttpRequest
  extends Readable,
    Pick<IncomingMessage, 'method' | 'url' | 'headers' | 'headersDistinct'> {}

export interface HttpResponse extends Writable {
  readonly headersSent: boolean;
  /** `headers` are names and values in turn. */
  writeHead(status: number, headers: string[]): unknown;
}

/** Who asks. It is closed when its connection is, or its part of one. */
export interface HttpClient extends Pick<Writable, 'destroyed' | 'once' | 'off'> {
  /** `host:port`. */
  readonly peer: string;
  readonly isSecure: boolean;
  /** In its certificate, where that makes it a user; otherwise ''. */
  readonly commonName: string;
}

/** A request and what answers it. */
export interface Exchange {
  readonly request: HttpRequest;
  readonly response: HttpResponse;
  readonly client: HttpClient;
  /** Headers of every answer, as names and values in turn. */
  readonly common: readonly string[];
}

/**
 * Answers with the JSON form of a message of that type. The promise is for a long one, of which
 * some is still to be written.
 */
export function answerMessage(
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
    return writePieces(response, type, message);
  }
  const text = jsonFromWire(type, message);
  const bytes = Buffer.byteLength(text);
  response.writeHead(200, [...headers, 'Content-Length', String(bytes)]);
  // Text that is ASCII is copied without being converted.
  response.end(text, bytes === text.length ? 'latin1' : 'utf8');
  if (response.writableLength > 0) holdUntilTaken(response, bytes);
  return null;
}

/** A long text is made as fast as its client takes it, in turns with other work. */
async function writePieces(
  response: HttpResponse,
  type: string,
  message: Uint8Array,
): Promise<void> {
  let left = message.length;
  const hold = holdUntilTaken(response, left);
  for (const piece of jsonPieces(type, message)) {
    if (!response.write(piece)) await roomIn(response);
    // There may be room at once, again and again.
    await breathe();
    if (response.destroyed) return;
    // Base64 is a third longer than its bytes.
    left = Math.max(1, left - (3 * piece.length) / 4);
    hold(left);
  }
  response.end();
}

/** Or it is over. */
function roomIn(response: HttpResponse): Promise<void> {
  return new Promise((resolve) => {
    const done = (): void => {
      response.off('drain', done).off('close', done);
      resolve();
    };
    response.on('drain', done).on('close', done);
  });
}

/** The answer counts with all others that wait for their clients. */
function holdUntilTaken(response: HttpResponse, bytes: number): (bytes: number) => void {
  const hold = answerMemory.share(() => response.destroy());
  hold(bytes);
  response.once('close', () => hold(0));
  return hold;
}

export function answerError({ response, common }: Exchange, error: EtcdError): void {
  if (response.destroyed || response.headersSent) return;
  const text = JSON.stringify(errorBody(error));
  const headers = [...common, 'Content-Type', JSON_TYPE];
  if (error.code === Code.UNAUTHENTICATED) headers.push('WWW-Authenticate', error.message);
  headers.push('Content-Length', String(Buffer.byteLength(text)));
  response.writeHead(httpStatus(error.code), headers);
  response.end(text);
}

/**
 * Hears the whole body once, or why it is refused. Of what is too large nothing is kept, but it is
 * read to its end: a client that still writes would not read the answer.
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
  let parts: Assembly | null = null;
  request.on('data', (chunk: Buffer) => {
    bytes += chunk.length;
    if (chunk.length === announced) {
      whole = chunk;
      return;
    }
    if (parts === null) {
      parts = new Assembly(requestMemory);
      request.once('close', () => parts?.clear());
    }
    if (bytes > bytesMax) parts.clear();
    else parts.add(chunk);
  });
  request.on('end', () => {
    if (bytes > bytesMax) done(oversized(bytes, requestBytesMax + limits.grpcOverheadBytes));
    else if (parts === null) done(whole);
    else done(parts.isLost ? errors.overloaded : parts.take());
  });
}

const NO_BODY = Buffer.alloc(0);
