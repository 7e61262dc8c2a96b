/**
 * gRPC's client-side keepalive (proposal A8). Any byte from the server is a sign of life, because
 * on a slow link the acknowledgement of a ping waits behind the data.
 */

import type { Clock, Stop } from '../../../base/ports.ts';
import type { KeepAlive } from '../../../client/runtime.ts';
import { after } from '../../../platform/clock.ts';

/** gRPC's default time to wait for the acknowledgement of a ping. */
const TIMEOUT_MS = 20_000;

interface PingTarget {
  /** Whether a call is open. etcd disconnects a client that pings without an open call. */
  hasCalls(): boolean;
  ping(): void;
  onTimeout(): void;
}

export class Pinger {
  readonly #clock: Clock;
  readonly #keepAlive: KeepAlive;
  readonly #connection: PingTarget;
  #state: 'waiting' | 'pinged' | 'dormant' | 'stopped' = 'waiting';
  #lastReadMs: number;
  #stopTimer: Stop | undefined;

  constructor(clock: Clock, keepAlive: KeepAlive, connection: PingTarget) {
    this.#clock = clock;
    this.#keepAlive = keepAlive;
    this.#connection = connection;
    this.#lastReadMs = clock.monotonic();
    if (Number.isFinite(keepAlive.intervalMs)) this.#check();
  }

  onBytesReceived(): void {
    this.#lastReadMs = this.#clock.monotonic();
    if (this.#state === 'pinged') this.#check();
  }

  /** Pings at once if a ping became due while no call was open. */
  callOpened(): void {
    if (this.#state === 'dormant') this.#check();
  }

  stop(): void {
    this.#state = 'stopped';
    this.#stopTimer?.();
  }

  #check(): void {
    const clock = this.#clock;
    const { intervalMs, timeoutMs } = this.#keepAlive;
    const leftMs = this.#lastReadMs + intervalMs - clock.monotonic();
    this.#stopTimer?.();
    if (leftMs > 0) {
      this.#state = 'waiting';
      this.#stopTimer = after(clock, Math.ceil(leftMs), () => this.#check());
    } else if (this.#connection.hasCalls()) {
      this.#state = 'pinged';
      this.#connection.ping();
      // Defer the timeout: if the process was suspended or blocked, the ping's acknowledgement may
      // be waiting to be read.
      this.#stopTimer = after(clock, timeoutMs || TIMEOUT_MS, () =>
        clock.defer(() => this.#state === 'pinged' && this.#connection.onTimeout()),
      );
    } else this.#state = 'dormant';
  }
}
