/** One direction of a proxied connection, which can be held, delayed or throttled. */

import type { Socket } from 'node:net';

export interface Shape {
  readonly isHeld: boolean;
  readonly delayMs: number;
  readonly bytesPerSecond: number;
}

/** Limit: if the queue exceeds either size, reading from the sender pauses until it shrinks. */
const QUEUED_BYTES_MAX = 4 * 1024 * 1024;
const QUEUED_CHUNKS_MAX = 4096;
const SLICES_PER_SECOND = 10;

export class Flow {
  readonly #from: Socket;
  readonly #to: Socket;
  readonly #shapeOf: () => Shape;
  readonly #queue: { data: Buffer; readonly sentMs: number }[] = [];
  #queuedBytes = 0;
  /** The time at which the bandwidth limit allows the next write. */
  #freeMs = 0;
  #isDiscarding = false;
  #timer: NodeJS.Timeout | undefined;

  constructor(from: Socket, to: Socket, shapeOf: () => Shape) {
    this.#from = from;
    this.#to = to;
    this.#shapeOf = shapeOf;
    from.on('data', (data: Buffer) => {
      if (this.#isDiscarding) return;
      this.#queue.push({ data, sentMs: performance.now() });
      this.#queuedBytes += data.length;
      this.flush();
    });
    to.on('drain', () => this.flush());
  }

  /** Drops the queued data and all data that follows it. Does nothing if the queue is empty. */
  discard(): void {
    if (this.#queue.length === 0) return;
    this.#isDiscarding = true;
    this.#queue.length = this.#queuedBytes = 0;
    this.flush();
  }

  /** Forwards queued data as far as the faults allow. Passes on a close once the queue is empty. */
  flush(): void {
    clearTimeout(this.#timer);
    const shape = this.#shapeOf();
    if (!shape.isHeld) {
      this.#deliverDue(shape);
      if (this.#queue.length === 0 && this.#from.destroyed) this.#to.destroySoon();
    }
    const isFull = this.#queuedBytes > QUEUED_BYTES_MAX || this.#queue.length > QUEUED_CHUNKS_MAX;
    if (isFull || this.#to.writableNeedDrain) this.#from.pause();
    else this.#from.resume();
  }

  #deliverDue({ delayMs, bytesPerSecond }: Shape): void {
    for (let next = this.#queue[0]; next !== undefined; next = this.#queue[0]) {
      const nowMs = performance.now();
      const waitMs = Math.max(next.sentMs + delayMs, this.#freeMs) - nowMs;
      if (waitMs > 0) {
        this.#timer = setTimeout(() => this.flush(), waitMs);
        return;
      }
      const slice = next.data.subarray(0, Math.ceil(bytesPerSecond / SLICES_PER_SECOND));
      next.data = next.data.subarray(slice.length);
      if (next.data.length === 0) this.#queue.shift();
      this.#queuedBytes -= slice.length;
      this.#freeMs = nowMs + (1000 * slice.length) / bytesPerSecond;
      if (this.#to.writable) this.#to.write(slice);
    }
  }
}
