/**
 * Detects when the members and clients in this process are idle, so that manual time can advance.
 * They communicate over real sockets, so idleness is inferred from the activity that they report.
 */

import type { Stop } from '../../../base/ports.ts';
import { systemClock } from '../../../platform/clock.ts';

/** This many event loop turns without activity count as idle. Loopback I/O needs only a few. */
const QUIET_TURNS = 8;
/** The real time to wait for a response, which may include hashing a password on another thread. */
const RESPONSE_MS_MAX = 500;
/**
 * The most that one event loop turn counts towards `RESPONSE_MS_MAX`, so that a CPU-starved process
 * does not stop waiting for a response too early.
 */
const TURN_MS_MAX = 5;
/**
 * The number of busy event loop turns after which `settled` stops waiting. Otherwise a client that
 * never stops sending would keep manual time from advancing.
 */
const BUSY_TURNS_MAX = 10_000;

export class Activity {
  #events = 0;
  #steps = 0;
  readonly #awaited = new Set<{ readonly route: string }>();
  /** Routes whose last request got no response, presumably because of a fault. */
  readonly #stalled = new Set<string>();

  note(): void {
    this.#events++;
  }

  /**
   * Makes `settled` wait for the response to a request on `route`, unless an earlier wait on that
   * route timed out. Call the returned function when the response arrives.
   */
  expect(route: string): Stop {
    const request = { route };
    const step = this.#steps;
    this.note();
    if (!this.#stalled.has(route)) this.#awaited.add(request);
    return () => {
      this.note();
      this.#awaited.delete(request);
      if (step === this.#steps) this.#stalled.delete(route);
    };
  }

  async settled(): Promise<void> {
    let quietTurns = 0;
    let quietMs = 0;
    let busyTurns = 0;
    while (quietTurns < QUIET_TURNS || (this.#awaited.size > 0 && quietMs < RESPONSE_MS_MAX)) {
      const events = this.#events;
      const beganMs = systemClock.monotonic();
      await new Promise<void>((resolve) => systemClock.defer(resolve));
      quietTurns++;
      quietMs += Math.min(systemClock.monotonic() - beganMs, TURN_MS_MAX);
      if (events === this.#events) continue;
      if (++busyTurns > BUSY_TURNS_MAX) return;
      quietTurns = 0;
      quietMs = 0;
    }
    for (const { route } of this.#awaited) this.#stalled.add(route);
    this.#awaited.clear();
    this.#steps++;
  }
}
