/** Runs jobs in the order of their arrival, several at a time, and staggers their starts. */

import { setTimeout as sleep } from 'node:timers/promises';

export class Lanes {
  readonly #width: number;
  readonly #gapMs: number;
  readonly #running = new Set<Promise<unknown>>();
  #turn: Promise<unknown> = Promise.resolve();

  constructor(width: number, gapMs: number) {
    this.#width = width;
    this.#gapMs = gapMs;
  }

  async run<T>(job: () => Promise<T>): Promise<T> {
    const started = this.#turn.then(async () => {
      while (this.#running.size >= this.#width) await Promise.race(this.#running);
      const result = job();
      const ended: Promise<unknown> = Promise.allSettled([result]).then(() =>
        this.#running.delete(ended),
      );
      this.#running.add(ended);
      return { result };
    });
    this.#turn = started.then(() => sleep(this.#gapMs));
    return (await started).result;
  }
}
