/**
 * Starts a member, and decides what happens when it fails.
 *
 * - Damage to large values, which the backend keeps in separate files, is repaired online: the
 *   incarnation continues while the values are fetched from peers.
 * - After other damage to the backend, the incarnation is stopped, the backend is rebuilt, and a new
 *   incarnation begins with the same listeners and the same lock on the data directory.
 * - With `--ext-join`, a member whose data is beyond repair, or has diverged from the cluster's,
 *   sets that data aside and begins a new incarnation as a new member.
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

/**
 * A member's backend, replica and services, from the opening of the backend to its closing. If the
 * backend has to be rebuilt, the member stops its `Incarnation` and opens a new one afterwards.
 */
export interface Incarnation {
  readonly replica: Replica;
  /** Waits for a quorum, and resolves when the member serves clients. */
  serve(): Promise<void>;
  /**
   * Returns the object that replaces the backend's unreadable values with copies from peers, while
   * the member keeps running. Returns `null` if the backend keeps no values in separate files,
   * since only those can be repaired in this way.
   */
  onlineRepair(damage: Error): OnlineRepair | null;
  /**
   * Stops the replica and the services, and closes the backend. Only the first call has an effect.
   * With `repair`, the listeners stay open so that the member can serve again after the repair, and
   * the changes held in memory are not written to the backend.
   */
  stop(how: StopMode | 'repair'): Promise<void>;
}

/**
 * The functions through which a member's backend, replica and services report faults to the
 * `Supervisor`.
 */
export interface FaultHooks {
  /** Called when the replica cannot continue, as after a disk failure, a lost WAL or a bug. */
  readonly onFatal: (error: unknown) => void;
  /** Called when the backend finds corruption, possibly from inside a read. */
  readonly onDamage: (error: Error) => void;
  /** Whether the backend has damage that is not repaired yet. */
  readonly isDamaged: () => boolean;
}

interface SupervisorOptions<R> extends WhileServingOptions {
  readonly open: (hooks: FaultHooks) => Promise<R>;
  /**
   * Builds a new backend from the WAL or from peers, in place of the damaged one, which must be
   * closed. It is `null` for an in-memory member.
   */
  readonly rebuild: ((damage: Error, index: KeyIndexLookup) => Promise<Rebuilt>) | null;
  /**
   * Removes the member's ID from its cluster and moves its data into a `set-aside-N` directory, so
   * that it joins as a new member when it is opened again. It is set only with `--ext-join`.
   */
  readonly replace?: ((loss: Error) => Promise<void>) | undefined;
  /**
   * Called if the member fails after `start` has resolved. The code that started the member should
   * then close it.
   */
  readonly onFatal: (error: unknown) => void;
}

/**
 * Starts a member, and repairs or stops it when it fails.
 *
 * Invariant: only one asynchronous task at a time opens the backend, stops the replica or rebuilds
 * the backend. The first task is the member's start, and each later one is a repair. A task's work
 * ends when the member serves clients (the phase `serving`), and a repair begins only in that
 * phase, so tasks never overlap. Faults can be reported at any moment, but the callbacks for them
 * only record the fault, and then either begin a repair or interrupt a task that is waiting for a
 * quorum.
 */
export class Supervisor<R extends Incarnation> {
  readonly #options: SupervisorOptions<R>;
  readonly #faults: Faults;
  readonly #rebuildLimit = new RebuildLimit();
  #state: State<R> = { phase: 'new', incarnation: null };
  /**
   * The promise of the latest start or repair of the member, which may have settled already. It is
   * kept only so that `close` can wait for it.
   */
  #task: Promise<void> | null = null;

  constructor(options: SupervisorOptions<R>) {
    const { config, log, metrics, rebuild } = options;
    this.#options = options;
    this.#faults = new Faults({ config, log, metrics, isOnDisk: rebuild !== null });
  }

  /**
   * The backend, replica and services that were opened last. While a damaged backend is being
   * rebuilt, these are the old ones, which have been stopped.
   */
  get current(): R {
    return must(this.#state.incarnation, 'the backend has been opened');
  }

  /**
   * Starts the member, and resolves when it serves clients. `onRunning` is called once before that,
   * when the backend and the replica have first been opened and the getter `current` can be used.
   */
  async start(onRunning: () => void): Promise<void> {
    this.#task = this.#bringUp(onRunning);
    await this.#task;
  }

  /**
   * Stops the replica and its services, and waits until a start or repair in progress has given up.
   * If the backend is damaged, they are stopped as if the process were killed, so that nothing more
   * is written to that backend.
   */
  async close(stopMode: StopMode): Promise<void> {
    this.#options.stopping.abort(errors.stopped);
    try {
      await this.#state.incarnation?.stop(this.#faults.damage === null ? stopMode : 'killed');
    } finally {
      await Promise.allSettled([this.#task]);
    }
  }

  #enter(next: State<R>): void {
    this.#state = transition(this.#state, next);
  }

  /**
   * The callbacks through which the backend and the replica report faults. The same callbacks are
   * used again when the member is reopened after a repair. That is safe because the old replica is
   * stopped and the old backend is closed, so they report no more faults.
   *
   * There is one exception. With `--ext-join`, a member that learns of its removal from the cluster
   * asks its peers whether a newer member has taken its place, and that check can fail after the
   * reopening. Its failure rightly stops the reopened member too, which still has the removed ID,
   * because `--ext-join` refuses to give a removed member a new one.
   */
  readonly #hooks: FaultHooks = {
    isDamaged: () => this.#faults.damage !== null,
    onDamage: (error) => this.#onDamage(error),
    onFatal: (error) => this.#onFatal(error),
  };

  #onDamage(error: Error): void {
    this.#faults.noteDamage(error);
    const { phase, incarnation } = this.#state;
    if (phase === 'serving' || phase === 'repairing') this.#beginRepair();
    else if (this.#faults.needsRebuild && incarnation?.replica.stopping.aborted === false) {
      // The member is still starting. Stopping the replica makes its wait for a quorum fail, so
      // that the damaged backend can be closed and rebuilt.
      incarnation.replica.abandon();
    } else this.#repairDuringStartup();
  }

