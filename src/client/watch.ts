/** A watch as an async iterator of events: in revision order, each once, across reconnects. */

import { cancellationOf, eventOf, type WatchEvent } from './events.ts';
import { wholeNumber } from './options.ts';
import { rangeOf, type Target } from './pairs.ts';
import type { Requester } from './requester.ts';
import { reasonOf } from './waits.ts';
import { WatchQueue } from './watch-queue.ts';

export type { WatchEvent };

export interface WatchOptions {
  /** The first revision to report. Default: the one after the current revision. */
  readonly from?: number | undefined;
  /** Include the previous pair in each event. */
  readonly previous?: boolean | undefined;
  /** Cancels the watch; the iteration throws the signal's reason. */
  readonly signal?: AbortSignal | undefined;
  /** Timeout for creating the watch. Once created, it reconnects indefinitely. */
  readonly timeoutMs?: number | undefined;
}

const NO_EVENTS: readonly Uint8Array[] = [];

/**
 * Read it with `for await`. Throws `CompactedError` if events that it needs were compacted, and
 * `RevisionRollbackError` if the store went back to an earlier revision.
 */
export class Watcher implements AsyncIterableIterator<WatchEvent>, AsyncDisposable {
  readonly #queue: WatchQueue;
  readonly #signal: AbortSignal | undefined;
  #isCreated = false;
  #events = NO_EVENTS;
  #index = 0;
  #isDone = false;

  constructor(requester: Requester, target: Target, options: WatchOptions) {
    const { from = 0, previous: prevKv = false } = options;
    const { key, rangeEnd } = rangeOf(target);
    const startRevision = wholeNumber('from', from);
    // Progress notifications keep an idle watch ahead of compaction.
    const request = { key, rangeEnd, startRevision, prevKv, progressNotify: true };
    this.#queue = new WatchQueue(requester, request, options);
    this.#signal = options.signal;
  }

  /** Resolves once the watch exists, so that no later change is missed. */
  async ready(): Promise<void> {
    while (!this.#isCreated) if (!this.#read()) await this.#queue.changed();
  }

  async next(): Promise<IteratorResult<WatchEvent, undefined>> {
    while (!this.#isDone) {
      if (this.#signal?.aborted === true) throw reasonOf(this.#signal);
      const event = this.#events[this.#index];
      if (event !== undefined) {
        if (++this.#index === this.#events.length) this.#events = NO_EVENTS;
        return { done: false, value: eventOf(event) };
      }
      if (!this.#read()) await this.#queue.changed();
    }
    return { done: true, value: undefined };
  }

  async return(): Promise<IteratorResult<WatchEvent, undefined>> {
    await this.close();
    return { done: true, value: undefined };
  }

  /** Cancels the watch. The iteration finishes without an error. */
  async close(): Promise<void> {
    this.#isDone = true;
    this.#queue.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  /** False if there is no response yet. */
  #read(): boolean {
    const response = this.#queue.poll();
    if (response === undefined) return false;
    const error = response === null ? null : cancellationOf(response);
    if (error !== null) {
      // Later calls throw it too.
      this.#queue.fail(error);
      throw error;
    }
    this.#isCreated = true;
    this.#isDone ||= response === null;
    this.#events = response?.events ?? NO_EVENTS;
    this.#index = 0;
    return true;
  }
}
