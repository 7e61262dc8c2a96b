/**
 * Lets the clusters of one round begin each measurement at the same moment. The speed of virtual
 * cores changes from second to second, and affects only simultaneous measurements alike.
 */

export class Barrier {
  #parties: number;
  readonly #waiting: (() => void)[] = [];

  constructor(parties: number) {
    this.#parties = parties;
  }

  /** Resolves when every party has arrived or left. The barrier can then be used again. */
  arrive(): Promise<void> {
    return new Promise((resolve) => {
      this.#waiting.push(resolve);
      this.#release();
    });
  }

  /** Each party must call this when it has ended or failed, so that no other waits for it. */
  leave(): void {
    this.#parties--;
    this.#release();
  }

  #release(): void {
    if (this.#waiting.length < this.#parties) return;
    for (const resolve of this.#waiting.splice(0)) resolve();
  }
}
