/**
 * Decides what happens when a member fails. Damaged values are replaced while it runs. For other
 * damage to its backend, the current run is stopped, the backend is rebuilt, and a new run begins
 * with the same listeners and directory lock.
 * Any other failure rejects the start or, later, goes to the member's owner.
 */

import { AssertionError, must } from '../base/assert.ts';
import { errors } from '../base/errors.ts';
import { type Clock, type Disk, pause } from '../base/ports.ts';
import { hexId } from '../base/types.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import type { Log } from '../log/log.ts';
import type { RepairMetrics } from '../metrics/repair-families.ts';
import type { KeyIndex } from '../repair/lost-rows.ts';
import { isInValues, type Mending } from '../repair/mend.ts';
import { walReach } from '../repair/wal-reach.ts';
import { BootstrapError, StaleBackendError } from '../replica/bootstrap-error.ts';
import { LOST_WAL_REMEDY } from '../replica/lost-wal.ts';
import type { Replica } from '../replica/replica.ts';
import { EngineError, isCorrupt } from '../storage/errors.ts';
import { WalCorruptError } from '../wal/segment.ts';
import { NO_SOURCE, type Rebuilt, unrepairable } from './rebuild.ts';
import { adviceFor } from './repair-advice.ts';

/**
 * A leader hands over to another member, unless all stop together. A member that is killed sends no
 * response and writes nothing more.
 */
export type Ending = 'alone' | 'together' | 'killed';

/** A member from the opening of its backend to the closing. */
export interface Run {
  readonly replica: Replica;
  /** Resolves when clients are served. */
  serve(): Promise<void>;
  /** `null` for a backend without value files. */
  mending(damage: Error): Mending | null;
  /** Only the first call counts. `repair` keeps the listeners, and flushes nothing. */
  stop(how: Ending | 'repair'): Promise<void>;
}

export interface RunHooks {
  readonly onFatal: (error: unknown) => void;
  readonly onDamage: (error: Error) => void;
  readonly isDamaged: () => boolean;
}

interface SupervisorOptions<R> {
  readonly config: Settings;
  readonly clock: Clock;
  readonly disk: Disk;
  readonly log: Log;
  readonly metrics: RepairMetrics;
  readonly stopping: AbortController;
  readonly open: (hooks: RunHooks) => Promise<R>;
  /** `null` for a member in memory. */
  readonly rebuild: ((damage: Error, index: KeyIndex) => Promise<Rebuilt>) | null;
  readonly onFatal: (error: unknown) => void;
}

/** Limit: a disk that keeps damaging data needs an operator, not an endless series of repairs. */
const REPAIRS_PER_HOUR_MAX = 3;
const HOUR_MS = 3_600_000;
/** How often peers are asked again for values that none of them had. */
const MEND_INTERVAL_MS = 1000;
const REMINDER_MS = 60_000;

export class Supervisor<R extends Run> {
  readonly #options: SupervisorOptions<R>;
  #run: R | null = null;
  #isServing = false;
  #damage: Error | null = null;
  #failure: { readonly error: unknown } | null = null;
  #repairsMs: number[] = [];
  /** Why the last rebuild failed, while the member serves what is intact instead. */
  #refusal: BootstrapError | null = null;
  /** The start or the recovery in progress. */
  #work: Promise<void> | null = null;
  #isStarting = false;
  /** A `#mend` that began while the run was waiting for a quorum. */
  #earlyMend: Promise<boolean> | null = null;

  constructor(options: SupervisorOptions<R>) {
    this.#options = options;
  }

