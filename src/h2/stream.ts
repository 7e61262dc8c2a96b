/**
 * One HTTP/2 stream, carrying a gRPC call or a plain request. It turns request bytes into messages,
 * and responses into frames within the stream and connection flow-control windows. Data that cannot
 * be sent yet is queued here and counted in `bufferedBytes`.
 *
 * Invariant: `onCancel` is called at most once, and never after the handler has ended the response.
 * Frame parsing and scheduling between streams belong to the connection.
 */

import { assert, must } from '../base/assert.ts';
import { Code, errors } from '../base/errors.ts';
import { CallAccount, type ConnectionAccount } from '../base/flow/response-memory.ts';
import { limits } from '../base/limits.ts';
import { type Message, Pieces } from '../base/message.ts';
import { ErrorCode } from './frames.ts';
import type { GrpcCall, Metadata } from './grpc-call.ts';
import type { ResponseEncoder } from './hpack-encoder.ts';
import { MessageReader, type MessageSink } from './message-reader.ts';
import { GRPC_PREFIX_BYTES, type Output } from './output.ts';
import { BodyReader, type PlainExchange } from './plain-exchange.ts';
import { type CallHead, CONTENT_TYPE, type PlainHead } from './request-head.ts';
import { SendQueue } from './send-queue.ts';
import { percentEncode } from './status-text.ts';

export interface StreamHost {
  readonly output: Output;
  readonly account: ConnectionAccount;
  readonly encoder: ResponseEncoder;
  readonly peer: string;
  readonly commonName: string;
  readonly messageBytesMax: number;
  readonly callBufferedBytesMax: number;
  /** The connection's send window. Streams decrement it as they send. */
  sendWindow: number;
  /** The peer's SETTINGS_INITIAL_WINDOW_SIZE. A change also applies to open streams. */
  readonly streamWindow: number;
  readonly peerFrameBytesMax: number;
  /** True while the connection's send buffer is full. */
  readonly congested: boolean;
  callWeight(path: string): number;
  /** Called whenever the stream sends HEADERS or DATA. */
  onResponseFrame(): void;
  /** Bytes of queued responses that may still be sent before yielding to the event loop. */
  turnBytes: number;
  /** Request bytes decompressed in the current read; streams add to it. */
  decompressedBytes: number;
  /** Calls the stream's `pump` when the connection can send again. */
  awaitConnection(stream: Stream): void;
  /** Arranges for the stream's `pump` to be called once `streamWindow` has grown. */
  awaitStreamWindow(stream: Stream): void;
  /** Called when `pump` has emptied the stream's queue. */
  onDrained(stream: Stream): void;
  /** Called when the last frame of the response has been written. */
  onFinished(stream: Stream): void;
  /** Sends RST_STREAM and abandons the stream. */
  onReset(stream: Stream, code: ErrorCode): void;
}

/**
 * Each frame uses at least this much of the send budget, `turnBytes`. Otherwise a peer that forces
 * one-byte frames could keep the event loop busy for long.
 */
const FRAME_COST_BYTES = 100;

function ignore(): void {}

export class Stream implements GrpcCall, PlainExchange, MessageSink {
  readonly id: number;
  readonly path: string;
  readonly metadata: Metadata;
  readonly timeoutMs: number | null;
  readonly account: CallAccount;
  truncatedCode: Code = Code.INTERNAL;
  onMessage: (message: Uint8Array) => void = ignore;
  onHalfClose: () => void = ignore;
  onCancel: () => void = ignore;
  onDrain: () => void = ignore;

  /** Monotonic time at which the call is cancelled. */
  deadlineMs = Number.POSITIVE_INFINITY;
  /** True once the peer has sent END_STREAM. */
  remoteClosed: boolean;
  /** The sum of this stream's WINDOW_UPDATE increments, minus the bytes sent. */
  credit = 0;

  readonly #host: StreamHost;
  readonly #responseType: string;
  readonly #reader: Pick<MessageReader, 'insideMessage' | 'clear' | 'read'>;
  /** The headers of a plain HTTP request, or `null` for a gRPC call. */
  readonly #plain: PlainHead | null;
  /**
   * The leading bytes of each framed message to skip: the gRPC prefix for plain HTTP, else none.
   */
  readonly #startOffset: number;
  #receiveWindow: number = limits.h2InitialWindowBytes;
  #paused = false;
  #cancelled = false;
  #headersSent = false;
  /** The status set by `end` or `reply`. It is sent once the queue is empty. */
  #status: { readonly code: Code; readonly message: string } | null = null;
  #finished = false;
  /** The response bytes that wait to be sent, or `null` if there are none. */
  #queue: SendQueue | null = null;

