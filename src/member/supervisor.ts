/**
 * Decides what happens when a member fails. If its backend is damaged, the current run is stopped,
 * the backend is rebuilt, and a new run begins with the same listeners and directory lock.
 * Any other failure rejects the start or, later, goes to the member's owner.
 */

import { AssertionError, must } from '../base/assert.ts';
import { errors } from '../base/errors.ts';
import { type Clock, pause } from '../base/ports.ts';
import type { Settings } from '../config/flags.ts';
import { effective } from '../config/start.ts';
import type { Log } from '../log/log.ts';
import type { RepairMetrics } from '../metrics/repair-families.ts';
import { systemDisk } from '../platform/disk.ts';
import { StaleBackendError } from '../replica/bootstrap-error.ts';
import { LOST_WAL_REMEDY } from '../replica/lost-wal.ts';
import type { Replica } from '../replica/replica.ts';
import { EngineError, isCorrupt } from '../storage/errors.ts';
import { readHistory } from '../wal/history.ts';
import { WalCorruptError } from '../wal/segment.ts';
import { NO_SOURCE, type RepairSource, unrepairable } from './rebuild.ts';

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
  readonly log: Log;
  readonly metrics: RepairMetrics;
  readonly stopping: AbortController;
  readonly open: (hooks: RunHooks) => Promise<R>;
  /** `null` for a member in memory. */
  readonly rebuild: ((damage: Error) => Promise<{ source: RepairSource; kept: string }>) | null;
  readonly onFatal: (error: unknown) => void;
}

/** Limit: a disk that keeps damaging data needs an operator, not an endless series of repairs. */
const REPAIRS_PER_HOUR_MAX = 3;
const HOUR_MS = 3_600_000;

export class Supervisor<R extends Run> {
  readonly #options: SupervisorOptions<R>;
  #run: R | null = null;
  #isServing = false;
  #damage: Error | null = null;
  #failure: { readonly error: unknown } | null = null;
  #repairsMs: number[] = [];
  /** The start or the recovery in progress. */
  #work: Promise<void> | null = null;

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
      else if (this.#run?.replica.stopping.aborted === false) this.#run.replica.abandon();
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
    const { config, metrics, rebuild } = this.#options;
    if (this.#damage !== null || rebuild === null) return;
    if (error instanceof StaleBackendError) {
      this.#damage = new EngineError('corrupt', `${effective(config).snapDir}/db`, error);
    } else if (isCorrupt(error)) this.#damage = error;
    else return;
    metrics.damaged.set(1);
    metrics.corruptions.with({ part: 'backend' }).inc();
  }

  /** A lost record fails an assertion first. The engine reports it by the time it is closed. */
  #mayBeDamage(error: unknown): boolean {
    if (this.#options.rebuild === null) return false;
    return this.#damage !== null || error instanceof AssertionError;
  }

  async #bringUp(onRunning?: () => void): Promise<void> {
    const { config, stopping } = this.#options;
    try {
      do {
        stopping.signal.throwIfAborted();
        if (this.#damage !== null) await this.#repair(this.#damage);
      } while (!(await this.#tryRun(this.#run === null ? onRunning : undefined)));
    } catch (error) {
      if (error instanceof WalCorruptError) {
        error.message += ` (in ${effective(config).walDir}). ${LOST_WAL_REMEDY}`;
      }
      throw error;
    }
  }

  /** False if it met damage. */
  async #tryRun(onRunning?: () => void): Promise<boolean> {
    const { open, stopping } = this.#options;
    try {
      this.#run = await open(this.#hooks);
      onRunning?.();
      stopping.signal.throwIfAborted();
      if (this.#damage === null) await this.#run.serve();
      if (this.#damage !== null || this.#failure !== null) throw errors.stopped;
      this.#isServing = true;
      this.#work = null;
      return true;
    } catch (thrown) {
      const error = this.#failure === null ? thrown : this.#failure.error;
      this.#noteDamage(error);
      await this.#run?.stop(this.#mayBeDamage(error) ? 'repair' : 'alone');
      if (this.#damage === null) throw error;
      return false;
    }
  }

  #beginRecovery(): void {
    const { stopping, onFatal } = this.#options;
    if (stopping.signal.aborted) return;
    this.#work ??= this.#recover().catch((error: unknown) => {
      if (!stopping.signal.aborted) onFatal(error);
    });
  }

  async #recover(): Promise<void> {
    if (this.#damage !== null && !this.#shouldStop()) await this.#waitForSource(this.#damage);
    await this.run.stop('repair');
    this.#isServing = false;
    if (this.#damage === null) throw this.#failure?.error;
    await this.#bringUp();
  }

  /** Whether the replica has stopped anyway, or a peer is connected to rebuild from. */
  #shouldStop(): boolean {
    const { replica } = this.run;
    const members = replica.view().members.list();
    return (
      replica.stopping.aborted || members.some(({ id }) => replica.peers.activeSinceMs(id) !== null)
    );
  }

  /** While there is nothing to rebuild from, the member keeps serving the data that is intact. */
  async #waitForSource(damage: Error): Promise<void> {
    const { config, clock, log } = this.#options;
    const { signal } = this.#options.stopping;
    const range = { after: 0, upTo: this.run.replica.wal.snapshotIndex };
    const skip = async (): Promise<void> => signal.throwIfAborted();
    if (await readHistory(systemDisk, effective(config).walDir, range, skip)) return;
    if (this.#shouldStop()) return;
    log.error('backend is damaged', { error: unrepairable(damage, NO_SOURCE).message });
    while (!this.#shouldStop() && !signal.aborted)
      await pause(clock, config.heartbeatInterval, signal);
  }

  async #repair(damage: Error): Promise<void> {
    const { clock, log, metrics, rebuild } = this.#options;
    const nowMs = clock.monotonic();
    this.#repairsMs = [...this.#repairsMs.filter((ms) => nowMs - ms < HOUR_MS), nowMs];
    if (this.#repairsMs.length > REPAIRS_PER_HOUR_MAX) {
      throw unrepairable(
        damage,
        `it was rebuilt ${REPAIRS_PER_HOUR_MAX} times within an hour, so check the disk`,
      );
    }
    log.warn('backend is damaged; rebuilding it', { error: damage.message });
    const { source, kept } = await must(rebuild, 'only a backend on disk is damaged')(damage);
    log.warn('rebuilt the backend; the damaged one can be deleted', { source, path: kept });
    this.#damage = null;
    this.#failure = null;
    metrics.damaged.set(0);
    metrics.repairs.with({ source }).inc();
  }
}
