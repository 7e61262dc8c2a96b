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
  /**
   * False for an in-memory member. Its backend is never repaired or rebuilt, so none of its errors
   * is treated as damage to the backend.
   */
  readonly isOnDisk: boolean;
}

/**
 * Holds the error that has stopped the replica. The error is wrapped in an object because any value
 * can be thrown, including `null`, which would otherwise look like "no failure".
 */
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

  /**
   * The error with which the last attempt to replace the damaged backend with a new one failed, or
   * `null` if none has failed. While it is set, the member serves the intact keys of the damaged
   * backend.
   */
  get rebuildError(): BootstrapError | null {
    return this.#rebuildError;
  }

  /**
   * Whether the backend has damage that can be repaired only by building a whole new backend.
   * Damage to the separate files that hold large values does not count, because those values can be
   * fetched from peers while the member keeps running.
   */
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

  /**
   * If `error` means that the backend is corrupt, missing or outdated, stores it as `damage`, logs
   * it and counts it in the metrics. Does nothing if earlier damage is still unrepaired.
   */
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

  /**
   * Records a fatal error of the replica. If the error means that the backend is damaged, it is
   * recorded as `damage` too.
   */
  noteFailure(error: unknown): void {
    this.#failure = { error };
    this.noteDamage(error);
  }

  /**
   * Records that building a new backend has failed, so the damaged one is about to be opened again.
   * The supervisor refuses to serve from a backend with recorded damage, so the record is cleared
   * for the time being, and the caller sets it again with `restoreDamage`. The metric keeps showing
   * the damage.
   */
  suspendDamage(rebuildError: BootstrapError): void {
    this.#damage = null;
    this.#rebuildError = rebuildError;
  }

  /**
   * Records the damage again after it was cleared temporarily so that the damaged backend could be
   * reopened. It is not logged a second time. If newer damage has been found meanwhile, that is
   * kept instead.
   */
  restoreDamage(damage: Error): void {
    this.#damage ??= damage;
  }

  /**
   * Clears the recorded damage, replica failure and rebuild error, and resets the "damaged" metric.
   * Called when the damaged backend has been repaired or rebuilt, or when `--ext-join` has moved it
   * into a `set-aside-N` directory so that the member can start empty.
   */
  clear(): void {
    this.#rebuildError = null;
    this.#damage = null;
    this.#failure = null;
    this.#options.metrics.damaged.set(0);
  }
}
