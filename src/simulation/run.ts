/** One seed of `simulate`: start, setup, workers under faults, healing, check. */

import { afterPromises } from '../base/host.ts';
import type { Random } from '../base/ports.ts';
import { systemClock } from '../platform/clock.ts';
import { seededRandom } from '../platform/random.ts';
import { oneOf, SimulatedCluster } from './cluster.ts';
import { startCompactions } from './compactions.ts';
import { Escape, trapGlobals, trapResources } from './escapes.ts';
import { Faults } from './faults.ts';
import type { Plan } from './options.ts';
import type { Trace } from './trace.ts';
import { type Program, Worker } from './worker.ts';
import { startWorkerFaults } from './worker-faults.ts';

/** Limit: simulated events per turn of the real event loop. */
const SLICE_EVENTS = 5000;
const RECOVERY_MS_MAX = 120_000;

const PROBE_MS = 500;

export interface Outcome {
  readonly trace: Trace;
  readonly simulatedMs: number;
  /** Null if the seed passed. */
  readonly failure: Error | null;
}

export class Run<State> {
  readonly #plan: Plan<State>;
  readonly #isReplay: boolean;
  readonly #random: Random;
  readonly #cluster: SimulatedCluster;
  #addresses: number;

  /** A replay looks harder for escapes, and is slower. */
  constructor(plan: Plan<State>, seed: number, isReplay: boolean) {
    this.#plan = plan;
    this.#isReplay = isReplay;
    this.#random = seededRandom(seed);
    this.#addresses = plan.members;
    this.#cluster = new SimulatedCluster({
      seed,
      random: this.#fork(),
      founders: plan.members,
      machines: plan.members,
      // In some seeds a lagging member soon needs a snapshot.
      settings: oneOf(this.#random, [{}, { snapshotCount: 100, snapshotCatchupEntries: 20 }]),
      flushMs: 0,
      lateMsMax: 0,
      isStorm: false,
      isVerbose: false,
      settled: () => new Promise(afterPromises),
    });
  }

  async play(): Promise<Outcome> {
    const { trace, timeline } = this.#cluster;
    const failure = await this.#phases().then(
      () => null,
      (error: Error) => error,
    );
    this.#plan.signal?.throwIfAborted();
    return { trace, simulatedMs: timeline.nowMs, failure };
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
    if (check === undefined) return;
    await this.#untilHealthy();
    const program: Program = async (context) => {
      if ((await check({ ...context, state })) === false) throw new Error('it returned false');
    };
    await this.#join([this.#spawn('check', program)]);
  }

  async #work(state: State): Promise<void> {
    const [cluster, plan] = [this.#cluster, this.#plan];
    const workers = plan.workers.map(([name, work]) =>
      this.#spawn(name, (context) => work({ ...context, state })),
    );
    const faults = new Faults(cluster, this.#fork(), plan.faults);
    faults.start();
    for (const worker of workers) startWorkerFaults(cluster, worker, plan, this.#fork());
    if (plan.faults.includes('compaction')) startCompactions(cluster, this.#fork());
    await this.#until(plan.durationMs, () => workers.every(({ isDone }) => isDone));
    cluster.isBusy = false;
    cluster.trace.note(cluster.timeline.nowMs, 'all faults are healed');
    faults.heal();
    for (const worker of workers) {
      worker.life.resume();
      worker.stop();
    }
    await this.#join(workers);
  }

  #spawn(name: string, program: Program): Worker {
    const [cluster, random] = [this.#cluster, this.#fork()];
    return new Worker({ name, number: ++this.#addresses, program, cluster, random });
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

  /** Until every member serves clients and has completed a linearizable read. */
  async #untilHealthy(): Promise<void> {
    const { machines, timeline, frontends } = this.#cluster;
    const endMs = timeline.nowMs + RECOVERY_MS_MAX;
    while (timeline.nowMs < endMs) {
      const members = machines.filter(({ begin }) => begin !== null);
      let confirmed = 0;
      for (const { running, clientUrl, disk } of members) {
        if (!frontends.has(clientUrl) || disk.blockedUntilMs > timeline.nowMs) continue;
        running?.life.after(0, () => {
          // A failed read is repeated in the next round.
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
    const report = (found: Escape): void => cluster.failed(found);
    while (!isReached() && timeline.nowMs < endMs) {
      await this.#yield();
      const lastStep = timeline.step + SLICE_EVENTS;
      const traps = [trapGlobals(report), ...(this.#isReplay ? [trapResources(report)] : [])];
      try {
        await timeline.run(endMs, () => cluster.isOver || timeline.step >= lastStep || isReached());
      } finally {
        for (const release of traps) release();
      }
      if (cluster.failure !== null) throw cluster.failure;
    }
    return isReached();
  }

  /** Lets the real event loop run. Nothing in the simulation may move meanwhile. */
  async #yield(): Promise<void> {
    const { timeline } = this.#cluster;
    const { scheduled } = timeline;
    await new Promise<void>((resolve) => systemClock.defer(resolve));
    this.#plan.signal?.throwIfAborted();
    if (timeline.scheduled === scheduled) return;
    throw new Escape('a worker was resumed from outside the simulation, by a real timer or I/O');
  }

  #fork(): Random {
    return seededRandom(this.#random.u64());
  }
}
