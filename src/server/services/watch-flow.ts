/** The flow control of a watch stream: blocks watchers until their client reads or memory is free. */

import { WatcherQueue } from '../../base/flow/watcher-queue.ts';
import { limits } from '../../base/limits.ts';
import type { Message } from '../../base/message.ts';
import type { Event } from '../../mvcc/event.ts';
import { bytesOf } from '../../mvcc/recent-events.ts';
import type { Watcher } from '../../mvcc/watcher.ts';
import type { Caller } from '../calls/access.ts';
import type { Output } from '../calls/rpc.ts';
import type { ServiceContext } from './context.ts';

/** etcd: gRPC buffers this much of a stream, and this many responses wait in a channel before it. */
const ETCD_BUFFER_BYTES = 64 * 1024;
const ETCD_QUEUED_MAX = 128;
/** Limit: the imitation of that queue holds at most this many times the bytes of a stream. */
const ETCD_QUEUE_FACTOR = 8;

export class WatchFlow {
  readonly #context: ServiceContext;
  readonly #account: Caller['account'];
  readonly #output: Output<Message>;
  // The next two are created when a watcher first waits. Most streams never need them, and
  // `h2StreamsTotalMax` leaves a stream less than 4 KiB of the heap.
  /** The watchers that wait for this stream's buffer to drain. */
  #blocked: Set<Watcher> | undefined;
  /** The watchers that wait for memory. */
  #queue: WatcherQueue<Watcher> | undefined;
  /** The sizes of the latest responses that etcd would have queued. Only its imitation uses them. */
  #queuedSizes: number[] | undefined;
  /**
   * The size limit of the batches in which a lagging watcher catches up. It is lowered when a batch
   * is refused memory, and doubles with each batch that is admitted.
   */
  #batchBytesMax = Number.POSITIVE_INFINITY;

  constructor(context: ServiceContext, caller: Caller, output: Output<Message>) {
    this.#context = context;
    this.#account = caller.account;
    this.#output = output;
  }

  get catchUpBytesMax(): number {
    const { isTight } = this.#context.responses;
    return isTight
      ? Math.min(limits.streamTightBytesMax, this.#batchBytesMax)
      : this.#batchBytesMax;
  }

  /** Whether the stream's buffer has room. If not, the watcher is resumed when it has drained. */
  hasRoomFor(watcher: Watcher): boolean {
    if (this.#isFull) {
      this.#queue?.leave(watcher);
      this.#resumeOnDrain(watcher);
      return false;
    }
    return true;
  }

  /** etcd counts the responses that wait, whatever their size. */
  get #isFull(): boolean {
    const { orderPolicy, responses } = this.#context;
    const { bufferedBytes } = this.#output;
    if (orderPolicy === undefined || responses.isTight) {
      return bufferedBytes > 0 && bufferedBytes > responses.streamBytesMax;
    }
    if (bufferedBytes > ETCD_QUEUE_FACTOR * responses.streamBytesMax) return true;
    const sizes = this.#queuedSizes;
    if (sizes === undefined || sizes.length < ETCD_QUEUED_MAX) return false;
    return bufferedBytes > sizes.reduce((sum, bytes) => sum + bytes, ETCD_BUFFER_BYTES);
  }

  #noteQueued(bytes: number): void {
    if (this.#output.bufferedBytes > ETCD_BUFFER_BYTES) {
      this.#queuedSizes ??= [];
      if (this.#queuedSizes.push(bytes) > ETCD_QUEUED_MAX) this.#queuedSizes.shift();
    } else this.#queuedSizes = undefined;
  }

  /** Whether there is memory for `events`, encoded as `pairs` keys and values. If not, waits for it. */
  admit(watcher: Watcher, events: readonly Event[], encodedBytes: number, pairs: number): boolean {
    const turnBytes = this.#queue?.leave(watcher) ?? 0;
    const account = this.#account;
    const bytes = account?.estimate(encodedBytes, pairs) ?? 0;
    if (account?.admit(bytes, turnBytes) === false) {
      if (events[0]?.revision === events.at(-1)?.revision) {
        this.#queue ??= new WatcherQueue(account, (waiting) => this.#resume(waiting));
        this.#queue.wait(watcher, bytes);
      } else {
        // Retry with fewer revisions instead of waiting for memory. Previous values can make a
        // batch much larger than its events, so this may take several attempts.
        this.#batchBytesMax = Math.floor(bytesOf(events) / 4);
        this.#context.clock.defer(() => this.#resume(watcher));
      }
      return false;
    }
    if (this.#context.orderPolicy !== undefined) this.#noteQueued(encodedBytes);
    const isGrown = this.#batchBytesMax >= limits.watchCatchUpBytesMax;
    this.#batchBytesMax = isGrown ? Number.POSITIVE_INFINITY : 2 * this.#batchBytesMax + 1;
    return true;
  }

  /** Gives up the watcher's turn for memory. */
  leave(watcher: Watcher): void {
    this.#queue?.leave(watcher);
  }

  remove(watcher: Watcher): void {
    this.#blocked?.delete(watcher);
    this.leave(watcher);
  }

  #resumeOnDrain(watcher: Watcher): void {
    if (this.#blocked !== undefined) return void this.#blocked.add(watcher);
    const blocked = new Set([watcher]);
    this.#blocked = blocked;
    this.#output.onDrain(() => {
      this.#blocked = undefined;
      for (const waiting of blocked) this.#resume(waiting);
    });
  }

  #resume(watcher: Watcher): void {
    this.#context.replica.view().hub.resume(watcher);
  }
}
