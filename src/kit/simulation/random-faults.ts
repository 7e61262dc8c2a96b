/**
 * Chooses a seed's faults. Each seed leaves some kinds out, so that the others occur more often and
 * have time to take effect. Recovery code runs rarely and briefly, so some faults are timed to hit
 * the recovery from the previous fault.
 */

import type { Random } from '../../base/ports.ts';
import { seededRandom } from '../../platform/random.ts';
import { oneOf } from './cluster.ts';
import type { SimulationFault } from './fault-kinds.ts';
import type { Injector, Moment } from './injector.ts';
import { MemberFaults } from './member-faults.ts';
import type { Fault } from './schedule.ts';
import type { Worker } from './worker.ts';

const WORKER_KINDS: readonly SimulationFault[] = [
  'worker-pause',
  'worker-partition',
  'slow-network',
  'connection-reset',
  'worker-crash',
  'late-delivery',
];

const SHORT_MS_MAX = 1500;
const QUIET_MS_MAX = 8000;
/** A worker's next fault triggers within this many responses, or else within `ARMED_MS_MAX`. */
const RESPONSES_MAX = 12;
const ARMED_MS_MAX = 8000;
/** A `late-delivery` fault triggers within this many writes. */
const WRITES_MAX = 4;
/** The maximum time between a recorded fault's `at` and the message that triggers the fault. */
const LEAD_MS_MAX = 100;
/** After a fault, this many first messages of each RPC count as part of the worker's recovery. */
const RECOVERY_MESSAGES = 2;
/** How long a worker counts as recovering after a fault ends or a call fails. */
const RECOVERY_MS = 2000;
/**
 * Roughly how long a member takes to restart, to catch up and to rejoin. A fault that is meant to
 * hit a member's recovery is injected within one of these times.
 */
const MEMBER_RECOVERY_MS = [20, 300, 2000];

export function startRandomFaults(
  injector: Injector,
  kinds: readonly SimulationFault[],
  random: Random,
): void {
  const fork = (): Random => seededRandom(random.u64());
  startMemberFaults(injector, MemberFaults.variantsOf(kinds), fork());
  if (kinds.includes('compaction')) startCompactions(injector, fork());
  const ofWorkers = kinds.filter((kind) => WORKER_KINDS.includes(kind));
  if (ofWorkers.length === 0) return;
  const faults = new Map(
    injector.workers.map((one) => [one, new WorkerFaults(injector, one, ofWorkers, fork())]),
  );
  injector.onMoment = (worker, moment, rpc) => faults.get(worker)?.onMoment(moment, rpc);
}

function someOf<T>(random: Random, choices: readonly T[]): T[] {
  return [oneOf(random, choices), ...choices.filter(() => random.below(2) === 0)];
}

function repeat(injector: Injector, random: Random, gapMs: number, fn: (at: number) => void): void {
  const at = Math.ceil(injector.nowMs) + random.below(gapMs);
  injector.at(at, () => {
    fn(at);
    repeat(injector, random, gapMs, fn);
  });
}

function startMemberFaults(injector: Injector, allowed: readonly string[], random: Random): void {
  if (allowed.length === 0) return;
  const { cluster } = injector;
  const variants = someOf(random, allowed);
  let hasStruck = false;
  const strike = (at: number): void => {
    const variant = oneOf(random, variants);
    const kind = MemberFaults.kindOf(variant);
    const { leader } = cluster;
    const any = oneOf(random, cluster.machines);
    const isLeader = leader !== undefined && (random.below(2) === 0 || any === leader);
    const duration = new MemberFaults(cluster, random).typicalMs(kind);
    injector.inject({ at, kind, target: isLeader ? 'leader' : any.name, variant, duration });
    hasStruck = true;
    strikeDuringRecovery(at + duration);
  };
  const strikeDuringRecovery = (fromMs: number): void => {
    if (random.below(4) > 0) return;
    const at = Math.ceil(fromMs) + random.below(oneOf(random, MEMBER_RECOVERY_MS));
    injector.at(at, () => strike(at));
  };
  // Sometimes inject another fault just after the first election that follows a fault, while the
  // cluster is still recovering.
  cluster.onElected = () => {
    if (hasStruck) strikeDuringRecovery(injector.nowMs);
    hasStruck = false;
  };
  // Keep member faults rare: bugs in workers show only if the cluster is up most of the time.
  repeat(injector, random, oneOf(random, [4000, 15_000, 30_000, 60_000]), strike);
}

/**
 * Injects compactions at random times. They are frequent, because one matters only if another fault
 * has left a worker behind the compacted revision.
 */
function startCompactions(injector: Injector, random: Random): void {
  repeat(injector, random, oneOf(random, [1000, 4000, 15_000]), (at) => {
    if (injector.cluster.leader !== undefined) injector.inject({ at, kind: 'compaction' });
  });
}

/** A planned fault: its kind, and the point in a call that triggers it. */
interface Aim {
  readonly kind: SimulationFault;
  readonly moment: Moment;
}

/**
 * Injects one fault at a time into a worker. Race windows last about a millisecond, which random
 * times would rarely hit, so most faults trigger at a response.
 *
 * A worker starts to recover when its fault ends, or when a call fails for another reason, such as
 * a member's crash. In half of the recoveries, the next fault aims at the first messages of each
 * RPC, with which the worker logs in, reads again, or resumes its watches and leases.
 */
