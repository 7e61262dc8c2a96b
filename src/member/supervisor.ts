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
 *
 * `supervisor-state.ts` lists the supervisor's phases and the transitions between them.
 */

import { assert, must } from '../base/assert.ts';
import { errors } from '../base/errors.ts';
import { pause } from '../base/ports.ts';
import { effective } from '../config/start.ts';
import type { KeyIndexLookup } from '../repair/lost-rows.ts';
import type { OnlineRepair } from '../repair/online-repair.ts';
import { BootstrapError, DivergedError } from '../replica/bootstrap/bootstrap-error.ts';
import { LOST_WAL_REMEDY, verdictOn } from '../replica/data-loss/policy.ts';
import type { Replica } from '../replica/replica.ts';
import { WalCorruptError } from '../wal/segment.ts';
import { Faults } from './faults.ts';
import { RebuildLimit } from './rebuild/limit.ts';
import type { Rebuilt } from './rebuild/rebuild.ts';
import {
  ONLINE_REPAIR_INTERVAL_MS,
  repairWhileServing,
  type WhileServingOptions,
} from './rebuild/while-serving.ts';
import { type StartupRepair, type State, startupRepairOf, transition } from './supervisor-state.ts';

/**
 * How a member stops.
 *
 * - `alone`: the rest of the cluster keeps running, so a leader first transfers its leadership.
 * - `together`: all members are stopping, so a leader does not transfer its leadership.
 * - `killed`: as if the process were killed, the member sends no more responses and writes nothing
 *   more.
 */
export type StopMode = 'alone' | 'together' | 'killed';

/** A member from the opening of its backend to its closing. */
export interface Run {
  readonly replica: Replica;
  /** Waits for a quorum, and resolves when the run serves clients. */
  serve(): Promise<void>;
  /** Begins an online repair. Returns `null` if the backend keeps no values in separate files. */
  onlineRepair(damage: Error): OnlineRepair | null;
  /**
   * Stops the run and closes its backend. Only the first call has an effect. With `repair`, the
   * listeners stay open for the next run, and nothing is flushed to the backend.
   */
  stop(how: StopMode | 'repair'): Promise<void>;
}

/** The functions through which a run reports to its supervisor. */
export interface RunHooks {
  /** Called when the run cannot continue, as after a disk failure, a lost WAL or a bug. */
  readonly onFatal: (error: unknown) => void;
  /** Called when the backend finds corruption, possibly from inside a read. */
  readonly onDamage: (error: Error) => void;
  /** Whether the backend has damage that is not repaired yet. */
  readonly isDamaged: () => boolean;
}

interface SupervisorOptions<R> extends WhileServingOptions {
  readonly open: (hooks: RunHooks) => Promise<R>;
  /** Replaces the damaged backend, which must be closed. It is `null` for an in-memory member. */
  readonly rebuild: ((damage: Error, index: KeyIndexLookup) => Promise<Rebuilt>) | null;
  /**
   * Removes the member from its cluster and empties the data directory, so that the next run joins
   * as a new member. It is set only with `--ext-join`.
   */
  readonly replace?: ((loss: Error) => Promise<void>) | undefined;
  /** Called if the member fails after `start` has resolved. The owner should then close it. */
  readonly onFatal: (error: unknown) => void;
}

/**
 * Invariant: only one task at a time opens, stops or rebuilds. The first is `start`. Another begins
 * only in the phase `serving`, and a task does none of these things after it has reached `serving`.
 * The hooks, which may be called at any moment, only record the fault, and then begin such a task
 * or interrupt the one that is waiting for a quorum.
 */
export class Supervisor<R extends Run> {
  readonly #options: SupervisorOptions<R>;
  readonly #faults: Faults;
  readonly #rebuildLimit = new RebuildLimit();
  #state: State<R> = { phase: 'new', run: null };
  /** The latest start or repair, which may be over. It is kept only for `close` to wait for. */
  #task: Promise<void> | null = null;

  constructor(options: SupervisorOptions<R>) {
    const { config, log, metrics, rebuild } = options;
    this.#options = options;
    this.#faults = new Faults({ config, log, metrics, isOnDisk: rebuild !== null });
  }

