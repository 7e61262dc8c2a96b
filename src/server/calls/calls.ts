/**
 * The call lifecycle that all transports share: record metrics, run the method through the
 * `RpcGate`, and respond. An exception fails only its own call. Transports just deliver request
 * bytes and send the results.
 *
 * Invariant: a call completes at most once, and observers cannot change its result.
 */

import type { Boundary } from '../../base/boundary.ts';
import { detached } from '../../base/copy-pool.ts';
import { Code, codeOf, EtcdError } from '../../base/errors.ts';
import type { Message } from '../../base/message.ts';
import type { Caller } from './access.ts';
import {
  type Input,
  isDownload,
  MalformedRequest,
  type Method,
  type Output,
  type StreamMethod,
  type UnaryMethod,
} from './rpc.ts';
import type { RpcGate } from './rpc-gate.ts';

/** What all transports of a member share. */
export interface Calls {
  readonly gate: RpcGate;
  readonly observer: CallObserver;
  readonly boundary: Boundary;
  readonly monotonic: () => number;
}

/** Records per-method metrics. Its methods must not throw. */
export interface CallObserver {
  started(method: Method, clientApiVersion: string | null): void;
  received(method: Method, bytes: number): void;
  sent(method: Method, bytes: number): void;
  handled(method: Method, code: Code, seconds: number): void;
  /** Called when a unary call completes, unless its request was missing or malformed. */
  answered(call: CompletedCall): void;
  /** Called when a stream receives a malformed message. */
  receiveFailed(method: Method): void;
}

export interface CompletedCall {
  readonly method: UnaryMethod;
  readonly request: Uint8Array;
  /** The encoded response, or `null` if the call failed. */
  readonly response: Message | null;
  readonly ms: number;
  readonly caller: Caller;
}

const NO_REQUEST = new EtcdError(Code.UNKNOWN, 'EOF');

export class UnaryCall {
  readonly #calls: Calls;
  readonly #method: UnaryMethod;
  readonly #caller: Caller;
  readonly #respond: (outcome: Message | EtcdError) => void;
  readonly #startedMs: number;
  #request: Uint8Array | null = null;

  /** `respond` is called with the result, even if the caller has cancelled. */
  constructor(
    calls: Calls,
    method: UnaryMethod,
    caller: Caller,
    respond: (outcome: Message | EtcdError) => void,
  ) {
    this.#calls = calls;
    this.#method = method;
    this.#caller = caller;
    this.#respond = respond;
    this.#startedMs = calls.monotonic();
    calls.observer.started(method, caller.metadata('client-api-version'));
  }

  /** Executes the request. Any further message is ignored. */
  message(bytes: Uint8Array): void {
    if (this.#request !== null) return;
    const { name } = this.#method;
    // Lock and Campaign may wait indefinitely, so their request must not keep the larger buffer in
    // which it arrived alive.
    const request = name === 'Lock' || name === 'Campaign' ? detached(bytes) : bytes;
    this.#request = request;
    const { account } = this.#caller;
    if (account !== undefined) account.requestBytes = request.length;
    this.#calls.observer.received(this.#method, request.length);
    let response: Message | Promise<Message>;
    try {
      response = this.#calls.gate.unary(this.#method, request, this.#caller);
    } catch (error) {
      return this.#fail(error);
    }
    if (response instanceof Promise) {
      response.then(
        (value) => this.#finish(value),
        (error: unknown) => this.#fail(error),
      );
    } else this.#finish(response);
  }

  halfClose(): void {
    if (this.#request === null) this.#finish(NO_REQUEST);
  }

  #fail(error: unknown): void {
    this.#finish(this.#calls.boundary.toClientError(this.#method.path, error));
  }

  #finish(outcome: Message | EtcdError): void {
    const { observer, monotonic } = this.#calls;
    const method = this.#method;
    const request = this.#request;
    const caller = this.#caller;
    const isAwaited = !caller.cancelled;
    const reported = this.#deliver(outcome);
    // Release the memory reserved for the response. The transport now counts the unsent bytes.
    caller.account?.release();
    const response = reported instanceof EtcdError ? null : reported;
    if (response !== null && isAwaited) observer.sent(method, response.length);
    const ms = monotonic() - this.#startedMs;
    observer.handled(method, reported instanceof EtcdError ? reported.code : Code.OK, ms / 1000);
    if (request === null || reported instanceof MalformedRequest) return;
    observer.answered({ method, request, response, ms, caller });
  }

