/**
 * Runs one seed of `simulate`: starts the cluster, runs `setup`, runs the workers under faults,
 * heals the cluster and runs `check`.
 */

import type { Random, Stop } from '../../base/ports.ts';
import { seededRandom } from '../../platform/random.ts';
import { oneOf, SimulatedCluster } from './cluster.ts';
import { type Confinement, confined, confineSlice } from './confinement.ts';
import {
  Escape,
  silenceConsole,
  trapExit,
  trapGlobals,
  trapResources,
  trapTimerCount,
} from './escapes.ts';
import { Injector } from './injector.ts';
import { inlineInSlice } from './inline-work.ts';
import { trapLoops } from './loops.ts';
import type { Plan } from './options.ts';
import { startRandomFaults } from './random-faults.ts';
import type { Fault } from './schedule.ts';
import { runSlice, trapErrors } from './slice.ts';
import type { Trace } from './trace.ts';
import { type Program, Worker } from './worker.ts';

const RECOVERY_MS_MAX = 120_000;

const PROBE_MS = 500;
/** How long unawaited calls and timers may keep running at the end of a run. */
const LINGER_MS = 2000;

export interface Outcome {
  readonly trace: Trace;
  readonly simulatedMs: number;
  /** The error that failed the seed, or null if the seed passed. */
  readonly failure: Error | null;
  readonly injected: readonly Fault[];
  /** The injected faults that actually delayed, dropped or killed something. */
  readonly effective: ReadonlySet<Fault>;
  /** Whether any worker made a call while faults could strike. */
  readonly hasCalls: boolean;
  /** Whether real timers were started. If so, the seed is replayed to find the code responsible. */
  readonly isSuspect: boolean;
}

/**
 * Why a seed is run. A `replay` detects nondeterminism more thoroughly but more slowly, and only
 * the `first` run prints output.
 */
type Purpose = 'first' | 'replay' | 'shrink';

export class Run<State> {
  readonly #plan: Plan<State>;
  readonly #purpose: Purpose;
  readonly #random: Random;
  readonly #cluster: SimulatedCluster;
  readonly #processes: Worker[] = [];
  readonly confinement: Confinement = { report: (found) => this.#cluster.failed(found) };
  #faults: Pick<Outcome, 'injected' | 'effective'> = { injected: [], effective: new Set() };
  #hasCalls = false;
  #isSuspect = false;
  /** The worker whose process the latest event ran in. */
  #actor: Worker | null = null;

  constructor(plan: Plan<State>, seed: number, purpose: Purpose) {
    this.#plan = plan;
    this.#purpose = purpose;
    this.#random = seededRandom(seed);
    this.#cluster = new SimulatedCluster({
      seed,
      random: this.#fork(),
      initialMembers: plan.members,
      machines: plan.members,
      settings: {
        // Some seeds keep only a short Raft log, so that a lagging member soon needs a snapshot.
        ...oneOf(this.#random, [{}, { snapshotCount: 100, snapshotCatchupEntries: 20 }]),
        extBehaveAs: plan.behaveAs ?? 'etcd-node',
        extOrderSeed: seed,
        // Skip the data check: no fault of `simulate` makes members' histories diverge.
        extSkipDataCheck: true,
      },
      flushMs: 0,
      lateMsMax: 0,
      isStorm: false,
      isVerbose: false,
    });
  }

  async play(): Promise<Outcome> {
    const { trace, timeline } = this.#cluster;
    const failure = await confined(this.confinement, () => this.#phases()).then(
      () => null,
      (error: Error) => error,
    );
    return {
      trace,
      simulatedMs: timeline.nowMs,
      failure,
      ...this.#faults,
      hasCalls: this.#hasCalls,
      isSuspect: this.#isSuspect,
    };
  }

