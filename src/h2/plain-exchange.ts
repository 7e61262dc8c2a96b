/**
 * The transport's interface for non-gRPC requests, and the reader for their bodies. As with gRPC
 * calls, handlers are set before any data arrives, and sends are ignored once `cancelled` is true.
 */

import { Code } from '../base/errors.ts';
import type { GrpcCall } from './grpc-call.ts';
import type { MessageReader, MessageSink } from './message-reader.ts';
import type { PlainHead } from './request-head.ts';

type Shared = 'peer' | 'commonName' | 'cancelled' | 'onHalfClose' | 'onCancel' | 'onDrain';

export interface PlainExchange
  extends Pick<GrpcCall, Shared | 'account' | 'bufferedBytes' | 'send' | 'pause' | 'resume'> {
  readonly head: PlainHead;
  /** Called with each chunk of the request body. */
  onMessage: (data: Uint8Array) => void;
  /** Sends the response headers. Call it once, before `send`. */
  respond(status: number, fields: readonly (readonly [name: string, value: string])[]): void;
  finish(): void;
  /** Aborts the response with RST_STREAM. */
  reset(): void;
}

/** Passes on the chunks of a request body, and checks their total against Content-Length. */
export class BodyReader implements Pick<MessageReader, 'insideMessage' | 'clear' | 'read'> {
  /** Bytes still expected, or `null` without a Content-Length. */
  #left: number | null;

  constructor({ fields }: PlainHead) {
    const length = fields.find(({ name }) => name === 'content-length');
    this.#left = length === undefined ? null : Number(length.value);
  }

  get insideMessage(): boolean {
    return this.#left !== null && this.#left !== 0;
  }

  clear(): void {
    this.#left = null;
  }

  read(chunk: Buffer, start: number, end: number, sink: MessageSink): void {
    if (this.#left !== null) this.#left -= end - start;
    if (this.#left !== null && this.#left < 0) sink.onBadMessage(Code.INTERNAL, 'too long');
    else if (end > start) sink.onBytes(chunk.subarray(start, end));
  }
}
