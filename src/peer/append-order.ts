/**
 * Keeps the appends to a peer in order while one that is larger than a probe is being posted.
 * Later appends would overtake it, on another connection or on a stream that has just opened. The
 * follower would reject them all, and they would have to be sent again.
 */

import { limits } from '../base/limits.ts';
import type { Message } from '../raft/messages.ts';
import { entryBytes } from '../raft/raft-log.ts';
import { PipelineQueue } from './pipeline-queue.ts';

export function isLargeAppend(message: Message): boolean {
  if (message.type !== 'app') return false;
  const bytes = message.entries.reduce((sum, entry) => sum + entryBytes(entry), 0);
  return bytes > limits.probeBytesMax;
}

interface Routes {
  /** Posts an append at once, and then calls `done` with whether it has arrived. */
  post(append: Message, done: (hasArrived: boolean) => void): void;
  /** Sends the appends that have waited, by whichever route is best now. */
  resume(appends: readonly Message[]): void;
}

export class AppendOrder {
  readonly #routes: Routes;
  /** The appends that wait for the POST, or null if there is no such POST. */
  #waiting: PipelineQueue | null = null;

  constructor(routes: Routes) {
    this.#routes = routes;
  }

  get isPosting(): boolean {
    return this.#waiting !== null;
  }

  /** Posts the append, or queues it behind the running POST. Returns false if the queue is full. */
  enqueue(append: Message): boolean {
    if (this.#waiting !== null) return this.#waiting.add(append, 0);
    // Only proposals expire. The queue is as large as a stream's, so that Raft's window fits.
    const waiting = new PipelineQueue(Number.POSITIVE_INFINITY, () => {}, {
      countMax: limits.peerStreamQueueMax,
      bytesMax: limits.peerStreamQueueBytesMax,
    });
    this.#waiting = waiting;
    this.#routes.post(append, (hasArrived) => {
      this.#waiting = null;
      if (hasArrived) this.#routes.resume(waiting.takeAll(0));
    });
    return true;
  }
}