  #onFatal(error: unknown): void {
    const { stopping, log, onFatal } = this.#options;
    if (stopping.signal.aborted) return log.warn('failed while closing', { error: String(error) });
    if (this.#faults.failure !== null) return;
    this.#faults.noteFailure(error);
    // In any phase other than `serving`, a start or a repair is in progress. It will find the
    // failure in `#faults` and handle it, so nothing more is needed here.
    if (this.#state.phase !== 'serving') return;
    if (this.#faults.mayBeDamage(error) || error instanceof DivergedError) this.#beginRepair();
    else onFatal(error);
  }

  /**
   * Tries to start the member until it serves clients. Before each attempt, builds a new backend if
   * the present one is damaged. If the data is beyond repair, `--ext-join` moves it away so that
   * the next attempt joins as a new member; without that flag, this rejects.
   */
  async #bringUp(onRunning?: () => void): Promise<void> {
    const { stopping } = this.#options;
    for (;;) {
      try {
        stopping.signal.throwIfAborted();
        if (this.#faults.damage !== null) await this.#rebuild(this.#faults.damage);
        if (await this.#tryStart(this.#state.incarnation === null ? onRunning : undefined)) return;
      } catch (error) {
        await this.#replaceOrThrow(error);
      }
    }
  }

  /**
   * Makes one attempt to start the member: opens its backend, replica and services, and returns
   * true once they serve clients. Otherwise it stops them again, and returns false if the backend
   * must be rebuilt, or rejects if the start failed for another reason.
   */
  async #tryStart(onRunning?: () => void): Promise<boolean> {
    const { open, stopping } = this.#options;
    const faults = this.#faults;
    this.#enter({ phase: 'opening', incarnation: this.#state.incarnation });
    try {
      const incarnation = await open(this.#hooks);
      this.#enter({ phase: 'opened', incarnation });
      onRunning?.();
      stopping.signal.throwIfAborted();
      if (!faults.needsRebuild) await this.#waitForQuorum(incarnation);
      if (faults.needsRebuild || faults.failure !== null) throw errors.stopped;
      const repair = startupRepairOf(this.#state);
      this.#enter({ phase: 'serving', incarnation });
      if (faults.damage !== null) this.#beginRepair(repair);
      return true;
    } catch (thrown) {
      this.#settle();
      // If the replica has failed, `thrown` only says that this interrupted the start. Use the
      // replica's own error, which is the real cause.
      const error = faults.failure === null ? thrown : faults.failure.error;
      faults.noteDamage(error);
      const continues = faults.mayBeDamage(error) || this.#callsForReplacement(error);
      await this.#state.incarnation?.stop(continues ? 'repair' : 'alone');
      const repair = startupRepairOf(this.#state);
      if (repair !== null) await repair;
      if (faults.damage === null || error instanceof DivergedError) throw error;
      return false;
    }
  }

  async #waitForQuorum(incarnation: R): Promise<void> {
    this.#enter({ phase: 'starting', incarnation, repair: null });
    try {
      this.#repairDuringStartup();
      await incarnation.serve();
    } finally {
      this.#settle();
    }
  }

  /**
   * Enters the phase `settling`, which marks the attempt to start the member as over, whether it
   * has succeeded or failed. Does nothing if that phase has been entered already.
   */
  #settle(): void {
    const state = this.#state;
    if (state.phase === 'settling') return;
    this.#enter({
      phase: 'settling',
      incarnation: state.incarnation,
      repair: startupRepairOf(state),
    });
  }

  /**
   * If the backend has unreadable values, begins to fetch copies from peers while the starting
   * member waits for a quorum. That cannot be left until the member serves: the quorum may depend
   * on a follower that needs a snapshot from this member, and a snapshot cannot be sent while
   * values are unreadable.
   */
  #repairDuringStartup(): void {
    const state = this.#state;
    if (state.phase !== 'starting' || state.repair !== null) return;
    if (this.#faults.damage === null) return;
    const { clock, stopping } = this.#options;
    const { replica } = state.incarnation;
    // Pause first, so that the peers have time to connect before they are asked for copies of the
    // values that this member's backend can no longer read.
    const repair = pause(clock, ONLINE_REPAIR_INTERVAL_MS, replica.stopping)
      .then(() => this.#repairOnline(state.incarnation))
      .catch((error: unknown) => {
        if (!stopping.signal.aborted) this.#onFatal(error);
        return false;
      })
      .then((isRepaired) => {
        // If the backend's unreadable values could not be replaced with copies from peers, the
        // whole backend must be rebuilt. Stop Raft on this member, so that its wait for a quorum
        // fails and the rebuild can begin.
        if (!isRepaired && this.#state.phase === 'starting') replica.abandon();
        return isRepaired;
      });
    this.#state = { ...state, repair };
  }

  /**
   * Begins to repair a member that is serving clients, unless a repair is in progress or the member
   * is being closed. A repair starts by trying to fetch copies of the backend's unreadable values
   * from peers. If such an attempt began during startup, it is passed as `startupRepair`, and its
   * result is awaited instead of making a new attempt.
   */
  #beginRepair(startupRepair: StartupRepair = null): void {
    const { stopping, onFatal } = this.#options;
    const { phase, incarnation } = this.#state;
    if (stopping.signal.aborted || phase !== 'serving') return;
    // Invariant: a repair begins only after damage to the backend or a failure of the Raft loop has
    // been recorded in `#faults`. The repair relies on that record to choose between building a new
    // backend, rejoining the cluster under a new ID, and giving up.
    assert(this.#faults.damage !== null || this.#faults.failure !== null, 'a repair has a cause');
    this.#enter({ phase: 'repairing', incarnation });
    this.#task = this.#repairOrReplace(incarnation, startupRepair).catch((error: unknown) => {
      if (!stopping.signal.aborted) onFatal(error);
    });
  }

  /**
   * Tries to replace the values that the backend can no longer read with copies from peers, without
   * stopping the member. Returns true if the damage is gone and the member can keep running.
   */
  async #repairOnline(incarnation: R): Promise<boolean> {
    const { damage, rebuildError } = this.#faults;
    if (damage === null) return false;
    const onlineRepair = incarnation.onlineRepair(damage);
    const damaged = { replica: incarnation.replica, damage, onlineRepair, rebuildError };
    const isRepaired = await repairWhileServing(this.#options, damaged);
    if (!isRepaired || this.#faults.failure !== null) return false;
    // Safety: do not await between `finish` and `#faults.clear()`. `finish` tells the backend that
    // the repair is over, after which it reports any new damage, but only once. `#faults` ignores a
    // report while it still holds the old damage, so a report between the two calls would be lost.
    onlineRepair?.finish();
    const state = this.#state;
    if (state.phase === 'repairing') this.#enter({ phase: 'serving', incarnation });
    else if ('repair' in state) this.#state = { ...state, repair: null };
    this.#faults.clear();
    return true;
  }

  /**
   * Repairs a member whose backend was found damaged, or whose Raft loop failed, while it was
   * serving clients. It first tries to replace any stored values that have become unreadable with
   * copies from peers, while the member keeps serving. If that is not enough, it closes the backend
   * and starts the member again in one of two ways:
   * - If the backend is damaged, with a new backend that is built from the WAL or from peers.
   * - If the data has diverged from the cluster's, as a new, empty member with a new ID. This
   *   requires `--ext-join`. The old data is moved into a `set-aside-N` directory, not deleted.
   *
   * Rejects if the member cannot continue, for example with diverged data and no `--ext-join`.
   */
  async #repairOrReplace(incarnation: R, startupRepair: StartupRepair): Promise<void> {
    if (await (startupRepair ?? this.#repairOnline(incarnation))) return;
    this.#options.stopping.signal.throwIfAborted();
    const hasFailed = incarnation.replica.stopping.aborted;
    await incarnation.stop('repair');
    // Read `#faults` only after the replica has stopped. A damaged backend can make the replica
    // fail an assertion first, and report the damage itself only when it is closed.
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
   * Opens the damaged backend again after the attempt to build a new one has failed, so that the
   * member serves its intact keys while it waits for a peer that can help.
   */
  async #resume(damage: Error, rebuildError: BootstrapError): Promise<void> {
    this.#faults.suspendDamage(rebuildError);
    if (!(await this.#tryStart())) throw rebuildError;
    this.#faults.restoreDamage(damage);
    this.#beginRepair();
  }

  async #rebuild(damage: Error): Promise<void> {
    const { clock, log, metrics, rebuild } = this.#options;
    const { incarnation } = this.#state;
    this.#enter({ phase: 'rebuilding', incarnation });
    this.#rebuildLimit.count(damage, clock.monotonic());
    log.warn('backend is damaged; rebuilding it', { error: damage.message });
    const index = incarnation?.replica.view().store ?? null;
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
    this.#enter({ phase: 'replacing', incarnation: this.#state.incarnation });
    await this.#options.replace?.(error);
    this.#faults.clear();
  }

  /**
   * Whether `error` means that this member should give up its data and its ID, and rejoin the
   * cluster as a new member through `--ext-join`. It should not do so after its backend had to be
   * rebuilt too often, because the same disk would damage the new data too.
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
