/** Buffers the responses of one watch for its reader. A slow reader pauses only its own watch. */

import type { Stop } from '../base/ports.ts';
import type { WatchCreateRequest, WatchResponse } from '../codec/gen/etcdserverpb.ts';
import type { Requester, SubscribeOptions, Subscription, WatchSink } from './requester.ts';

/** Limit: unread bytes at which the watch is paused until the reader has caught up. */
const BUFFERED_BYTES_MAX = 4 * 1024 * 1024;
const RESPONSE_OVERHEAD_BYTES = 400;

export class WatchQueue implements WatchSink, AsyncIterable<WatchResponse> {
  readonly #subscription: Subscription;
  readonly #responses: WatchResponse[] = [];
  #bytes = 0;
  #end: 'done' | { readonly error: unknown } | null = null;
  #wake: Stop | null = null;

  constructor(
    requester: Requester,
    request: Partial<WatchCreateRequest>,
    options: SubscribeOptions,
  ) {
    this.#subscription = requester.watch(request, this, options);
  }

  message(response: WatchResponse): void {
    this.#responses.push(response);
    this.#bytes += sizeOf(response);
    if (response.canceled || response.compactRevision > 0) this.#end = 'done';
    if (this.#bytes > BUFFERED_BYTES_MAX) this.#subscription.pause();
    this.#wake?.();
  }

  fail(error: unknown): void {
    this.#end = { error };
    this.#wake?.();
  }

  requestProgress(): void {
    this.#subscription.requestProgress();
  }

  /** The next response, or null after the last. One call at a time. */
  async take(): Promise<WatchResponse | null> {
    if (this.#responses.length === 0 && this.#end === null) {
      this.#subscription.resume();
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
      this.#wake = null;
    }
    const response = this.#responses.shift() ?? null;
    if (response !== null) this.#bytes -= sizeOf(response);
    else if (this.#end !== null && this.#end !== 'done') throw this.#end.error;
    return response;
  }

  close(): void {
    this.#subscription.cancel();
    this.#responses.length = 0;
    this.#end = 'done';
    this.#wake?.();
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<WatchResponse, void, undefined> {
    try {
      for (let next = await this.take(); next !== null; next = await this.take()) yield next;
    } finally {
      this.close();
    }
  }
}

function sizeOf({ events }: WatchResponse): number {
  return events.reduce((sum, { length }) => sum + length, RESPONSE_OVERHEAD_BYTES);
}
