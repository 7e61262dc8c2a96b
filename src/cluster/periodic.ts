/**
 * Work that is due again and again, on the time of the ticks it is given. One run is under way at
 * a time: what falls due meanwhile is done once, after it.
 */

import { errors } from '../base/errors.ts';

/** Work by its name, to be called once per heartbeat interval; some of it takes longer. */
export type Upkeep = Readonly<Record<string, (nowMs: number) => void | Promise<void>>>;

interface PeriodicWork {
  /** Milliseconds from one beginning to the next; 0: never. */
  readonly intervalMs: number;
  /** Ends soon after the signal is aborted; how it ends then does not matter. */
  readonly run: (signal: AbortSignal) => Promise<void>;
}

export class Periodic {
  readonly #work: PeriodicWork;
  readonly #stop = new AbortController();
  #begunMs: number | null = null;
  #underWay: Promise<void> | null = null;

  constructor(work: PeriodicWork) {
    this.#work = work;
  }

  /** Settles as the run does that has begun; how one ends that was told to stop does not matter. */
  tick(now: number): Promise<void> | undefined {
    const { intervalMs } = this.#work;
    this.#begunMs ??= now;
    if (intervalMs === 0) return;
    if (this.#underWay !== null || now - this.#begunMs < intervalMs) return;
    this.#begunMs = now;
    return this.#run();
  }

  async #run(): Promise<void> {
    const { signal } = this.#stop;
    if (signal.aborted) return;
    const running = this.#work.run(signal);
    this.#underWay = running;
    try {
      await running;
    } catch (error) {
      if (!signal.aborted) throw error;
    } finally {
      this.#underWay = null;
    }
  }

  /** Resolves when nothing is under way any more, and nothing will be. */
  async close(): Promise<void> {
    this.#stop.abort(errors.stopped);
    await this.#underWay?.catch(() => {});
  }
}
