/** One client's call to the proxy: its requests in order, its responses, and a single end. */

import { Code, errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { RequestBudget } from '../base/memory-budget.ts';
import type { Metadata } from '../client/runtime.ts';
import type { GrpcCall } from '../h2/grpc-call.ts';
import { metadataOf, type Upstream } from './upstream.ts';

/** Limit: unread requests at which flow control stops the client, and at which the call fails. */
const QUEUED_PAUSE = 16;
const QUEUED_BYTES_MAX = 32 * 1024 * 1024;
const REQUEST_OVERHEAD_BYTES = 100;
const budget = new RequestBudget();

export class Downstream {
  readonly #call: GrpcCall;
  readonly #upstream: Upstream;
  readonly #ended = new AbortController();
  readonly #requests: Uint8Array[] = [];
  /** Sizes of the requests last read and of the queued ones, which count against the budget. */
  readonly #admitted: number[] = [];
  #queuedBytes = 0;
  #isHalfClosed = false;
  #wake: (() => void) | undefined;
  /** Called when all responses have been written. */
  onDrain: (() => void) | undefined;

  constructor(call: GrpcCall, upstream: Upstream) {
    this.#call = call;
    this.#upstream = upstream;
    call.onMessage = (request) => {
      if (!budget.admit(request.length)) return this.end(errors.overloaded);
      this.#admitted.push(request.length);
      this.#queuedBytes += request.length + REQUEST_OVERHEAD_BYTES;
      const count = this.#requests.push(request);
      if (count > 1 && this.#queuedBytes > QUEUED_BYTES_MAX) this.end(errors.overloaded);
      else if (count === QUEUED_PAUSE) call.pause();
      this.#wake?.();
    };
    call.onHalfClose = () => {
      this.#isHalfClosed = true;
      this.#wake?.();
    };
    call.onDrain = () => {
      this.onDrain?.();
      this.#wake?.();
    };
    call.onCancel = () => this.#close();
  }

  get metadata(): Metadata {
    return metadataOf(this.#call);
  }

  get timeoutMs(): number {
    return this.#call.timeoutMs ?? Number.POSITIVE_INFINITY;
  }

  get signal(): AbortSignal {
    return this.#ended.signal;
  }

  /** The client is not reading its responses. */
  get isFull(): boolean {
    return this.#call.bufferedBytes > limits.watchBytesBufferedMax;
  }

  /** Up to `count` requests, once there is room for responses. Empty after the last request. */
  async read(count: number): Promise<readonly Uint8Array[]> {
    this.#release(this.#admitted.length - this.#requests.length);
    while (!this.signal.aborted) {
      if (!this.isFull && (this.#requests.length > 0 || this.#isHalfClosed)) {
        const requests = this.#requests.splice(0, count);
        for (const { length } of requests) this.#queuedBytes -= length + REQUEST_OVERHEAD_BYTES;
        return requests;
      }
      if (this.#requests.length === 0) this.#call.resume();
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
    }
    return [];
  }

  send(response: Uint8Array): void {
    if (!this.signal.aborted) this.#call.send(response);
  }

  /** Null means OK. */
  end(error: unknown): void {
    if (this.signal.aborted) return;
    const status = error === null ? null : this.#upstream.statusOf(error);
    this.#call.end(status?.code ?? Code.OK, status?.message ?? '');
    this.#close();
  }

  #release(count: number): void {
    for (const bytes of this.#admitted.splice(0, count)) budget.release(bytes);
  }

  #close(): void {
    this.#release(this.#admitted.length);
    this.#ended.abort(errors.contextCanceled);
    this.#wake?.();
  }
}
