/** Calls the methods of objects that live in a worker thread, by messages. */

import type { Worker } from 'node:worker_threads';
import { ValueError } from '../../../base/value-error.ts';
import { keepingAlive } from '../../../platform/clock.ts';
import { errorFrom, type SentError } from './thread-errors.ts';

export interface ThreadRequest {
  readonly id: number;
  /** The number of a member, link or fault in the thread, or of the kit itself. */
  readonly target: number;
  readonly method: string;
  readonly args: readonly unknown[];
}

export interface ThreadResponse {
  readonly id: number;
  readonly result?: unknown;
  readonly error?: SentError;
}

/** Owns the worker thread, which keeps the process alive only while a call is pending. */
export class ThreadChannel {
  readonly #worker: Worker;
  readonly #waiting = new Map<number, (response: ThreadResponse | null) => void>();
  #lastId = 0;
  #users = 0;
  #ended: Error | null = null;

  constructor(worker: Worker) {
    this.#worker = worker;
    const end = (error: Error): void => {
      this.#ended ??= error;
      for (const settle of this.#waiting.values()) settle(null);
    };
    this.#worker
      .on('message', (response: ThreadResponse) => this.#waiting.get(response.id)?.(response))
      .on('error', end)
      .on('exit', () => end(new ValueError('this etcd is closed: start a new one')))
      .unref();
  }

  async call(target: number, method: string, args: readonly unknown[]): Promise<unknown> {
    if (this.#ended !== null) throw this.#ended;
    const id = ++this.#lastId;
    try {
      this.#worker.postMessage({ id, target, method, args } satisfies ThreadRequest);
    } catch (cause) {
      throw new ValueError('functions and loggers cannot be passed to a thread', { cause });
    }
    const response = await keepingAlive(
      new Promise<ThreadResponse | null>((resolve) => this.#waiting.set(id, resolve)),
    );
    this.#waiting.delete(id);
    if (response === null) throw this.#ended;
    if (response.error !== undefined) throw errorFrom(response.error);
    return response.result;
  }

  /** Awaits a `close` or `clear` call, and treats the thread's exit as success. */
  async cleanUp(call: Promise<void>): Promise<void> {
    await call.catch((error: unknown) => {
      if (error !== this.#ended) throw error;
    });
  }

  /** The thread runs until each `retain` has had its `release`. */
  retain(): void {
    this.#users++;
  }

  async release(): Promise<void> {
    if (--this.#users === 0) await this.#worker.terminate();
  }
}
