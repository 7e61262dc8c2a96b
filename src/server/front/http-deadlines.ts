/**
 * Deadlines of gateway calls. They are checked on each tick, because few clients set one and a
 * timer per call would be expensive.
 */

import type { Writable } from 'node:stream';

export class Deadlines {
  readonly #monotonic: () => number;
  readonly #pending = new Map<Writable, { readonly atMs: number; expire: () => void }>();

  constructor(monotonic: () => number) {
    this.#monotonic = monotonic;
  }

  get size(): number {
    return this.#pending.size;
  }

  /** Calls `expire` unless `response` ends within `ms`. An `ms` of `null` sets no deadline. */
  add(ms: number | null, response: Writable, expire: () => void): void {
    if (ms === null) return;
    if (ms < 1) {
      // Treat a deadline under 1 ms as already passed. Such a call times out in etcd too.
      expire();
      return;
    }
    this.#pending.set(response, { atMs: this.#monotonic() + ms, expire });
    response.once('close', () => this.#pending.delete(response));
  }

  tick(nowMs: number): void {
    for (const [response, { atMs, expire }] of this.#pending) {
      if (nowMs < atMs) continue;
      this.#pending.delete(response);
      if (!response.writableEnded) expire();
    }
  }
}
