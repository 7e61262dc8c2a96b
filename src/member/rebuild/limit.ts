/**
 * Limits how often a member rebuilds its backend. A disk that keeps damaging data needs an
 * operator, not an endless series of rebuilds.
 */

import { unrepairable } from './rebuild.ts';

const REBUILDS_PER_HOUR_MAX = 3;
const HOUR_MS = 3_600_000;

export class RebuildLimit {
  /** The times of the latest attempt to rebuild the backend and of those in the hour before it. */
  #attemptsMs: readonly number[] = [];

  /**
   * Whether the latest attempt to rebuild the backend was refused, because there were more than
   * `REBUILDS_PER_HOUR_MAX` attempts within an hour.
   */
  get isExceeded(): boolean {
    return this.#attemptsMs.length > REBUILDS_PER_HOUR_MAX;
  }

  /**
   * Counts an attempt to rebuild the backend. Throws a `BootstrapError` if the attempt exceeds the
   * limit.
   */
  count(damage: Error, nowMs: number): void {
    this.#attemptsMs = [...this.#attemptsMs.filter((ms) => nowMs - ms < HOUR_MS), nowMs];
    if (!this.isExceeded) return;
    throw unrepairable(
      damage,
      `it was rebuilt ${REBUILDS_PER_HOUR_MAX} times within an hour, so check the disk`,
    );
  }
}