  /** The current run. During a rebuild, this is the run that was stopped. */
  get run(): R {
    return must(this.#state.run, 'the backend has been opened');
  }

  /** Resolves when clients are served. `onRunning` is called once, when `run` becomes available. */
  async start(onRunning: () => void): Promise<void> {
    this.#task = this.#bringUp(onRunning);
    await this.#task;
  }

  /**
   * Stops the run, and waits until a start or repair in progress has given up. A run whose backend
   * is damaged is stopped as if it were killed, so that nothing is flushed to that backend.
   */
  async close(stopMode: StopMode): Promise<void> {
    this.#options.stopping.abort(errors.stopped);
    try {
      await this.#state.run?.stop(this.#faults.damage === null ? stopMode : 'killed');
    } finally {
      await Promise.allSettled([this.#task]);
    }
  }

  #enter(next: State<R>): void {
    this.#state = transition(this.#state, next);
  }

  /**
   * All runs share these hooks. A run that was stopped for a repair reports no more faults, because
   * its replica is abandoned and its backend is closed, with one exception: with `--ext-join`, the
   * check that follows the member's removal (`checkNoSuccessor`) waits for peers, and can fail later.
   * That failure is equally true of the next run, which has the same member ID, because a member
   * whose ID has been removed is refused a replacement.
   */
  readonly #hooks: RunHooks = {
    isDamaged: () => this.#faults.damage !== null,
    onDamage: (error) => this.#onDamage(error),
    onFatal: (error) => this.#onFatal(error),
  };

  #onDamage(error: Error): void {
    this.#faults.noteDamage(error);
    const { phase, run } = this.#state;
    if (phase === 'serving' || phase === 'repairing') this.#beginRepair();
    else if (this.#faults.needsRebuild && run?.replica.stopping.aborted === false) {
      // Stopping the replica makes the run's wait for a quorum fail, so that the rebuild can begin.
      run.replica.abandon();
    } else this.#repairDuringStartup();
  }

