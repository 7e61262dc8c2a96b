/** A token bucket with a burst size and a refill rate per second. */

export class TokenBucket {
  readonly #burst: number;
  readonly #perMs: number;
  #left: number;
  #atMs: number;

  constructor(burst: number, perSecond: number, nowMs: number) {
    this.#burst = burst;
    this.#perMs = perSecond / 1000;
    this.#left = burst;
    this.#atMs = nowMs;
  }

  /** Takes one token. Returns false, and takes nothing, if none is available. */
  take(nowMs: number): boolean {
    const refilled = this.#left + (nowMs - this.#atMs) * this.#perMs;
    this.#left = Math.min(this.#burst, refilled);
    this.#atMs = nowMs;
    if (this.#left < 1) return false;
    this.#left--;
    return true;
  }
}
