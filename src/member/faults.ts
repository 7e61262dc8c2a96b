/**
 * What is known to be wrong with a member: damage to its backend, and the failure of its replica.
 * Either can be reported at any moment, whatever the supervisor is doing, and stays on record here
 * until it is repaired. This class only records and classifies. `supervisor.ts` acts on it.
 */

import { AssertionError } from '../base/assert.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import type { Log } from '../log/log.ts';
import type { RepairMetrics } from '../metrics/repair-families.ts';
import { isInValues } from '../repair/online-repair.ts';
import { type BootstrapError, StaleBackendError } from '../replica/bootstrap/bootstrap-error.ts';
import { EngineError, isCorrupt } from '../storage/errors.ts';

interface FaultsOptions {
  readonly config: Settings;
  readonly log: Log;
  readonly metrics: RepairMetrics;
  /** False for an in-memory member, for which no error counts as damage. */
  readonly isOnDisk: boolean;
}

/** A wrapper, because any value can be thrown, including `null`. */
interface Failure {
  readonly error: unknown;
}

export class Faults {
  readonly #options: FaultsOptions;
  #damage: Error | null = null;
  #failure: Failure | null = null;
  #rebuildError: BootstrapError | null = null;

  constructor(options: FaultsOptions) {
    this.#options = options;
  }

  /** The first damage that was found in the backend and is not repaired yet. */
  get damage(): Error | null {
    return this.#damage;
  }

  /** The first fatal error of the replica. A replica that has failed cannot continue. */
  get failure(): Failure | null {
    return this.#failure;
  }

  /** Why the last rebuild failed. Set while the member serves its intact keys instead. */
  get rebuildError(): BootstrapError | null {
    return this.#rebuildError;
  }

  /** Whether there is damage outside the files of large values, which alone are repaired online. */
  get needsRebuild(): boolean {
    return this.#damage !== null && !isInValues(this.#damage);
  }

  /**
   * Whether damage to the backend may be the cause of `error`. A lost record can make an assertion
   * fail before the backend reports the damage, which it does at the latest when it is closed.
   */
  mayBeDamage(error: unknown): boolean {
    if (!this.#options.isOnDisk) return false;
    return this.#damage !== null || error instanceof AssertionError;
  }

  /** Records, logs and counts `error` if it means damage, unless damage is already on record. */
  noteDamage(error: unknown): void {
    const { config, log, metrics, isOnDisk } = this.#options;
    if (this.#damage !== null || !isOnDisk) return;
    if (error instanceof StaleBackendError) {
      this.#damage = new EngineError('corrupt', `${effective(config).snapDir}/db`, error);
    } else if (isCorrupt(error)) this.#damage = error;
    else return;
    log.error('found damage in the backend', { error: this.#damage.message });
    metrics.damaged.set(1);
    metrics.corruptions.with({ part: 'backend' }).inc();
  }

  /** Records a fatal error of the replica, and also as damage if that is what the error means. */
  noteFailure(error: unknown): void {
    this.#failure = { error };
    this.noteDamage(error);
  }

  /**
   * Records that a rebuild has failed, and takes the damage off the record until `restoreDamage`,
   * so that the damaged backend can be opened again. The metric keeps showing the damage.
   */
  suspendDamage(rebuildError: BootstrapError): void {
    this.#damage = null;
    this.#rebuildError = rebuildError;
  }

  /** Puts suspended damage back on record without logging it again, unless there is newer damage. */
  restoreDamage(damage: Error): void {
    this.#damage ??= damage;
  }

  /** Forgets everything, because the backend has been repaired, rebuilt or set aside. */
  clear(): void {
    this.#rebuildError = null;
    this.#damage = null;
    this.#failure = null;
    this.#options.metrics.damaged.set(0);
  }
}