  #onFatal(error: unknown): void {
    const { stopping, log, onFatal } = this.#options;
    if (stopping.signal.aborted) return log.warn('failed while closing', { error: String(error) });
    if (this.#faults.failure !== null) return;
    this.#faults.noteFailure(error);
    // In any other phase a start or a repair is in progress, and finds the failure on record.
    if (this.#state.phase !== 'serving') return;
    if (this.#faults.mayBeDamage(error) || error instanceof DivergedError) this.#beginRepair();
    else onFatal(error);
  }

  /** Opens runs until one serves. Before each, rebuilds or replaces the data if that is needed. */
  async #bringUp(onRunning?: () => void): Promise<void> {
    const { stopping } = this.#options;
    for (;;) {
      try {
        stopping.signal.throwIfAborted();
        if (this.#faults.damage !== null) await this.#rebuild(this.#faults.damage);
        if (await this.#tryRun(this.#state.run === null ? onRunning : undefined)) return;
      } catch (error) {
        await this.#replaceOrThrow(error);
      }
    }
  }

  /**
   * Opens a run, and returns true once it serves clients. Otherwise it stops the run, and returns
   * false if the backend must be rebuilt, or rejects if the start failed for another reason.
   */
  async #tryRun(onRunning?: () => void): Promise<boolean> {
    const { open, stopping } = this.#options;
    const faults = this.#faults;
    this.#enter({ phase: 'opening', run: this.#state.run });
    try {
      const run = await open(this.#hooks);
      this.#enter({ phase: 'opened', run });
      onRunning?.();
      stopping.signal.throwIfAborted();
      if (!faults.needsRebuild) await this.#waitForQuorum(run);
      if (faults.needsRebuild || faults.failure !== null) throw errors.stopped;
      const repair = startupRepairOf(this.#state);
      this.#enter({ phase: 'serving', run });
      if (faults.damage !== null) this.#beginRepair(repair);
      return true;
    } catch (thrown) {
      this.#settle();
      // If the replica has failed, the start was only interrupted, and the failure is the cause.
      const error = faults.failure === null ? thrown : faults.failure.error;
      faults.noteDamage(error);
      const continues = faults.mayBeDamage(error) || this.#callsForReplacement(error);
      await this.#state.run?.stop(continues ? 'repair' : 'alone');
      const repair = startupRepairOf(this.#state);
      if (repair !== null) await repair;
      if (faults.damage === null || error instanceof DivergedError) throw error;
      return false;
    }
  }

  async #waitForQuorum(run: R): Promise<void> {
    this.#enter({ phase: 'starting', run, repair: null });
    try {
      this.#repairDuringStartup();
      await run.serve();
    } finally {
      this.#settle();
    }
  }

  /** Ends the attempt to start a run, unless it has ended already. */
  #settle(): void {
    const state = this.#state;
    if (state.phase === 'settling') return;
    this.#enter({ phase: 'settling', run: state.run, repair: startupRepairOf(state) });
  }

  /**
   * Begins to repair damaged values while the run waits for a quorum. The repair cannot be left
   * until the run serves: the quorum may depend on a follower that needs a snapshot from this
   * member, and a snapshot cannot be sent while values are damaged.
   */
  #repairDuringStartup(): void {
    const state = this.#state;
    if (state.phase !== 'starting' || state.repair !== null) return;
    if (this.#faults.damage === null) return;
    const { clock, stopping } = this.#options;
    const { replica } = state.run;
    // The pause gives the peers time to connect before they are asked for the values.
    const repair = pause(clock, ONLINE_REPAIR_INTERVAL_MS, replica.stopping)
      .then(() => this.#repairOnline(state.run))
      .catch((error: unknown) => {
        if (!stopping.signal.aborted) this.#onFatal(error);
        return false;
      })
      .then((isRepaired) => {
        // Stopping the replica makes the wait for a quorum fail, so that a rebuild can begin.
        if (!isRepaired && this.#state.phase === 'starting') replica.abandon();
        return isRepaired;
      });
    this.#state = { ...state, repair };
  }

  /**
   * Begins the repair of a run that serves, unless a repair is in progress or the member is being
   * closed. If `startupRepair` is given, its result is used instead of a new online repair.
   */
  #beginRepair(startupRepair: StartupRepair = null): void {
    const { stopping, onFatal } = this.#options;
    const { phase, run } = this.#state;
    if (stopping.signal.aborted || phase !== 'serving') return;
    // Invariant: a repair has a cause on record, which tells it what to do after stopping the run.
    assert(this.#faults.damage !== null || this.#faults.failure !== null, 'a repair has a cause');
    this.#enter({ phase: 'repairing', run });
    this.#task = this.#repairOrReplace(run, startupRepair).catch((error: unknown) => {
      if (!stopping.signal.aborted) onFatal(error);
    });
  }

  /** Tries to repair the damage online. Returns true if the damage is gone and the run continues. */
  async #repairOnline(run: R): Promise<boolean> {
    const { damage, rebuildError } = this.#faults;
    if (damage === null) return false;
    const onlineRepair = run.onlineRepair(damage);
    const damaged = { replica: run.replica, damage, onlineRepair, rebuildError };
    const isRepaired = await repairWhileServing(this.#options, damaged);
    if (!isRepaired || this.#faults.failure !== null) return false;
    // Safety: do not await from here on. After `finish`, the backend reports new damage only once.
    // If that report came while the old damage was still on record, it would be ignored and lost.
    onlineRepair?.finish();
    const state = this.#state;
    if (state.phase === 'repairing') this.#enter({ phase: 'serving', run });
    else if ('repair' in state) this.#state = { ...state, repair: null };
    this.#faults.clear();
    return true;
  }

  /**
   * Repairs a run that was serving: online if possible, and otherwise by stopping it, rebuilding
   * or replacing its data, and opening a new run. Rejects if the member cannot continue.
   */
  async #repairOrReplace(run: R, startupRepair: StartupRepair): Promise<void> {
    if (await (startupRepair ?? this.#repairOnline(run))) return;
    this.#options.stopping.signal.throwIfAborted();
    const hasFailed = run.replica.stopping.aborted;
    await run.stop('repair');
    // Read the faults only now, because closing the backend can reveal the damage behind a failure.
    const { damage, failure } = this.#faults;
    if (failure?.error instanceof DivergedError) {
      await this.#replaceOrThrow(failure.error);
      return this.#bringUp();
    }
    if (damage === null) throw failure?.error;
    try {
      await this.#rebuild(damage);
    } catch (error) {
      if (hasFailed || !(error instanceof BootstrapError) || this.#rebuildLimit.isExceeded)
        throw this.#withRemedy(error);
      return this.#resume(damage, error);
    }
    await this.#bringUp();
  }

  /**
   * Opens the damaged backend again after a rebuild has failed, so that the member serves its
   * intact keys while it waits for a peer that can help.
   */
  async #resume(damage: Error, rebuildError: BootstrapError): Promise<void> {
    this.#faults.suspendDamage(rebuildError);
    if (!(await this.#tryRun())) throw rebuildError;
    this.#faults.restoreDamage(damage);
    this.#beginRepair();
  }

  async #rebuild(damage: Error): Promise<void> {
    const { clock, log, metrics, rebuild } = this.#options;
    const { run } = this.#state;
    this.#enter({ phase: 'rebuilding', run });
    this.#rebuildLimit.count(damage, clock.monotonic());
    log.warn('backend is damaged; rebuilding it', { error: damage.message });
    const index = run?.replica.view().store ?? null;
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
    this.#faults.clear();
    metrics.repairs.with({ source }).inc();
  }

  async #replaceOrThrow(error: unknown): Promise<void> {
    if (!this.#callsForReplacement(error)) throw this.#withRemedy(error);
    this.#enter({ phase: 'replacing', run: this.#state.run });
    await this.#options.replace?.(error);
    this.#faults.clear();
  }

  /**
   * Whether `--ext-join` should replace this member with a new one because of `error`. It should
   * not after too many rebuilds, because the same disk would damage the new member's data too.
   */
  #callsForReplacement(error: unknown): error is Error {
    const { replace, config } = this.#options;
    if (replace === undefined || this.#rebuildLimit.isExceeded) return false;
    return verdictOn.failure(config, error).action === 'replace';
  }

  /** If `error` reports a corrupt WAL, adds the WAL's directory and advice to its message. */
  #withRemedy(error: unknown): unknown {
    if (error instanceof WalCorruptError) {
      error.message += ` (in ${effective(this.#options.config).walDir}). ${LOST_WAL_REMEDY}`;
    }
    return error;
  }
}
