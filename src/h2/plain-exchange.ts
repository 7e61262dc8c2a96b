/**
 * What the transport offers to whoever answers requests that are no calls, and how it reads them.
 * As with calls, the handlers are set before anything arrives, and what is sent once it is
 * `cancelled` goes nowhere.
 */

import { Code } from '../base/errors.ts';
import type { GrpcCall } from './grpc-call.ts';
import type { MessageReader, MessageSink } from './message-reader.ts';
import type { PlainHead } from './request-head.ts';

type Shared = 'peer' | 'commonName' | 'cancelled' | 'onHalfClose' | 'onCancel' | 'onDrain';

export interface PlainExchange extends Pick<GrpcCall, Shared | 'send' | 'pause' | 'resume'> {
  readonly head: PlainHead;
  /** A piece of the body. */
  onMessage: (piece: Uint8Array) => void;
  /** The head of the answer, once, before anything is sent. */
  respond(status: number, fields: readonly (readonly [name: string, value: string])[]): void;
  /** The answer is complete. */
  finish(): void;
  /** Gives it up. */
  reset(): void;
}

/** The body, as it comes. It must be as long as its head has said. */
export class BodyReader implements Pick<MessageReader, 'insideMessage' | 'clear' | 'read'> {
  /** `null` when nothing was said. */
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
