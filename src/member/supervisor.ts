/**
 * Starts a member, and decides what happens when it fails. A *run* is the time from the opening of
 * the member's backend to its closing.
 *
 * - Damage to large values, which the backend keeps in separate files, is repaired online: the run
 *   continues while the values are fetched from peers.
 * - After other damage to the backend, the run is stopped, the backend is rebuilt, and a new run
 *   begins with the same listeners and the same lock on the data directory.
 * - With `--ext-join`, a member whose data is beyond repair, or has diverged from the cluster's,
 *   sets that data aside and begins a new run as a new member.
 * - Any other failure rejects `start`, or is passed to `onFatal` if the member has already started.
 */

import { AssertionError, must } from '../base/assert.ts';
import { errors } from '../base/errors.ts';
import { type Clock, type Disk, pause } from '../base/ports.ts';
import { hexId } from '../base/types.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import type { Log } from '../log/log.ts';
import type { RepairMetrics } from '../metrics/repair-families.ts';
import type { KeyIndexLookup } from '../repair/lost-rows.ts';
import { isInValues, type OnlineRepair } from '../repair/online-repair.ts';
import { walReach } from '../repair/wal-reach.ts';
import {
  BootstrapError,
  DivergedError,
  StaleBackendError,
} from '../replica/bootstrap/bootstrap-error.ts';
import { LOST_WAL_REMEDY, verdictOn } from '../replica/data-loss/policy.ts';
import type { Replica } from '../replica/replica.ts';
import { EngineError, isCorrupt } from '../storage/errors.ts';
import { WalCorruptError } from '../wal/segment.ts';
import { adviceFor } from './rebuild/advice.ts';
import { NO_SOURCE, type Rebuilt, unrepairable } from './rebuild/rebuild.ts';

/**
 * How a member stops.
 *
 * - `alone`: the rest of the cluster keeps running, so a leader first transfers its leadership.
 * - `together`: all members are stopping, so a leader does not transfer its leadership.
 * - `killed`: as if the process were killed, the member sends no more responses and writes nothing
 *   more.
 */
export type StopMode = 'alone' | 'together' | 'killed';

/** A member from the opening of its backend to the closing. */
export interface Run {
  readonly replica: Replica;
  /** Resolves when clients are served. */
  serve(): Promise<void>;
  /** Begins an online repair. Returns `null` for a backend without value files. */
  onlineRepair(damage: Error): OnlineRepair | null;
  /** Only the first call has an effect. `repair` keeps the listeners, and flushes nothing. */
  stop(how: StopMode | 'repair'): Promise<void>;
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
  readonly rebuild: ((damage: Error, index: KeyIndexLookup) => Promise<Rebuilt>) | null;
  /** Empties the data directory, so that the next run joins anew. Only with `--ext-join`. */
  readonly replace?: ((loss: Error) => Promise<void>) | undefined;
  readonly onFatal: (error: unknown) => void;
}

/** Limit: a disk that keeps damaging data needs an operator, not an endless series of repairs. */
const REPAIRS_PER_HOUR_MAX = 3;
const HOUR_MS = 3_600_000;
/** How often peers are asked again for values that none of them had. */
const ONLINE_REPAIR_INTERVAL_MS = 1000;
const REMINDER_MS = 60_000;

export class Supervisor<R extends Run> {
  readonly #options: SupervisorOptions<R>;
  #run: R | null = null;
  #isServing = false;
  #damage: Error | null = null;
  #failure: { readonly error: unknown } | null = null;
  #repairsMs: number[] = [];
  /** Why the last rebuild failed. Set while the member serves its intact data instead. */
  #rebuildError: BootstrapError | null = null;
  /** The startup or repair in progress. */
  #work: Promise<void> | null = null;
  #isStarting = false;
  /** A `#repairOnline` that began while the run was waiting for a quorum. */
  #startupRepair: Promise<boolean> | null = null;

  constructor(options: SupervisorOptions<R>) {
    this.#options = options;
  }