class WorkerFaults {
  readonly #injector: Injector;
  readonly #worker: Worker;
  readonly #random: Random;
  readonly #kinds: readonly SimulationFault[];
  /** When each RPC last reached each stage (`Moment`), keyed by text such as `response Txn`. */
  readonly #lastMs = new Map<string, number>();
  /**
   * The next fault, unless `#recovery` triggers first. The worker's calls pass the stage `moment`
   * `left` more times before it triggers.
   */
  #armed: (Aim & { left: number }) | undefined;
  /** The fault planned for the current recovery, with the number of messages seen for each RPC. */
  #recovery: (Aim & { readonly messages: Map<string, number> }) | undefined;
  #latest: Fault | undefined;
  #recoveringUntilMs = 0;

  constructor(
    injector: Injector,
    worker: Worker,
    allowed: readonly SimulationFault[],
    random: Random,
  ) {
    this.#injector = injector;
    this.#worker = worker;
    this.#random = random;
    this.#kinds = someOf(random, allowed);
    this.#arm();
  }

  onMoment(moment: Moment, rpc: string): void {
    if (moment === 'failure') return this.#onFailure(rpc);
    const { nowMs } = this.#injector;
    const previousMs = this.#lastMs.get(`${moment} ${rpc}`) ?? -nowMs - 1;
    this.#lastMs.set(`${moment} ${rpc}`, nowMs);
    // Of an RPC's messages at the same stage and instant, only the first may trigger a fault. A
    // schedule identifies the message by its time, so a replay could not pick a later one.
    const kind = previousMs === nowMs ? undefined : this.#kindDue(moment, rpc);
    if (kind === undefined) return;
    // Set the fault's `at` between this RPC's previous message and the current one. It then still
    // triggers on the current message if a replay with fewer faults shifts the timing.
    const earlyMs = Math.floor(Math.max(0, nowMs - LEAD_MS_MAX, (previousMs + nowMs) / 2));
    const fault = this.#choose(kind, earlyMs > previousMs ? earlyMs : nowMs);
    this.#injector.add({ ...fault, ...(moment === 'arrival' ? { after: rpc } : { on: rpc }) });
  }

  #kindDue(moment: Moment, rpc: string): SimulationFault | undefined {
    const armed = this.#armed;
    const recovery = this.#recovery;
    if (recovery?.moment === moment) {
      const count = recovery.messages.get(rpc) ?? 0;
      recovery.messages.set(rpc, count + 1);
      if (count < RECOVERY_MESSAGES && this.#random.below(2) === 0) return recovery.kind;
    }
    return armed?.moment === moment && armed.left-- === 0 ? armed.kind : undefined;
  }

  #onFailure(rpc: string): void {
    const { nowMs } = this.#injector;
    if (nowMs > this.#recoveringUntilMs) this.#beginRecovery();
    this.#recoveringUntilMs = Math.max(this.#recoveringUntilMs, nowMs + RECOVERY_MS);
    this.#recovery?.messages.delete(rpc);
  }

  #beginRecovery(): void {
    const random = this.#random;
    this.#recovery = undefined;
    if (random.below(2) === 0) return;
    // Favour the kind of the previous fault, because recovery code most often fails when the same
    // fault recurs.
    const kind = (random.below(2) === 0 && this.#latest?.kind) || oneOf(random, this.#kinds);
    const atResponse = oneOf(random, ['response', 'arrival', 'arrival'] as const);
    const moment = kind === 'late-delivery' ? 'request' : atResponse;
    this.#recovery = { kind, moment, messages: new Map() };
  }

  #arm(): void {
    const injector = this.#injector;
    const random = this.#random;
    const kind = oneOf(random, this.#kinds);
    const isLate = kind === 'late-delivery';
    const left = random.below(isLate ? WRITES_MAX : RESPONSES_MAX);
    const armed = { kind, moment: isLate ? 'request' : 'response', left } as const;
    this.#armed = armed;
    const at = Math.ceil(injector.nowMs) + random.below(ARMED_MS_MAX);
    injector.at(at, () => {
      if (this.#armed !== armed) return;
      if (isLate) this.#arm();
      else injector.inject(this.#choose(kind, at));
    });
  }

  /** Chooses the details of a fault that is injected now, and schedules the choice of the next. */
  #choose(kind: SimulationFault, at: number): Fault {
    const injector = this.#injector;
    const random = this.#random;
    const longest = random.below(2) === 0 ? SHORT_MS_MAX : Math.floor(injector.durationMs / 2);
    const duration = kind === 'connection-reset' ? 0 : 1 + random.below(longest + 1);
    const isPartial = kind === 'worker-partition' && random.below(2) === 0;
    const fault = {
      at,
      kind,
      target: this.#worker.name,
      ...(duration > 0 && { duration }),
      ...(isPartial && { from: oneOf(random, injector.cluster.machines).name }),
      ...(kind === 'slow-network' && { latency: 10 + random.below(500) }),
    };
    const endMs = injector.nowMs + duration;
    this.#latest = fault;
    this.#armed = undefined;
    this.#recovery = undefined;
    this.#recoveringUntilMs = endMs + RECOVERY_MS;
    // Recovery begins 1 ms early, to include the held responses that arrive as a pause ends.
    injector.at(endMs - 1, () => this.#beginRecovery());
    injector.at(endMs + random.below(QUIET_MS_MAX), () => {
      if (this.#latest === fault) this.#arm();
    });
    return fault;
  }
}
