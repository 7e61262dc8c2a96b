/** Sits between a stream's transport and its service, to log, fail and hold its messages. */

import { Code, EtcdError, errors } from '../../../base/errors.ts';
import { contiguous, type Message as Encoded } from '../../../base/message.ts';
import { EMPTY_BYTES } from '../../../base/types.ts';
import { isMarkedAsBackground } from '../../../client/transport/background.ts';
import type { Input, Output } from '../../../server/calls/rpc.ts';
import type { Pause } from '../faults/pause.ts';
import type { CallRecord } from './record.ts';
import {
  type Failure,
  HELD_BYTES_MAX,
  MESSAGE_OVERHEAD_BYTES,
  type Message,
  type Rules,
} from './rules.ts';
import type { StreamRecords } from './stream-records.ts';

interface StreamParts {
  /** A placeholder message without keys, used to match faults against the opening of the stream. */
  readonly opening: Message;
  readonly records: StreamRecords;
  readonly rules: Rules;
  readonly pause: Pause;
  readonly output: Output<Encoded>;
  /** Counts a hit of `failure`, and returns its error. */
  strike(failure: Failure): EtcdError;
  /** Is called with each response that no fault has kept from the client. */
  onSent(response: Uint8Array): void;
}

type Deliver = (message: Uint8Array) => void;

interface Waiting {
  readonly message: Uint8Array;
  readonly deliver: Deliver;
  isHeld: boolean;
}

/** A message that a `hold` fault may match, with its record in the call log. */
interface Holdable {
  readonly call: CallRecord;
  readonly message: Message;
}

/** One direction of the stream: the held messages, and those that wait behind them. */
interface Lane {
  readonly queue: Waiting[];
  bytes: number;
}

const CLIENT_GONE = new EtcdError(Code.CANCELED, 'the client closed the stream');

export class InterceptedStream implements Output<Encoded> {
  readonly #parts: StreamParts;
  readonly #requests: Lane = { queue: [], bytes: 0 };
  readonly #responses: Lane = { queue: [], bytes: 0 };
  /**
   * Whether the next response is for the application. If not, faults treat it as part of the
   * client's background traffic, such as lease renewals.
   */
  #isAwaited: boolean;
  #isOver = false;
  #onDrain: (() => void) | null = null;

  constructor(parts: StreamParts) {
    this.#parts = parts;
    this.#isAwaited = !parts.opening.isBackground;
  }

  get member(): string {
    return this.#parts.opening.origin.member;
  }

  get hasWatches(): boolean {
    const { records } = this.#parts;
    return records.isWatch && records.spans.length > 0;
  }

  /** Wraps the service's `input`, so that requests pass through this interceptor first. */
  before(input: Input<Uint8Array>, onClose: () => void): Input<Uint8Array> {
    return {
      message: (request) => this.#receive(request, input),
      halfClose: () => this.#pass(this.#requests, EMPTY_BYTES, () => input.halfClose()),
      close: () => {
        this.#forget(CLIENT_GONE, false);
        onClose();
        input.close();
      },
    };
  }