  /** The current run. During a rebuild, this is the run that was stopped. */
  get run(): R {
    return must(this.#run, 'the backend has been opened');
  }

  /** `onRunning` is called once, when `run` becomes available. */
  async start(onRunning: () => void): Promise<void> {
    this.#work = this.#bringUp(onRunning);
    await this.#work;
  }

  async close(stopMode: StopMode): Promise<void> {
    this.#options.stopping.abort(errors.stopped);
    try {
      await this.#run?.stop(this.#damage === null ? stopMode : 'killed');
    } finally {
      await Promise.allSettled([this.#work]);
    }
  }

  readonly #hooks: RunHooks = {
    isDamaged: () => this.#damage !== null,
    onDamage: (error) => {
      this.#noteDamage(error);
      if (this.#isServing) this.#beginRepair();
      // Abandoning the replica cancels startup's wait for a quorum.
      else if (this.#mustRebuild && this.#run?.replica.stopping.aborted === false) {
        this.#run.replica.abandon();
      } else this.#repairDuringStartup();
    },
    onFatal: (error) => {
      const { stopping, log, onFatal } = this.#options;
      if (stopping.signal.aborted)
        return log.warn('failed while closing', { error: String(error) });
      if (this.#failure !== null) return;
      this.#failure = { error };
      this.#noteDamage(error);
      if (!this.#isServing) return;
      if (this.#mayBeDamage(error) || error instanceof DivergedError) this.#beginRepair();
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

  /** A lost record can fail an assertion before the engine reports it, at the latest on close. */
  #mayBeDamage(error: unknown): boolean {
    if (this.#options.rebuild === null) return false;
    return this.#damage !== null || error instanceof AssertionError;
  }

  async #bringUp(onRunning?: () => void): Promise<void> {
    const { stopping } = this.#options;
    for (;;) {
      try {
        stopping.signal.throwIfAborted();
        if (this.#damage !== null) await this.#repair(this.#damage);
        if (await this.#tryRun(this.#run === null ? onRunning : undefined)) return;
      } catch (error) {
        await this.#replaceOrThrow(error);
      }
    }
  }

  async #replaceOrThrow(error: unknown): Promise<void> {
    if (!this.#callsForReplacement(error)) throw this.#withRemedy(error);
    await this.#options.replace?.(error);
    this.#forgetDamage();
  }

  /** A disk that needed too many repairs is not given a new member to damage. */
  #callsForReplacement(error: unknown): error is Error {
    const { replace, config } = this.#options;
    if (replace === undefined || this.#exceedsRepairLimit) return false;
    return verdictOn.failure(config, error).action === 'replace';
  }

  #withRemedy(error: unknown): unknown {
    if (error instanceof WalCorruptError) {
      error.message += ` (in ${effective(this.#options.config).walDir}). ${LOST_WAL_REMEDY}`;
    }
    return error;
  }

  /** Opens and serves a run. Returns false if the backend must be rebuilt first. */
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
      if (this.#damage !== null) this.#beginRepair();
      return true;
    } catch (thrown) {
      const error = this.#failure === null ? thrown : this.#failure.error;
      this.#noteDamage(error);
      const continues = this.#mayBeDamage(error) || this.#callsForReplacement(error);
      await this.#run?.stop(continues ? 'repair' : 'alone');
      if (this.#startupRepair !== null) await this.#startupRepair;
      this.#startupRepair = null;
      if (this.#damage === null || error instanceof DivergedError) throw error;
      return false;
    }
  }

  async #serve(): Promise<void> {
    this.#isStarting = true;
    try {
      this.#repairDuringStartup();
      await this.run.serve();
    } finally {
      this.#isStarting = false;
    }
  }

  /** Repairs values during startup: a quorum may need a snapshot, which damage would block. */
  #repairDuringStartup(): void {
    if (!this.#isStarting || this.#damage === null || this.#startupRepair !== null) return;
    const { clock, stopping } = this.#options;
    const { replica } = this.run;
    // The pause lets peers connect.
    this.#startupRepair = pause(clock, ONLINE_REPAIR_INTERVAL_MS, replica.stopping)
      .then(() => this.#repairOnline())
      .catch((error: unknown) => {
        if (!stopping.signal.aborted) this.#hooks.onFatal(error);
        return false;
      })
      .then((isRepaired) => {
        if (!isRepaired && this.#isStarting) replica.abandon();
        return isRepaired;
      });
  }

  #beginRepair(): void {
    const { stopping, onFatal } = this.#options;
    if (stopping.signal.aborted) return;
    this.#work ??= this.#repairOrReplace().catch((error: unknown) => {
      if (!stopping.signal.aborted) onFatal(error);
    });
  }

  /** Tries to repair the damage online. Returns true if it is gone and the run continues. */
  async #repairOnline(): Promise<boolean> {
    const onlineRepair = this.#damage && this.run.onlineRepair(this.#damage);
    const isRepaired = this.#damage && (await this.#repairWhileServing(this.#damage, onlineRepair));
    if (!isRepaired || this.#failure !== null) return false;
    // Safety: do not await below. The engine reports only its first finding, which would be lost.
    onlineRepair?.finish();
    this.#damage = null;
    this.#rebuildError = null;
    this.#startupRepair = null;
    if (this.#isServing) this.#work = null;
    this.#options.metrics.damaged.set(0);
    return true;
  }

  async #repairOrReplace(): Promise<void> {
    if (await (this.#startupRepair ?? this.#repairOnline())) return;
    this.#startupRepair = null;
    this.#options.stopping.signal.throwIfAborted();
    const hasFailed = this.run.replica.stopping.aborted;
    await this.run.stop('repair');
    this.#isServing = false;
    if (this.#failure?.error instanceof DivergedError) {
      await this.#replaceOrThrow(this.#failure.error);
      return this.#bringUp();
    }
    const damage = this.#damage;
    if (damage === null) throw this.#failure?.error;
    try {
      await this.#repair(damage);
    } catch (error) {
      if (hasFailed || !(error instanceof BootstrapError) || this.#exceedsRepairLimit)
        throw this.#withRemedy(error);
      return this.#resume(damage, error);
    }
    await this.#bringUp();
  }

  /** Serves from the damaged backend again, after no source gave a trustworthy rebuild. */
  async #resume(damage: Error, rebuildError: BootstrapError): Promise<void> {
    this.#damage = null;
    this.#rebuildError = rebuildError;
    if (!(await this.#tryRun())) throw rebuildError;
    this.#damage ??= damage;
    this.#beginRepair();
  }

  /**
   * Keeps serving intact data while it tries to repair. Returns true once the damage is gone, and
   * false once a rebuild is possible or the replica has stopped.
   */
  async #repairWhileServing(damage: Error, onlineRepair: OnlineRepair | null): Promise<boolean> {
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
        const outcome =
          (await onlineRepair?.attempt(signal)) ?? (hasPeer() ? 'rebuild' : 'waiting');
        if (outcome === 'mended') break;
        if (outcome === 'rebuild') return false;
        if (isFirst && this.#rebuildError === null && (await this.#hasHistory(signal)))
          return false;
        if (outcome === 'waiting' && clock.monotonic() >= remindMs) {
          remindMs = clock.monotonic() + REMINDER_MS;
          const diverged = [...(onlineRepair?.diverged ?? [])].map(hexId).join() || undefined;
          const { message } = this.#rebuildError ?? unrepairable(damage, NO_SOURCE);
          log.error('backend is damaged', {
            error: message,
            advice: adviceFor(damage),
            'diverged-peers': diverged,
          });
        }
        await pause(
          clock,
          onlineRepair === null ? config.heartbeatInterval : ONLINE_REPAIR_INTERVAL_MS,
          signal,
        );
      }
    } catch (error) {
      stopping.signal.throwIfAborted();
      if (signal.aborted) return false;
      throw error;
    }
    const values = onlineRepair?.replaced ?? 0;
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

  get #exceedsRepairLimit(): boolean {
    return this.#repairsMs.length > REPAIRS_PER_HOUR_MAX;
  }

  async #repair(damage: Error): Promise<void> {
    const { clock, log, metrics, rebuild } = this.#options;
    const nowMs = clock.monotonic();
    this.#repairsMs = [...this.#repairsMs.filter((ms) => nowMs - ms < HOUR_MS), nowMs];
    if (this.#exceedsRepairLimit) {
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
    this.#forgetDamage();
    metrics.repairs.with({ source }).inc();
  }

  #forgetDamage(): void {
    this.#rebuildError = null;
    this.#damage = null;
    this.#failure = null;
    this.#options.metrics.damaged.set(0);
  }
}