  constructor(host: StreamHost, id: number, head: CallHead | PlainHead, remoteClosed: boolean) {
    this.#host = host;
    this.id = id;
    this.path = head.path;
    const isCall = head.kind === 'call';
    this.metadata = isCall ? head.metadata : NO_METADATA;
    this.timeoutMs = isCall ? head.timeoutMs : null;
    this.#responseType = isCall ? head.responseType : '';
    this.#plain = isCall ? null : head;
    this.#startOffset = isCall ? 0 : GRPC_PREFIX_BYTES;
    this.account = new CallAccount(host.account, this, head.path);
    this.#reader = isCall
      ? new MessageReader(host.messageBytesMax, head.encoding, () =>
          this.onBadMessage(errors.overloaded.code, errors.overloaded.message),
        )
      : new BodyReader(head);
    this.remoteClosed = remoteClosed;
  }

  /** The stream's memory cost relative to a watch stream. A plain request adds two Node streams. */
  get weight(): number {
    return this.#plain === null ? this.#host.callWeight(this.path) : 4;
  }

  get head(): PlainHead {
    return must(this.#plain, 'a non-gRPC request');
  }

  /** The stream's send window. It can be negative after the peer lowers the initial window size. */
  get sendWindow(): number {
    return this.#host.streamWindow + this.credit;
  }

  get peer(): string {
    return this.#host.peer;
  }

  get commonName(): string {
    return this.#host.commonName;
  }

  get cancelled(): boolean {
    return this.#cancelled;
  }

  get bufferedBytes(): number {
    return this.#queue?.bytes ?? 0;
  }

  get isWindowClosed(): boolean {
    return this.sendWindow <= 0;
  }

  /** True once the call has ended or been cancelled. Further request messages are ignored. */
  get closed(): boolean {
    return this.#status !== null || this.#cancelled;
  }

  // --- request ---

  /** Handles a DATA frame. `bytes` is its size for flow control, which includes padding. */
  receive(chunk: Buffer, start: number, end: number, bytes: number, last: boolean): void {
    if (this.remoteClosed) {
      this.#host.onReset(this, ErrorCode.STREAM_CLOSED);
      return;
    }
    this.#receiveWindow -= bytes;
    if (this.#receiveWindow < 0) {
      this.#host.onReset(this, ErrorCode.FLOW_CONTROL_ERROR);
      return;
    }
    // Set this before delivering messages, so that a synchronous response fully closes the stream.
    if (last) this.remoteClosed = true;
    if (!this.closed) this.#reader.read(chunk, start, end, this);
    if (last) this.halfClose();
    else this.#replenishWindow();
  }

  halfClose(): void {
    this.remoteClosed = true;
    if (this.closed) return;
    if (this.#reader.insideMessage) this.onBadMessage(this.truncatedCode, 'unexpected EOF');
    else this.onHalfClose();
  }

  onBytes(message: Uint8Array): void {
    this.onMessage(message);
  }

  onDecompressed(bytes: number): void {
    this.#host.decompressedBytes += bytes;
  }

  /** As in etcd, an invalid message fails the call at once. The handler only sees `onCancel`. */
  onBadMessage(code: Code, text: string): void {
    if (this.closed) return;
    if (this.#plain !== null) return this.#host.onReset(this, ErrorCode.PROTOCOL_ERROR);
    this.end(code, text);
    this.#cancelled = true;
    this.onCancel();
  }

  pause(): void {
    this.#paused = true;
  }

  resume(): void {
    this.#paused = false;
    this.#replenishWindow();
  }

  #replenishWindow(): void {
    if (this.#paused || this.remoteClosed || this.closed) return;
    if (this.#receiveWindow > limits.h2InitialWindowBytes / 2) return;
    this.#host.output.windowUpdate(this.id, limits.h2StreamWindowBytes - this.#receiveWindow);
    this.#receiveWindow = limits.h2StreamWindowBytes;
  }

  // --- response ---

  respond(status: number, fields: readonly (readonly [name: string, value: string])[]): void {
    if (this.#cancelled) return;
    const { encoder, output } = this.#host;
    this.#headersSent = true;
    this.#host.onResponseFrame();
    output.headers(this.id, encoder.fields([[':status', String(status)], ...fields]), false);
  }

  finish(): void {
    this.end(Code.OK, '');
  }

  /** Resets the stream. gRPC clients see Internal, after which Go's client resumes its watches. */
  reset(): void {
    if (!this.#finished) this.#host.onReset(this, ErrorCode.INTERNAL_ERROR);
  }

  send(message: Message): boolean {
    if (this.#cancelled) return false;
    assert(this.#status === null, 'nothing is sent after the end of a call');
    this.#sendHeaders();
    const bytes = message.length + GRPC_PREFIX_BYTES - this.#startOffset;
    const isFirst = this.#queue === null;
    if (isFirst && !(message instanceof Pieces) && this.#fits(bytes)) {
      this.#sendWhole(message);
      return true;
    }
    this.#queue ??= new SendQueue(this.account);
    this.#queue.add(message, this.#plain === null);
    // Queuing the message may have exceeded the response memory budget and closed the connection.
    if (this.#finished) return false;
    // If earlier messages are queued, leave the sending to `pump`. Emptying the queue here would
    // keep `pump` from calling `onDrain`, for which the handler may be waiting.
    if (isFirst) this.#sendQueued(this.#queue);
    return this.bufferedBytes <= this.#host.callBufferedBytesMax;
  }

  reply(message: Message): void {
    this.send(message);
    this.end(Code.OK, '');
  }

  end(code: Code, message: string): void {
    if (this.#cancelled) return;
    assert(this.#status === null, 'a call ends once');
    this.#status = code === Code.OK && message === '' ? SUCCESS : { code, message };
    this.#reader.clear();
    if (this.#queue === null) this.#finish(this.#status);
  }

  /** Sends as much of the queue as flow control allows. */
  pump(): void {
    if (this.#queue === null) return;
    this.#sendQueued(this.#queue);
    if (this.#queue !== null) return;
    this.#host.onDrained(this);
    if (this.#status !== null) this.#finish(this.#status);
    else this.onDrain();
  }

  /** Releases the stream after a reset, an expired deadline or the close of the connection. */
  abandon(): void {
    if (this.#finished) return;
    this.#finished = true;
    this.#queue = null;
    this.account.close();
    this.#reader.clear();
    if (this.#status !== null || this.#cancelled) return;
    this.#cancelled = true;
    this.onCancel();
  }

  #fits(bytes: number): boolean {
    const host = this.#host;
    const bytesMax = limits.smallResponseBytesMax;
    return bytes <= Math.min(this.sendWindow, host.sendWindow, bytesMax) && !host.congested;
  }

  #sendWhole(message: Uint8Array): void {
    const total = message.length + GRPC_PREFIX_BYTES;
    const host = this.#host;
    for (let offset = this.#startOffset; offset < total; offset += host.peerFrameBytesMax) {
      const bytes = Math.min(total - offset, host.peerFrameBytesMax);
      host.output.data(this.id, message, offset, bytes);
    }
    this.credit -= total - this.#startOffset;
    host.sendWindow -= total - this.#startOffset;
  }

  #sendQueued(queue: SendQueue): void {
    const host = this.#host;
    const before = queue.bytes;
    while (queue.bytes > 0) {
      if (this.sendWindow <= 0) {
        host.awaitStreamWindow(this);
        break;
      }
      if (host.sendWindow <= 0 || host.congested || host.turnBytes <= 0) {
        host.awaitConnection(this);
        break;
      }
      const bytes = Math.min(queue.bytes, this.sendWindow, host.sendWindow, host.peerFrameBytesMax);
      queue.sendFrame(host.output, this.id, bytes);
      host.onResponseFrame();
      this.credit -= bytes;
      host.sendWindow -= bytes;
      host.turnBytes -= Math.max(bytes, FRAME_COST_BYTES);
    }
    if (queue.bytes === 0) this.#queue = null;
    else if (queue.bytes < before) this.account.noteProgress();
  }

  #sendHeaders(): void {
    this.#host.onResponseFrame();
    if (this.#headersSent) return;
    this.#headersSent = true;
    const { encoder, output } = this.#host;
    const block =
      this.#responseType === CONTENT_TYPE
        ? encoder.headers()
        : encoder.fields([STATUS_200, ['content-type', this.#responseType]]);
    output.headers(this.id, block, false);
  }

  #finish({ code, message }: { readonly code: Code; readonly message: string }): void {
    const { encoder, output } = this.#host;
    this.#host.onResponseFrame();
    if (this.#plain !== null) {
      output.endOfData(this.id);
    } else if (this.#headersSent && code === Code.OK && message === '') {
      output.headers(this.id, encoder.success(), true);
    } else {
      const trailers: [string, string][] = [
        ['grpc-status', String(code)],
        ['grpc-message', percentEncode(message)],
      ];
      if (!this.#headersSent) trailers.unshift(STATUS_200, ['content-type', this.#responseType]);
      output.headers(this.id, encoder.fields(trailers), true);
    }
    this.#finished = true;
    this.account.close();
    this.#host.onFinished(this);
  }
}

const NO_METADATA: Metadata = { get: () => undefined, has: () => false };
const SUCCESS = { code: Code.OK, message: '' };
const STATUS_200: [string, string] = [':status', '200'];