  /** Sends the outcome, or an error if sending throws. Returns the one that was sent. */
  #deliver(outcome: Message | EtcdError): Message | EtcdError {
    const { boundary } = this.#calls;
    const { path } = this.#method;
    try {
      this.#respond(outcome);
      return outcome;
    } catch (error) {
      const reported = boundary.toClientError(path, error);
      boundary.run(path, () => this.#respond(reported));
      return reported;
    }
  }
}

export interface ResponseSink extends Omit<Output<Message>, 'end'> {
  /** Ends the stream. `null` means OK. */
  end(error: EtcdError | null): void;
}

/**
 * A streaming call. It is open until the service ends it or the caller cancels it. The service's
 * `Input` is then closed exactly once.
 */
export class StreamCall implements Output<Message> {
  readonly #calls: Calls;
  readonly #method: StreamMethod;
  readonly #sink: ResponseSink;
  readonly #startedMs: number;
  readonly #removeCancelListener: () => void;
  readonly #account: Caller['account'];
  readonly #endDownload: (() => void) | undefined;
  #input: Input<Uint8Array> | null = null;
  #isClosed = false;

  constructor(calls: Calls, method: StreamMethod, caller: Caller, sink: ResponseSink) {
    this.#calls = calls;
    this.#method = method;
    this.#sink = sink;
    this.#startedMs = calls.monotonic();
    calls.observer.started(method, caller.metadata('client-api-version'));
    this.#account = caller.account;
    if (isDownload(method)) this.#endDownload = this.#account?.download();
    else if (this.#account !== undefined) this.#account.kind = 'watch';
    this.#removeCancelListener = caller.onCancel(() => this.#close(Code.CANCELED));
    this.#step(() => {
      const input = calls.gate.stream(method, caller, this);
      // If the handler ended the stream before it returned, its input still has to be closed.
      if (this.#isClosed) input.close();
      else this.#input = input;
    });
  }

  message(request: Uint8Array): void {
    if (this.#isClosed) return;
    this.#calls.observer.received(this.#method, request.length);
    this.#step(() => this.#input?.message(request));
  }

  halfClose(): void {
    this.#step(() => this.#input?.halfClose());
  }

  get bufferedBytes(): number {
    return this.#sink.bufferedBytes;
  }

  send(message: Message): void {
    if (this.#isClosed) return;
    this.#calls.observer.sent(this.#method, message.length);
    try {
      this.#sink.send(message);
    } catch (error) {
      this.end(error);
    }
  }

  onDrain(fn: () => void): void {
    this.#sink.onDrain(() => this.#calls.boundary.run(this.#method.path, fn));
  }

  end(error: unknown): void {
    if (this.#isClosed) return;
    const { boundary } = this.#calls;
    const { path } = this.#method;
    const reported = error === null ? null : boundary.toClientError(path, error);
    boundary.run(path, () => this.#sink.end(reported));
    this.#close(codeOf(reported));
  }

  #step(step: () => void): void {
    if (this.#isClosed) return;
    try {
      step();
    } catch (error) {
      if (error instanceof MalformedRequest) this.#calls.observer.receiveFailed(this.#method);
      this.end(error);
    }
  }

  #close(code: Code): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    const { observer, boundary, monotonic } = this.#calls;
    observer.handled(this.#method, code, (monotonic() - this.#startedMs) / 1000);
    this.#removeCancelListener();
    this.#account?.release();
    this.#endDownload?.();
    boundary.run(this.#method.path, () => this.#input?.close());
  }
}
