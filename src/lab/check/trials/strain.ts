/** Measures whether the machine has CPU and memory for another lab, or was too busy in a run. */

import { cpus, freemem } from 'node:os';
import { setTimeout } from 'node:timers/promises';
import { seconds } from '../../observe/record.ts';
import { STALL_MS } from '../../observe/verdict.ts';

const TICK_MS = 100;
const WINDOW_TICKS = 50;
/**
 * How long idle CPU time is measured before another lab starts. It is long enough to include the
 * startup load of the previous lab.
 */
const SAMPLE_MS = 3000;
const IDLE_SHARE_MIN = 0.3;
const FREE_BYTES_MIN = 512 * 1024 * 1024;

/** Detects an overloaded machine: if a timer here lags by `STALL_MS`, Patroni is delayed too. */
export class Strain implements Disposable {
  readonly #delays: number[] = [];
  readonly #timer = setInterval(() => this.#tick(), TICK_MS);
  #lastMs = performance.now();
  #worstMs = 0;
  #queryMs = 0;

  /**
   * Times a query on a new connection to a healthy node. A slow query shows that PostgreSQL is
   * short of CPU, even if the timers of this process run on time.
   */
  async time(query: Promise<unknown>): Promise<void> {
    const startMs = performance.now();
    await query;
    this.#queryMs = performance.now() - startMs;
  }

  /** Returns a message if the machine has been too busy, and otherwise null. */
  problem(): string | null {
    this.#tick();
    if (this.#queryMs > STALL_MS / 2) {
      return `the machine was too busy: an empty query took ${seconds(this.#queryMs)}`;
    }
    if (this.#worstMs < STALL_MS) return null;
    return `the machine was too busy: the lab fell ${seconds(this.#worstMs)} behind`;
  }

  [Symbol.dispose](): void {
    clearInterval(this.#timer);
  }

  #tick(): void {
    const nowMs = performance.now();
    this.#delays.push(Math.max(nowMs - this.#lastMs - TICK_MS, 0));
    this.#lastMs = nowMs;
    if (this.#delays.length > WINDOW_TICKS) this.#delays.shift();
    const totalMs = this.#delays.reduce((sum, ms) => sum + ms);
    this.#worstMs = Math.max(this.#worstMs, totalMs);
  }
}

export async function hasRoom(signal: AbortSignal): Promise<boolean> {
  const idleMs = (): number => cpus().reduce((sum, { times }) => sum + times.idle, 0);
  const beforeMs = idleMs();
  const startMs = performance.now();
  await setTimeout(SAMPLE_MS, undefined, { signal }).catch(() => undefined);
  const share = (idleMs() - beforeMs) / cpus().length / (performance.now() - startMs);
  return !signal.aborted && share >= IDLE_SHARE_MIN && freemem() >= FREE_BYTES_MIN;
}
