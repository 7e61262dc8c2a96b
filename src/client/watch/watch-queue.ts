/** Buffers the responses of one watch for its reader. A slow reader pauses only its own watch. */

import type { Stop } from '../../base/ports.ts';
import type { WatchCreateRequest } from '../../codec/gen/etcdserverpb.ts';
import type {
  Requester,
  SubscribeOptions,
  Subscription,
  WatchMessage,
  WatchSink,
} from '../requester.ts';

/** Above this many unread bytes, the watch is paused until the reader has caught up. */
const BUFFERED_BYTES_MAX = 4 * 1024 * 1024;
const RESPONSE_OVERHEAD_BYTES = 400;

export class WatchQueue implements WatchSink, AsyncIterable<WatchMessage> {
  readonly #subscription: Subscription;
  #responses: WatchMessage[] = [];
  #bytes = 0;
  #end: 'done' | { readonly error: unknown } | null = null;
  #changed: Promise<void> | null = null;
  #wake: Stop | null = null;

  constructor(
    requester: Requester,
    request: Partial<WatchCreateRequest>,
    options: SubscribeOptions,
  ) {
    this.#subscription = requester.watch(request, this, options);
  }

  message(response: WatchMessage): void {
    this.#responses.push(response);
    this.#bytes += sizeOf(response);
    if (response.canceled || response.compactRevision > 0) this.#end = 'done';
    if (this.#bytes > BUFFERED_BYTES_MAX) this.#subscription.pause();
    this.#notify();
  }

  fail(error: unknown): void {
    this.#end = { error };
    this.#notify();
  }

  requestProgress(): void {
    this.#subscription.requestProgress();
  }

  /** Returns the next response, undefined if there is none yet, or null after the last one. */
  poll(): WatchMessage | null | undefined {
    const response = this.#responses.shift();
    if (response !== undefined) {
      this.#bytes -= sizeOf(response);
      // Replace the array to free its capacity, since most watches are idle.
      if (this.#responses.length === 0) this.#responses = [];
      return response;
    }
    if (this.#end === 'done') return null;
    if (this.#end !== null) throw this.#end.error;
    this.#subscription.resume();
    return undefined;
  }

  /** Resolves when `poll` has something new. */
  changed(): Promise<void> {
    this.#changed ??= new Promise((resolve) => {
      this.#wake = resolve;
    });
    return this.#changed;
  }

  #notify(): void {
    this.#wake?.();
    this.#wake = null;
    this.#changed = null;
  }

  close(): void {
    this.#subscription.cancel();
    this.#responses.length = 0;
    this.#end = 'done';
    this.#notify();
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<WatchMessage, void, undefined> {
    try {
      for (let next = this.poll(); next !== null; next = this.poll()) {
        if (next === undefined) await this.changed();
        else yield next;
      }
    } finally {
      this.close();
    }
  }
}

function sizeOf({ events }: WatchMessage): number {
  return events.reduce((sum, { length }) => sum + length, RESPONSE_OVERHEAD_BYTES);
}
