/** One client's call to the proxy: queues its requests, sends responses, and ends it only once. */

import { Code, errors } from '../../base/errors.ts';
import { requestMemory } from '../../base/flow/memory-budget.ts';
import type { Message } from '../../base/message.ts';
import type { Metadata } from '../../client/runtime.ts';
import type { GrpcCall } from '../../h2/grpc-call.ts';
import { metadataOf, type Upstream } from './upstream.ts';

/**
 * Limit: reading from a call pauses at this many queued requests. If several queued requests
 * together exceed `QUEUED_BYTES_MAX`, the call fails.
 */
const QUEUED_PAUSE = 16;
const QUEUED_BYTES_MAX = 32 * 1024 * 1024;
const REQUEST_OVERHEAD_BYTES = 100;

export class Downstream {
  readonly #call: GrpcCall;
  readonly #upstream: Upstream;
  readonly #ended = new AbortController();
  readonly #requests: Uint8Array[] = [];
  /**
   * The sizes of the requests that are charged to the memory budget: those that `read` last
   * returned, then those still queued.
   */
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
      if (!requestMemory.admit(request.length)) return this.end(errors.overloaded);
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

  /** Whether too many response bytes are buffered because the client reads too slowly. */
  get isFull(): boolean {
    return this.bufferedBytes > this.account.connection.memory.streamBytesMax;
  }

  get bufferedBytes(): number {
    return this.#call.bufferedBytes;
  }

  /** Returns up to `count` requests, waiting while `isFull`. Returns none at the end of input. */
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

  get account(): GrpcCall['account'] {
    return this.#call.account;
  }

  send(response: Message): void {
    if (!this.signal.aborted) this.#call.send(response);
  }

  /** Ends the call with the status for `error`, or with OK if it is null. */
  end(error: unknown): void {
    if (this.signal.aborted) return;
    const status = error === null ? null : this.#upstream.statusOf(error);
    this.#call.end(status?.code ?? Code.OK, status?.message ?? '');
    this.#close();
  }

  #release(count: number): void {
    for (const bytes of this.#admitted.splice(0, count)) requestMemory.release(bytes);
  }

  #close(): void {
    this.#release(this.#admitted.length);
    this.#ended.abort(errors.contextCanceled);
    this.#wake?.();
  }
}
