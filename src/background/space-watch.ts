/**
 * Two opt-in extensions to etcd: a warning before the quota is reached, and clearing this member's
 * NOSPACE alarm once there is space again. Other members' alarms are left alone.
 *
 * Invariant: the warning and the alarm are cleared well below the levels that trigger them, so that
 * neither flaps.
 */

import { EtcdError } from '../base/errors.ts';
import { humanBytes } from '../go-forms/human-bytes.ts';
import type { Log, LogFields } from '../log/log.ts';

export interface SpaceWatchOptions {
  readonly quotaBytes: number;
  /** Warn at this percentage of the quota; 0 disables the warning. */
  readonly warningPercent: number;
  /** Clear the alarm below this percentage of the quota; 0 leaves that to the operator. */
  readonly clearPercent: number;
  readonly size: { readonly total: number; readonly inUse: number };
  /** Whether this member's own NOSPACE alarm is active. */
  readonly isAlarmed: () => boolean;
  readonly defragment: () => Promise<void>;
  /** Proposes clearing this member's NOSPACE alarm. */
  readonly disarm: () => Promise<unknown>;
  readonly warned: (isActive: boolean) => void;
  readonly log: Log;
}

const CHECK_MS = 1000;
/** Minimum time between two attempts to clear the alarm. */
const RETRY_MS = 10_000;
/** The warning clears once the size is this many percentage points below the warning level. */
const WARNING_SLACK_PERCENT = 5;

export class SpaceWatch {
  readonly #options: SpaceWatchOptions;
  #checkMs = 0;
  #clearMs = 0;
  #isWarning = false;
  #isClearing = false;

  constructor(options: SpaceWatchOptions) {
    this.#options = options;
    if (options.warningPercent > 0) options.warned(false);
  }

  /** Checks the size at the monotonic time `nowMs`, and awaits any attempt to clear the alarm. */
  async tick(nowMs: number): Promise<void> {
    if (nowMs < this.#checkMs) return;
    this.#checkMs = nowMs + CHECK_MS;
    const { warningPercent, clearPercent, isAlarmed, size } = this.#options;
    if (warningPercent > 0) this.#warn(warningPercent);
    if (clearPercent === 0 || this.#isClearing || nowMs < this.#clearMs || !isAlarmed()) return;
    if (size.inUse >= this.#percentOfQuota(clearPercent)) return;
    this.#clearMs = nowMs + RETRY_MS;
    this.#isClearing = true;
    try {
      await this.#clear(this.#percentOfQuota(clearPercent));
    } finally {
      this.#isClearing = false;
    }
  }

  #warn(percent: number): void {
    const { size, log, warned } = this.#options;
    const isWarning = this.#isWarning
      ? size.total >= this.#percentOfQuota(percent - WARNING_SLACK_PERCENT)
      : size.total >= this.#percentOfQuota(percent);
    if (isWarning === this.#isWarning) return;
    this.#isWarning = isWarning;
    warned(isWarning);
    const fields = { ...this.#fields(), 'warning-percent': percent };
    if (isWarning) log.warn('database size is near the quota', fields);
    else log.info('database size is no longer near the quota', fields);
  }

  async #clear(levelBytes: number): Promise<void> {
    const { size, log, defragment, disarm } = this.#options;
    log.info('clearing the NOSPACE alarm of this member', this.#fields());
    try {
      // The quota counts unused space too, so defragment if the total size is still too high.
      if (size.total >= levelBytes) await defragment();
      if (size.total >= levelBytes) return;
      await disarm();
    } catch (error) {
      if (!(error instanceof EtcdError)) throw error;
      log.warn('failed to clear the NOSPACE alarm of this member', { error: error.message });
      return;
    }
    log.info('cleared the NOSPACE alarm of this member', this.#fields());
  }

  #percentOfQuota(percent: number): number {
    return (this.#options.quotaBytes * percent) / 100;
  }

  #fields(): LogFields {
    const { size, quotaBytes } = this.#options;
    return {
      'current-db-size-bytes': size.total,
      'current-db-size': humanBytes(size.total),
      'current-db-size-in-use-bytes': size.inUse,
      'current-db-size-in-use': humanBytes(size.inUse),
      'quota-size-bytes': quotaBytes,
      'quota-size': humanBytes(quotaBytes),
    };
  }
}