  /** During a repair, the one that was stopped. */
  get run(): R {
    return must(this.#run, 'the backend has been opened');
  }

  /** `onRunning` is called once, when `run` becomes available. */
  async start(onRunning: () => void): Promise<void> {
    this.#work = this.#bringUp(onRunning);
    await this.#work;
  }

  async close(ending: Ending): Promise<void> {
    this.#options.stopping.abort(errors.stopped);
    try {
      await this.#run?.stop(this.#damage === null ? ending : 'killed');
    } finally {
      await Promise.allSettled([this.#work]);
    }
  }

  readonly #hooks: RunHooks = {
    isDamaged: () => this.#damage !== null,
    onDamage: (error) => {
      this.#noteDamage(error);
      if (this.#isServing) this.#beginRecovery();
      // Ends the wait for a quorum.
      else if (this.#mustRebuild && this.#run?.replica.stopping.aborted === false) {
        this.#run.replica.abandon();
      } else this.#mendEarly();
    },
    onFatal: (error) => {
      const { stopping, log, onFatal } = this.#options;
      if (stopping.signal.aborted)
        return log.warn('failed while closing', { error: String(error) });
      if (this.#failure !== null) return;
      this.#failure = { error };
      this.#noteDamage(error);
      if (!this.#isServing) return;
      if (this.#mayBeDamage(error)) this.#beginRecovery();
      else onFatal(error);
    },
  };

  #noteDamage(error: unknown): void {
    const { config, log, metrics, rebuild } = this.#options;
    if (this.#damage !== null || rebuild === null) return;
    if (error instanceof StaleBackendError) {
      this.#damage = new EngineError('corrupt', `${effective(config).snapDir}/db`, error);
    } else if (isCorrupt(error)) this.#damage = error;
    else return;
    log.error('found damage in the backend', { error: this.#damage.message });
    metrics.damaged.set(1);
    metrics.corruptions.with({ part: 'backend' }).inc();
  }

  get #mustRebuild(): boolean {
    return this.#damage !== null && !isInValues(this.#damage);
  }

  /** A lost record fails an assertion first. The engine reports it by the time it is closed. */
  #mayBeDamage(error: unknown): boolean {
    if (this.#options.rebuild === null) return false;
    return this.#damage !== null || error instanceof AssertionError;
  }

  async #bringUp(onRunning?: () => void): Promise<void> {
    const { stopping } = this.#options;
    try {
      do {
        stopping.signal.throwIfAborted();
        if (this.#damage !== null) await this.#repair(this.#damage);
      } while (!(await this.#tryRun(this.#run === null ? onRunning : undefined)));
    } catch (error) {
      throw this.#explained(error);
    }
  }

  #explained(error: unknown): unknown {
    if (error instanceof WalCorruptError) {
      error.message += ` (in ${effective(this.#options.config).walDir}). ${LOST_WAL_REMEDY}`;
    }
    return error;
  }

  /** False if it met damage. */
  async #tryRun(onRunning?: () => void): Promise<boolean> {
    const { open, stopping } = this.#options;
    try {
      this.#run = await open(this.#hooks);
      onRunning?.();
      stopping.signal.throwIfAborted();
      if (!this.#mustRebuild) await this.#serve();
      if (this.#mustRebuild || this.#failure !== null) throw errors.stopped;
      this.#isServing = true;
      this.#work = null;
      if (this.#damage !== null) this.#beginRecovery();
      return true;
    } catch (thrown) {
      const error = this.#failure === null ? thrown : this.#failure.error;
      this.#noteDamage(error);
      await this.#run?.stop(this.#mayBeDamage(error) ? 'repair' : 'alone');
      if (this.#earlyMend !== null) await this.#earlyMend;
      this.#earlyMend = null;
      if (this.#damage === null) throw error;
      return false;
    }
  }

  async #serve(): Promise<void> {
    this.#isStarting = true;
    try {
      this.#mendEarly();
      await this.run.serve();
    } finally {
      this.#isStarting = false;
    }
  }

  /** The quorum that a start waits for may need a snapshot, which a damaged value prevents. */
  #mendEarly(): void {
    if (!this.#isStarting || this.#damage === null || this.#earlyMend !== null) return;
    const { clock, stopping } = this.#options;
    const { replica } = this.run;
    // The pause lets peers connect.
    this.#earlyMend = pause(clock, MEND_INTERVAL_MS, replica.stopping)
      .then(() => this.#mend())
      .catch((error: unknown) => {
        if (!stopping.signal.aborted) this.#hooks.onFatal(error);
        return false;
      })
      .then((isMended) => {
        if (!isMended && this.#isStarting) replica.abandon();
        return isMended;
      });
  }

  #beginRecovery(): void {
    const { stopping, onFatal } = this.#options;
    if (stopping.signal.aborted) return;
    this.#work ??= this.#recover().catch((error: unknown) => {
      if (!stopping.signal.aborted) onFatal(error);
    });
  }

  /** True if the damage is gone, and the run goes on. */
  async #mend(): Promise<boolean> {
    const mending = this.#damage && this.run.mending(this.#damage);
    const isMended = this.#damage && (await this.#repairWhileServing(this.#damage, mending));
    if (!isMended || this.#failure !== null) return false;
    // Safety: no wait in between. The engine reports only its first finding, which would be lost.
    mending?.finish();
    this.#damage = null;
    this.#refusal = null;
    this.#earlyMend = null;
    if (this.#isServing) this.#work = null;
    this.#options.metrics.damaged.set(0);
    return true;
  }

  async #recover(): Promise<void> {
    if (await (this.#earlyMend ?? this.#mend())) return;
    this.#earlyMend = null;
    this.#options.stopping.signal.throwIfAborted();
    const hasFailed = this.run.replica.stopping.aborted;
    await this.run.stop('repair');
    this.#isServing = false;
    const damage = this.#damage;
    if (damage === null) throw this.#failure?.error;
    try {
      await this.#repair(damage);
    } catch (error) {
      if (hasFailed || !(error instanceof BootstrapError) || this.#isWornOut)
        throw this.#explained(error);
      return this.#resume(damage, error);
    }
    await this.#bringUp();
  }

  /** No source gave a backend that could be trusted, so the damaged one serves again. */
  async #resume(damage: Error, refusal: BootstrapError): Promise<void> {
    this.#damage = null;
    this.#refusal = refusal;
    if (!(await this.#tryRun())) throw refusal;
    this.#damage ??= damage;
    this.#beginRecovery();
  }

  /**
   * Keeps serving the data that is intact until the damage is gone (true), or a rebuild is possible
   * or the replica has stopped anyway (false).
   */
  async #repairWhileServing(damage: Error, mending: Mending | null): Promise<boolean> {
    const { config, clock, log, metrics, stopping } = this.#options;
    const { replica } = this.run;
    const signal = AbortSignal.any([stopping.signal, replica.stopping]);
    const hasPeer = (): boolean =>
      replica
        .view()
        .members.list()
        .some(({ id }) => replica.peers.activeSinceMs(id) !== null);
    let remindMs = Number.NEGATIVE_INFINITY;
    try {
      for (let isFirst = true; ; isFirst = false) {
        signal.throwIfAborted();
        const outcome = (await mending?.attempt(signal)) ?? (hasPeer() ? 'rebuild' : 'waiting');
        if (outcome === 'mended') break;
        if (outcome === 'rebuild') return false;
        if (isFirst && this.#refusal === null && (await this.#hasHistory(signal))) return false;
        if (outcome === 'waiting' && clock.monotonic() >= remindMs) {
          remindMs = clock.monotonic() + REMINDER_MS;
          const diverged = [...(mending?.diverged ?? [])].map(hexId).join() || undefined;
          const { message } = this.#refusal ?? unrepairable(damage, NO_SOURCE);
          log.error('backend is damaged', {
            error: message,
            advice: adviceFor(damage),
            'diverged-peers': diverged,
          });
        }
        await pause(clock, mending === null ? config.heartbeatInterval : MEND_INTERVAL_MS, signal);
      }
    } catch (error) {
      stopping.signal.throwIfAborted();
      if (signal.aborted) return false;
      throw error;
    }
    const values = mending?.replaced ?? 0;
    if (values === 0) log.warn('the damaged values are no longer needed');
    else {
      const evidence = ['the checksums stored in the backend'];
      log.warn('replaced damaged values', { source: 'peer', values, evidence });
      metrics.repairs.with({ source: 'peer' }).inc();
    }
    return true;
  }

  #hasHistory(signal: AbortSignal): Promise<boolean> {
    const { config, disk } = this.#options;
    return walReach(disk, effective(config).walDir, this.run.replica.wal)(0, signal);
  }

  get #isWornOut(): boolean {
    return this.#repairsMs.length > REPAIRS_PER_HOUR_MAX;
  }

  async #repair(damage: Error): Promise<void> {
    const { clock, log, metrics, rebuild } = this.#options;
    const nowMs = clock.monotonic();
    this.#repairsMs = [...this.#repairsMs.filter((ms) => nowMs - ms < HOUR_MS), nowMs];
    if (this.#isWornOut) {
      throw unrepairable(
        damage,
        `it was rebuilt ${REPAIRS_PER_HOUR_MAX} times within an hour, so check the disk`,
      );
    }
    log.warn('backend is damaged; rebuilding it', { error: damage.message });
    const index = this.#run?.replica.view().store ?? null;
    const rebuilt = await must(rebuild, 'only a backend on disk is damaged')(damage, index);
    const { source, kept: path, evidence, isVerified } = rebuilt;
    const fields = { source, path, evidence };
    if (isVerified) log.warn('rebuilt the backend; the damaged one can be deleted', fields);
    else {
      log.error(
        'rebuilt the backend, but it is unverified; compare it with a peer or a backup',
        fields,
      );
      metrics.unverified.inc();
    }
    this.#refusal = null;
    this.#damage = null;
    this.#failure = null;
    metrics.damaged.set(0);
    metrics.repairs.with({ source }).inc();
  }
}
