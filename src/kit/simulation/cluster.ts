/** A simulated cluster: its timeline, network and machines. It restarts members that exit. */

import { must } from '../../base/assert.ts';
import { Boundary } from '../../base/boundary.ts';
import type { Random } from '../../base/ports.ts';
import type { Settings } from '../../config/flags.ts';
import { configFromOptions } from '../../config/options.ts';
import { silentLog } from '../../log/log.ts';
import { Observation } from '../../member/observation/observation.ts';
import { seededRandom } from '../../platform/random.ts';
import { Timeline } from '../../platform/timeline.ts';
import { type Environment, Machine, type Monitor, type Running } from './machine.ts';
import { MachineFaults } from './machine-faults.ts';
import type { Frontend } from './member-network.ts';
import { Network } from './network.ts';
import type { PeerPort } from './peer-calls.ts';
import { Trace } from './trace.ts';

const TOKEN = 'simulation';

export interface ClusterPlan {
  readonly seed: number;
  readonly random: Random;
  /** The number of initial members. */
  readonly initialMembers: number;
  /** The number of machines, including spares that may join later. */
  readonly machines: number;
  readonly settings: Partial<Settings>;
  /** The longest extra time that a backend flush takes. */
  readonly flushMs: number;
  /** The longest time by which a member's timer fires late. */
  readonly lateMsMax: number;
  /** Whether to simulate an election storm: a slow network, and leaders and voters that crash. */
  readonly isStorm: boolean;
  /** Whether the trace keeps its most recent lines as text, in addition to hashing them. */
  readonly isVerbose: boolean;
}

export class SimulatedCluster implements Environment {
  readonly plan: ClusterPlan;
  readonly timeline: Timeline;
  readonly trace: Trace;
  readonly network: Network;
  readonly config: Settings;
  readonly log = silentLog();
  readonly observation: Observation;
  readonly machines: readonly Machine[];
  readonly frontends: Map<string, Frontend> = new Map();
  readonly peerPorts: Map<string, PeerPort> = new Map();
  /** Each machine's downtime after its next exit, unless a fault sets one. Default: random. */
  readonly downtimes: Map<Machine, number> = new Map();
  readonly #faults: ReadonlyMap<Machine, MachineFaults>;
  monitor: Monitor | null = null;
  /** True until the fault injection phase is over. */
  isInjectingFaults = true;
  isOver = false;
  toleratesStalls = false;
  failsOverFast = false;
  bootstrapsTogether = true;
  onElected: (machine: Machine) => void = () => {};
  explains: Environment['explains'] = () => false;
  #failure: unknown = null;

  constructor(plan: ClusterPlan) {
    const part = (name: number): bigint => BigInt(plan.seed) * 1000n + BigInt(name);
    this.plan = plan;
    this.timeline = new Timeline();
    this.trace = new Trace(plan.isVerbose);
    this.network = new Network(this.timeline, seededRandom(part(2)), this.trace);
    const { config } = configFromOptions({ name: 'one', dataDir: 'data' });
    this.config = { ...config, initialClusterToken: TOKEN, ...plan.settings };
    // Metrics are never read here, so all members share one set.
    this.observation = new Observation(this.config, this.log, new Boundary(this.log));
    this.machines = Array.from(
      { length: plan.machines },
      (_, i) => new Machine(i + 1, part(100 + i), plan.flushMs, this),
    );
    this.#faults = new Map(this.machines.map((one) => [one, new MachineFaults(one, this)]));
    const initialMembers = this.machines.slice(0, plan.initialMembers);
    const initialCluster = initialClusterOf(initialMembers);
    for (const machine of initialMembers)
      machine.bootstrapFlags = { initialClusterState: 'new', initialCluster };
  }

  /** The first error of the run, or null. */
  get failure(): unknown {
    return this.#failure;
  }

  failed(error: unknown): void {
    this.#failure ??= error;
    this.isOver = true;
  }

  get running(): readonly Running[] {
    return this.machines.map(({ running }) => running).filter((running) => running !== null);
  }

  /** The leader of the highest term. A paused or cut-off former leader may still claim to lead. */
  get leader(): Machine | undefined {
    const termOf = ({ running }: Machine): number => running?.replica.term ?? 0;
    const leaders = this.machines.filter(({ running }) => running?.replica.isLeader);
    return leaders.sort((a, b) => termOf(b) - termOf(a))[0];
  }

  faultsOf(machine: Machine): MachineFaults {
    return must(this.#faults.get(machine), 'the machine is of this cluster');
  }

  /**
   * Returns how late a timer fires. Some jitter is always added, for speed: a timer that is due at
   * the same instant as another event is queued again, which costs a second simulator event.
   */
  timerLateMs(): number {
    const { random, lateMsMax } = this.plan;
    return random.below((this.isInjectingFaults ? lateMsMax * 1000 : 0) + 10) / 1000;
  }

  wentDown(machine: Machine): void {
    if (machine.bootstrapFlags === null) return;
    const { random, isStorm } = this.plan;
    const isPrompt = isStorm || random.below(2) === 0;
    const given = this.downtimes.get(machine);
    this.downtimes.delete(machine);
    this.faultsOf(machine).wentDown(() =>
      this.isInjectingFaults ? (given ?? 10 + random.below(isPrompt ? 300 : 6000)) : 50,
    );
  }

  /** Clears network and disk faults, resumes paused members and restarts those that are down. */
  heal(): void {
    this.network.heal();
    for (const faults of this.#faults.values()) {
      faults.heal();
      this.timeline.after(10, () => faults.restart());
    }
  }
}

export function initialClusterOf(machines: readonly Machine[]): string {
  return machines.map(({ name, peerUrl }) => `${name}=${peerUrl}`).join();
}

export function oneOf<T>(random: Random, choices: readonly T[]): T {
  return must(choices[random.below(choices.length)], 'there is a choice');
}
