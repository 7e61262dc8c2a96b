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
 * The number of busy event loop turns after which `settled` stops waiting. Otherwise traffic that
 * bypasses the `Throttle`, such as that of the v2 API, could keep manual time from advancing.
 */
const BUSY_TURNS_MAX = 10_000;
/** The limit that applies instead after such a wait, until the members have been idle again. */
const STILL_BUSY_TURNS_MAX = 100;
/** The busy turns that each request adds to either limit, so that a long chain of calls can end. */
const TURNS_PER_REQUEST = 40;

/** A request that awaits its response. A client's request has the gRPC path of its method. */
interface Request {
  readonly route: string;
  readonly path: string;
}

export class Activity {
  #events = 0;
  #steps = 0;
  #turn = 0;
  /** The busy turns of the current wait, less the allowance of its requests. */
  #busyTurns = 0;
  #busyTurnsMax = BUSY_TURNS_MAX;
  readonly #awaited = new Set<Request>();
  /** Routes whose last request got no response, presumably because of a fault. */
  readonly #stalled = new Set<string>();

  /** The number of event loop turns that `settled` has waited so far. */
  get turn(): number {
    return this.#turn;
  }

  /** Whether `settled` has stopped waiting, and the members have not been idle since. */
  get hasGivenUp(): boolean {
    return this.#busyTurnsMax === STILL_BUSY_TURNS_MAX;
  }

  note(): void {
    this.#events++;
  }

  /** Makes room for a request that the `Throttle` has counted, which limits such traffic itself. */
  allowRequest(): void {
    this.#busyTurns -= TURNS_PER_REQUEST;
  }

  /**
   * Makes `settled` wait for the response to a request to `target`, unless an earlier wait for
   * that target and `path` timed out. Call the returned function when the response arrives.
   */
  expect(target: string, path = ''): Stop {
    const route = `${target} ${path}`;
    const request = { route, path };
    const step = this.#steps;
    this.note();
    if (!this.#stalled.has(route)) this.#awaited.add(request);
    return () => {
      this.note();
      this.#awaited.delete(request);
      if (step === this.#steps) this.#stalled.delete(route);
    };
  }

  /**
   * Resolves when members and clients are idle, or `isNeeded` returns false. It awaits no response
   * from a method that `isHeld`.
   */
  async settled(isNeeded: () => boolean, isHeld: (path: string) => boolean): Promise<void> {
    const missing = (): Request[] => [...this.#awaited].filter(({ path }) => !isHeld(path));
    let quietTurns = 0;
    let quietMs = 0;
    this.#busyTurns = 0;
    while (quietTurns < QUIET_TURNS || (quietMs < RESPONSE_MS_MAX && missing().length > 0)) {
      if (!isNeeded()) return;
      const events = this.#events;
      const beganMs = systemClock.monotonic();
      await new Promise<void>((resolve) => systemClock.defer(resolve));
      this.#turn++;
      quietTurns++;
      quietMs += Math.min(systemClock.monotonic() - beganMs, TURN_MS_MAX);
      if (events === this.#events) continue;
      if (++this.#busyTurns > this.#busyTurnsMax) {
        this.#busyTurnsMax = STILL_BUSY_TURNS_MAX;
        return;
      }
      quietTurns = 0;
      quietMs = 0;
    }
    for (const request of missing()) {
      this.#stalled.add(request.route);
      this.#awaited.delete(request);
    }
    this.#busyTurnsMax = BUSY_TURNS_MAX;
    this.#steps++;
  }
}
