/** One gRPC call on an HTTP/2 stream: its messages and its status. */

import type { Stop } from '../../../base/ports.ts';
import { ClientError, type Peer } from '../../../client/errors.ts';
import type { ChannelStream, StreamListener } from '../../../client/runtime.ts';
import { goQuoteBytes } from '../../../config/go-text.ts';
import { ErrorCode } from '../../../h2/frames.ts';
import type { HeaderField } from '../../../h2/hpack-static-table.ts';
import { systemClock } from '../../../platform/clock.ts';
import { type Failure, unsentFailure } from './failures.ts';
import { httpFailure, isInformational, malformation, statusOf } from './response-fields.ts';
import type { Session } from './session.ts';
import { type Headers, Stream, type StreamEvents } from './stream.ts';

const PREFIX_BYTES = 5;
/** Limit: how much of a non-gRPC response body is quoted in the error. */
const BODY_BYTES_MAX = 1024;

export class Call implements ChannelStream, StreamEvents {
  readonly #listener: StreamListener;
  readonly #bytesMax: number;
  readonly #peer: Peer | null;
  readonly #stream = new Stream(this);
  /** Undelivered data. Limit: one message, plus the flow-control window while paused. */
  #chunks: Buffer[] = [];
  #bytes = 0;
  /**
   * How many bytes must be buffered before parsing continues: the size of gRPC's length prefix,
   * plus the message's size once that is known.
   */
  #needed = PREFIX_BYTES;
  #hasHeaders = false;
  /** Set if the response is not gRPC. */
  #httpFailure: Failure | null = null;
  #body = '';
  /** The call's final status: null for OK, and undefined while the server may send more. */
  #status: Failure | null | undefined;
  #isPaused = false;
  #isOver = false;

  constructor(listener: StreamListener, bytesMax: number, peer: Peer | null) {
    this.#listener = listener;
    this.#bytesMax = bytesMax;
    this.#peer = peer;
  }

  start(session: Session | null, headers: Headers): void {
    if (session?.takesCalls) session.open(this.#stream, headers);
    else systemClock.defer(() => this.onReset(unsentFailure(null)));
  }

  send(request: Uint8Array, onSent?: Stop): void {
    const framed = Buffer.allocUnsafe(PREFIX_BYTES + request.length);
    framed.set(request, framed.writeUInt32BE(request.length, framed.writeUInt8(0)));
    this.#stream.write(framed, onSent);
  }

  halfClose(): void {
    this.#stream.end();
  }

  cancel(): void {
    this.#isOver = true;
    this.#stream.close();
  }

  pause(): void {
    this.#isPaused = true;
  }

  resume(): void {
    if (!this.#isPaused) return;
    this.#isPaused = false;
    systemClock.defer(() => this.#deliver());
  }

  onHeaders(fields: readonly HeaderField[], isLast: boolean): void {
    const problem = malformation(fields, !this.#hasHeaders, isLast);
    if (problem !== null) return this.#finish(internal(problem), ErrorCode.PROTOCOL_ERROR);
    if (isInformational(fields)) return;
    if (this.#httpFailure !== null) return this.onEnd();
    if (!this.#hasHeaders) this.#httpFailure = httpFailure(fields);
    this.#hasHeaders = true;
    if (isLast) this.#finish(this.#httpFailure ?? statusOf(fields));
  }

  onData(chunk: Buffer): void {
    if (!this.#hasHeaders) {
      this.#finish(internal('received DATA before the response headers'), ErrorCode.PROTOCOL_ERROR);
    } else if (this.#httpFailure === null) {
      // A frame with only padding adds no chunk, but must still replenish the window.
      if (chunk.length > 0) this.#chunks.push(chunk);
      this.#bytes += chunk.length;
      this.#deliver();
    } else {
      this.#body += chunk.toString('latin1', 0, BODY_BYTES_MAX - this.#body.length);
      if (this.#body.length === BODY_BYTES_MAX) this.onEnd();
    }
  }

  onEnd(): void {
    this.onReset(internal('server closed the stream without sending trailers'));
  }

  onReset(failure: Failure): void {
    const http = this.#httpFailure;
    // Once response headers have arrived, the server has seen the request, so it is not unsent.
    if (http === null) this.#finish(this.#hasHeaders ? { ...failure, isUnsent: false } : failure);
    else this.#finish({ ...http, text: `${http.text}\ndata: ${goQuoteBytes(this.#body)}` });
  }

  #finish(status: Failure | null, reset?: ErrorCode): void {
    this.#status = status;
    this.#stream.close(reset);
    this.#deliver();
  }

  #deliver(): void {
    while (!this.#isPaused && !this.#isOver && this.#bytes >= this.#needed) this.#takeMessage();
    if (this.#isPaused || this.#isOver) return;
    if (this.#status === undefined) this.#stream.replenish();
    else if (this.#status !== null || this.#bytes === 0) this.#end(this.#status);
    else this.#end(internal('unexpected EOF'));
  }

  #takeMessage(): void {
    // Chunks are concatenated only when the length prefix or the whole message has arrived.
    let [bytes = Buffer.alloc(0)] = this.#chunks;
    if (bytes.length < this.#needed) {
      bytes = Buffer.concat(this.#chunks);
      this.#chunks = [bytes];
    }
    const length = bytes.readUInt32BE(1);
    const end = PREFIX_BYTES + length;
    if (bytes[0] === 1) {
      this.#end(internal('grpc: compressed flag set with identity or empty encoding'));
    } else if (bytes[0] !== 0) {
      this.#end(internal(`grpc: received unexpected payload format ${bytes[0]}`));
    } else if (length > this.#bytesMax) {
      const text = `grpc: received message larger than max (${length} vs. ${this.#bytesMax})`;
      this.#end({ code: 'RESOURCE_EXHAUSTED', text });
    } else if (bytes.length < end) {
      this.#needed = end;
    } else {
      if (bytes.length === end) this.#chunks.shift();
      else this.#chunks[0] = bytes.subarray(end);
      this.#bytes -= end;
      this.#needed = PREFIX_BYTES;
      this.#listener.message(bytes.subarray(PREFIX_BYTES, end));
    }
  }

  #end(failure: Failure | null): void {
    this.cancel();
    this.#listener.end(failure && new ClientError({ ...failure, peer: this.#peer }));
  }
}

function internal(text: string): Failure {
  return { code: 'INTERNAL', text };
}