  /** Fails the open stream if a new fault names its method. */
  offer(failure: Failure): void {
    const { opening, records } = this.#parts;
    const { method, isCarriedOut } = failure.rule;
    if (this.#isOver || isCarriedOut || method !== opening.method) return;
    if (failure.take({ ...opening, spans: records.spans }))
      this.#abort(this.#parts.strike(failure), true);
  }

  /**
   * The unsent response bytes. Held responses count, so a hold applies backpressure to the service.
   */
  get bufferedBytes(): number {
    return this.#parts.output.bufferedBytes + this.#responses.bytes;
  }

  send(encoded: Encoded): void {
    if (this.#isOver) return;
    const response = contiguous(encoded);
    const { opening, records, rules, output } = this.#parts;
    const { call = null, error = null } = records.response(response) ?? {};
    const message = this.#messageOf(call, !this.#isAwaited);
    this.#isAwaited = !opening.isBackground;
    // A refused watch (for a stale token, say) was not executed, so response faults skip it.
    const isRefused = call?.method === 'watch' && error !== null;
    const deliver: Deliver = () => {
      const failure = isRefused ? undefined : rules.failure(message, true);
      if (failure !== undefined) return this.#abort(this.#parts.strike(failure), true);
      this.#parts.onSent(response);
      output.send(encoded);
      if (call !== null) records.finish(call, error);
    };
    const canHold = call !== null && call.method !== 'watchEnd' && !isRefused;
    this.#pass(this.#responses, response, deliver, canHold ? { call, message } : null);
  }

  onDrain(fn: () => void): void {
    this.#onDrain = fn;
    this.#parts.output.onDrain(() => this.#drained());
  }

  end(error: unknown): void {
    if (error !== null) this.#abort(error, false);
    else this.#pass(this.#responses, EMPTY_BYTES, () => this.#abort(null, false));
  }

  #receive(request: Uint8Array, input: Input<Uint8Array>): void {
    const { opening, records, rules } = this.#parts;
    const isBackground = records.isWatch ? isMarkedAsBackground(request) : opening.isBackground;
    const call = records.request(request, isBackground);
    const message = this.#messageOf(call, isBackground);
    const deliver: Deliver = (bytes) => {
      const failure = rules.failure(message, false);
      if (failure !== undefined) return this.#abort(this.#parts.strike(failure), true);
      this.#isAwaited ||= !isBackground;
      input.message(bytes);
    };
    try {
      this.#pass(this.#requests, request, deliver, call && { call, message });
    } catch (error) {
      // Only the records are finished here. The transport catches the error, ends the stream and
      // counts a malformed request.
      this.#forget(error, false);
      throw error;
    }
  }

  #messageOf(call: CallRecord | null, isBackground: boolean): Message {
    const { opening, records } = this.#parts;
    return {
      origin: opening.origin,
      method: call?.method === 'watchEvent' ? call.method : opening.method,
      spans: call?.spans ?? (records.isWatch ? [] : records.spans),
      isBackground,
    };
  }

  #pass(lane: Lane, bytes: Uint8Array, deliver: Deliver, holdable: Holdable | null = null): void {
    if (this.#isOver) return;
    if (lane.bytes > HELD_BYTES_MAX) return this.#abort(errors.tooManyRequests, false);
    const isResponse = lane === this.#responses;
    const hold = holdable ? this.#parts.rules.hold(holdable.message, isResponse) : undefined;
    if (hold === undefined && lane.queue.length === 0) return deliver(bytes);
    const waiting = { message: Buffer.from(bytes), deliver, isHeld: hold !== undefined };
    lane.queue.push(waiting);
    lane.bytes += bytes.length + MESSAGE_OVERHEAD_BYTES;
    if (holdable === null) return;
    hold?.keep(holdable.call, bytes.length, (error) => {
      if (error !== null) return this.#abort(error, false);
      waiting.isHeld = false;
      this.#parts.pause.run(() => this.#flush(lane));
    });
  }

  #flush(lane: Lane): void {
    try {
      for (let next = lane.queue[0]; next?.isHeld === false; next = lane.queue[0]) {
        lane.queue.shift();
        lane.bytes -= next.message.length + MESSAGE_OVERHEAD_BYTES;
        next.deliver(next.message);
      }
      if (lane === this.#responses) this.#drained();
    } catch (error) {
      this.#abort(error, false);
    }
  }

  #drained(): void {
    if (this.#isOver || this.#responses.queue.length > 0) return;
    const onDrain = this.#onDrain;
    this.#onDrain = null;
    onDrain?.();
  }

  #abort(error: unknown, isInjected: boolean): void {
    this.#forget(error, isInjected);
    this.#parts.output.end(error);
  }

  #forget(error: unknown, isInjected: boolean): void {
    if (this.#isOver) return;
    this.#isOver = true;
    for (const { queue } of [this.#requests, this.#responses]) queue.length = 0;
    this.#parts.records.end(error, isInjected);
  }
}