  async #phases(): Promise<void> {
    const { setup, check } = this.#plan;
    const { machines, timeline } = this.#cluster;
    for (const machine of machines) timeline.after(0, () => machine.boot());
    await this.#untilHealthy();
    let state = undefined as State;
    if (setup !== undefined) {
      const program: Program = async (context) => {
        state = await setup({ ...context, state: undefined });
      };
      await this.#join([this.#spawn('setup', program)]);
    }
    await this.#work(state);
    if (check !== undefined) {
      await this.#untilHealthy();
      const program: Program = async (context) => {
        if ((await check({ ...context, state })) === false) throw new Error('it returned false');
      };
      await this.#join([this.#spawn('check', program)]);
    }
    // Let pending calls finish, so that assertions that follow an unawaited call still run.
    await this.#until(LINGER_MS, () => !this.#processes.some(({ proc }) => proc.hasRefs));
  }

  async #work(state: State): Promise<void> {
    const cluster = this.#cluster;
    const plan = this.#plan;
    const workers = plan.workers.map(([name, work]) =>
      this.#spawn(name, (context) => work({ ...context, state })),
    );
    const injector = new Injector(cluster, workers, plan.durationMs);
    this.#faults = { injected: injector.injected, effective: injector.effective };
    for (const fault of plan.schedule) injector.add(fault);
    startRandomFaults(injector, plan.faults, this.#fork());
    const isIdle = (): boolean =>
      injector.lateRequests === 0 && !workers.some(({ isActive }) => isActive);
    await this.#until(plan.durationMs, isIdle);
    this.#hasCalls = workers.some(({ hasCalled }) => hasCalled);
    cluster.isInjectingFaults = false;
    cluster.trace.note(cluster.timeline.nowMs, 'all faults are healed');
    cluster.heal();
    for (const worker of workers) worker.stop();
    // Run for 1 ms to deliver the abort signal, which even a finished worker may be listening to.
    await this.#until(1, () => false);
    await this.#join(workers);
  }

  #spawn(name: string, program: Program): Worker {
    const cluster = this.#cluster;
    const random = this.#fork();
    const { simulatesGlobals } = this.#plan;
    const number = this.#plan.members + this.#processes.length + 1;
    const onEvent = (worker: Worker): void => {
      this.#actor = worker;
    };
    const worker = new Worker({
      name,
      number,
      program,
      cluster,
      random,
      simulatesGlobals,
      onEvent,
    });
    this.#processes.push(worker);
    return worker;
  }

  async #join(workers: readonly Worker[]): Promise<void> {
    const { timeoutMs } = this.#plan;
    if (await this.#until(timeoutMs, () => workers.every(({ isDone }) => isDone))) return;
    const names = workers.flatMap(({ name, isDone }) => (isDone ? [] : name)).join(', ');
    throw new Error(
      `${names} did not return within ${timeoutMs / 1000} s on a healthy cluster: ` +
        'look for a deadlock, a loop that ignores `signal`, or a wait outside the simulation',
    );
  }

  /** Runs until every member serves clients and has completed a linearizable read. */
  async #untilHealthy(): Promise<void> {
    const { machines, timeline, frontends } = this.#cluster;
    const endMs = timeline.nowMs + RECOVERY_MS_MAX;
    while (timeline.nowMs < endMs) {
      const members = machines.filter(({ bootstrapFlags }) => bootstrapFlags !== null);
      let confirmed = 0;
      for (const { running, clientUrl, disk } of members) {
        if (!frontends.has(clientUrl) || disk.blockedUntilMs > timeline.nowMs) continue;
        running?.proc.after(0, () => {
          // A failed read is retried in the next round.
          running.replica.readBarrier().then(
            () => confirmed++,
            () => {},
          );
        });
      }
      if (await this.#until(PROBE_MS, () => confirmed === members.length)) return;
    }
    throw new Error('the cluster did not recover after all faults were healed');
  }

  /** Returns whether `isReached` became true within `ms`. Throws the run's first failure. */
  async #until(ms: number, isReached: () => boolean): Promise<boolean> {
    const cluster = this.#cluster;
    const { timeline } = cluster;
    const endMs = timeline.nowMs + ms;
    const step = (): boolean => !cluster.isOver && !isReached() && this.#runNext(endMs);
    while (!isReached() && timeline.nowMs < endMs) {
      this.#plan.signal?.throwIfAborted();
      const { scheduled } = timeline;
      await runSlice(() => this.#setTraps(scheduled), step);
      if (cluster.failure !== null) throw cluster.failure;
    }
    return isReached();
  }

  #runNext(endMs: number): boolean {
    const { timeline } = this.#cluster;
    const { step } = timeline;
    const previous = this.#actor;
    this.#actor = null;
    try {
      return timeline.runNext(endMs);
    } catch (error) {
      // If no event ran, the timeline threw because simulated time has stopped advancing. Attribute
      // that to the worker that ran the previous event.
      if (timeline.step === step) this.#actor = previous;
      this.#blame(timeline.step === step ? undefined : 'an uncaught exception', error);
      return false;
    }
  }

  #blame(how: string | undefined, cause: unknown): void {
    if (this.#actor !== null) this.#actor.fail(cause, how);
    else this.#cluster.failed(new Error('the simulation failed outside the workers', { cause }));
  }

  /**
   * Installs the patches that detect errors and nondeterminism during one batch of events.
   * `scheduled` is how many events had been scheduled when the previous batch ended. If that number
   * has changed, a worker ran between the batches, outside the simulation.
   */
  #setTraps(scheduled: number): Stop[] {
    const cluster = this.#cluster;
    const { simulatesGlobals } = this.#plan;
    const { report } = this.confinement;
    if (cluster.timeline.scheduled !== scheduled) {
      report(
        new Escape(
          'a worker was resumed from outside the simulation, by a real timer or I/O, ' +
            "or by work in Node's thread pool",
        ),
      );
    }
    const suspect = (): void => {
      this.#isSuspect = true;
    };
    const traps = [
      confineSlice(this.confinement),
      inlineInSlice(this.#purpose !== 'first'),
      trapErrors((how, error) => this.#blame(how, error)),
      trapExit((error) => this.#blame(undefined, error)),
      trapLoops(cluster.timeline, (error) => this.#blame(undefined, error)),
      simulatesGlobals ? trapTimerCount(suspect) : trapGlobals(report),
    ];
    if (this.#purpose !== 'first') traps.push(silenceConsole());
    if (this.#purpose === 'replay') traps.push(trapResources(report, simulatesGlobals));
    return traps;
  }

  #fork(): Random {
    return seededRandom(this.#random.u64());
  }
}
