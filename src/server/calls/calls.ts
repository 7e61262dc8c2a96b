/**
 * What every call of a client passes, whichever way it came: it is counted, carried out behind the
 * gate and answered, and whatever is thrown on the way ends this call and nothing else. A transport
 * brings requests as bytes and takes answers; it has no errors to judge.
 *
 * Invariant: a call is answered once, and what observes it cannot change its answer.
 */

import type { Boundary } from '../../base/boundary.ts';
import { Code, codeOf, EtcdError } from '../../base/errors.ts';
import type { Caller } from './access.ts';
import {
  type Input,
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

/** Counts per method. None of its functions throws. */
export interface CallObserver {
  started(method: Method, clientApiVersion: string | null): void;
  received(method: Method, bytes: number): void;
  sent(method: Method, bytes: number): void;
  handled(method: Method, code: Code, seconds: number): void;
  /** A unary call that was understood. */
  answered(call: AnsweredCall): void;
  /** A stream got what is no message of its kind. */
  receiveFailed(method: Method): void;
}

export interface AnsweredCall {
  readonly method: UnaryMethod;
  readonly request: Uint8Array;
  /** `null` after an error. */
  readonly response: Uint8Array | null;
  readonly ms: number;
  readonly caller: Caller;
}

const NO_REQUEST = new EtcdError(Code.UNKNOWN, 'EOF');

export class UnaryCall {
  readonly #calls: Calls;
  readonly #method: UnaryMethod;
  readonly #caller: Caller;
  readonly #answer: (outcome: Uint8Array | EtcdError) => void;
  readonly #startedMs: number;
  #request: Uint8Array | null = null;

  /** `answer` is called once, also when the caller is gone. */
  constructor(
    calls: Calls,
    method: UnaryMethod,
    caller: Caller,
    answer: (outcome: Uint8Array | EtcdError) => void,
  ) {
    this.#calls = calls;
    this.#method = method;
    this.#caller = caller;
    this.#answer = answer;
    this.#startedMs = calls.monotonic();
    calls.observer.started(method, caller.metadata('client-api-version'));
  }

  /** The request; a second one is not looked at. */
  message(request: Uint8Array): void {
    if (this.#request !== null) return;
    this.#request = request;
    this.#calls.observer.received(this.#method, request.length);
    let response: Uint8Array | Promise<Uint8Array>;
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
    this.#finish(this.#calls.boundary.answerTo(this.#method.path, error));
  }

  #finish(outcome: Uint8Array | EtcdError): void {
    const { observer, monotonic } = this.#calls;
    const [method, request, caller] = [this.#method, this.#request, this.#caller];
    const isAwaited = !caller.cancelled;
    const told = this.#tell(outcome);
    const response = told instanceof EtcdError ? null : told;
    if (response !== null && isAwaited) observer.sent(method, response.length);
    const ms = monotonic() - this.#startedMs;
    observer.handled(method, told instanceof EtcdError ? told.code : Code.OK, ms / 1000);
    if (request === null || told instanceof MalformedRequest) return;
    observer.answered({ method, request, response, ms, caller });
  }

  /** What the caller was told: an answer that cannot be given is a failure. */
  #tell(outcome: Uint8Array | EtcdError): Uint8Array | EtcdError {
    const { boundary } = this.#calls;
    const { path } = this.#method;
    try {
      this.#answer(outcome);
      return outcome;
    } catch (error) {
      const told = boundary.answerTo(path, error);
      boundary.run(path, () => this.#answer(told));
      return told;
    }
  }
}

/** Where the answers of a stream go. */
export interface Answers extends Omit<Output<Uint8Array>, 'end'> {
  /** Nothing follows; `null` means OK. */
  end(error: EtcdError | null): void;
}

/**
 * It is open from its construction until its answers end or its caller is gone, whichever is first,
 * and then closes its input once.
 */
export class StreamCall implements Output<Uint8Array> {
  readonly #calls: Calls;
  readonly #method: StreamMethod;
  readonly #answers: Answers;
  readonly #startedMs: number;
  readonly #forgetCaller: () => void;
  #input: Input<Uint8Array> | null = null;
  #isOver = false;

  constructor(calls: Calls, method: StreamMethod, caller: Caller, answers: Answers) {
    this.#calls = calls;
    this.#method = method;
    this.#answers = answers;
    this.#startedMs = calls.monotonic();
    calls.observer.started(method, caller.metadata('client-api-version'));
    this.#forgetCaller = caller.onCancel(() => this.#close(Code.CANCELED));
    this.#step(() => {
      const input = calls.gate.stream(method, caller, this);
      // The method may have ended the stream at once.
      if (this.#isOver) input.close();
      else this.#input = input;
    });
  }

  message(request: Uint8Array): void {
    if (this.#isOver) return;
    this.#calls.observer.received(this.#method, request.length);
    this.#step(() => this.#input?.message(request));
  }

  halfClose(): void {
    this.#step(() => this.#input?.halfClose());
  }

  get bufferedBytes(): number {
    return this.#answers.bufferedBytes;
  }

  send(message: Uint8Array): void {
    if (this.#isOver) return;
    this.#calls.observer.sent(this.#method, message.length);
    try {
      this.#answers.send(message);
    } catch (error) {
      this.end(error);
    }
  }

  onDrain(fn: () => void): void {
    this.#answers.onDrain(() => this.#calls.boundary.run(this.#method.path, fn));
  }

  end(error: unknown): void {
    if (this.#isOver) return;
    const { boundary } = this.#calls;
    const { path } = this.#method;
    const told = error === null ? null : boundary.answerTo(path, error);
    boundary.run(path, () => this.#answers.end(told));
    this.#close(codeOf(told));
  }

  #step(step: () => void): void {
    if (this.#isOver) return;
    try {
      step();
    } catch (error) {
      if (error instanceof MalformedRequest) this.#calls.observer.receiveFailed(this.#method);
      this.end(error);
    }
  }

  #close(code: Code): void {
    if (this.#isOver) return;
    this.#isOver = true;
    const { observer, boundary, monotonic } = this.#calls;
    observer.handled(this.#method, code, (monotonic() - this.#startedMs) / 1000);
    this.#forgetCaller();
    boundary.run(this.#method.path, () => this.#input?.close());
  }
}
