/**
 * Keepalive as in grpc-go's server: disconnects a client that pings too often, and pings a client
 * that has been idle. There are no timers here. The connection passes in the current time.
 */

export interface KeepaliveOptions {
  /** The minimum interval between a client's pings while calls are open. 0 means gRPC's default. */
  readonly minTimeMs: number;
  /** The idle time after which the server sends a ping. */
  readonly intervalMs: number;
  /**
   * How long the client has to respond to the server's ping before it is disconnected. If this or
   * `intervalMs` is 0, both use gRPC's defaults.
   */
  readonly timeoutMs: number;
}

const MIN_TIME_DEFAULT_MS = 300_000;
const INTERVAL_DEFAULT_MS = 2 * 3600 * 1000;
const TIMEOUT_DEFAULT_MS = 20_000;

/** The minimum ping interval while no call is open (etcd sets PermitWithoutStream to false). */
const IDLE_MIN_TIME_MS = 2 * 3600 * 1000;
const STRIKES_MAX = 2;

export class PingPolicy {
  readonly #minTimeMs: number;
  #lastPingMs = Number.NEGATIVE_INFINITY;
  #strikes = 0;
  #hasResponded = false;

  constructor(minTimeMs: number) {
    this.#minTimeMs = minTimeMs > 0 ? minTimeMs : MIN_TIME_DEFAULT_MS;
  }

  /** Records that HEADERS or DATA was sent, which makes the next ping acceptable. */
  noteResponse(): void {
    this.#hasResponded = true;
  }

  /** Records a ping. Returns false if the client has pinged too often. */
  admit(nowMs: number, openCalls: number): boolean {
    const passedMs = nowMs - this.#lastPingMs;
    this.#lastPingMs = nowMs;
    if (this.#hasResponded) {
      this.#hasResponded = false;
      this.#strikes = 0;
      return true;
    }
    if (passedMs < (openCalls === 0 ? IDLE_MIN_TIME_MS : this.#minTimeMs)) this.#strikes++;
    return this.#strikes <= STRIKES_MAX;
  }
}

/** Decides when to ping an idle client, and when to consider it dead. */
export class IdleMonitor {
  readonly #intervalMs: number;
  readonly #timeoutMs: number;
  #hasActivity = false;
  #idleSinceMs: number;
  #pinged = false;

  constructor({ intervalMs, timeoutMs }: KeepaliveOptions, nowMs: number) {
    const given = intervalMs > 0 && timeoutMs > 0;
    this.#intervalMs = given ? intervalMs : INTERVAL_DEFAULT_MS;
    this.#timeoutMs = given ? timeoutMs : TIMEOUT_DEFAULT_MS;
    this.#idleSinceMs = nowMs;
  }

  noteActivity(): void {
    this.#hasActivity = true;
  }

  tick(nowMs: number): 'wait' | 'ping' | 'dead' {
    if (this.#hasActivity) {
      this.#hasActivity = false;
      this.#pinged = false;
      this.#idleSinceMs = nowMs;
      return 'wait';
    }
    const silentMs = nowMs - this.#idleSinceMs;
    if (silentMs >= this.#intervalMs + this.#timeoutMs && this.#pinged) return 'dead';
    if (silentMs < this.#intervalMs || this.#pinged) return 'wait';
    this.#pinged = true;
    return 'ping';
  }
}
