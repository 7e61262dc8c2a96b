/**
 * Chooses a seed's faults. Each seed leaves some kinds out, so that the others occur more often and
 * have time to take effect.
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
/** The most by which a recorded fault's `at` precedes the request or response that triggers it. */
const LEAD_MS_MAX = 100;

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
  const listeners = new Map(
    injector.workers.map((one) => [one, startWorkerFaults(injector, one, ofWorkers, fork())]),
  );
  injector.onMoment = (worker, moment, rpc) => listeners.get(worker)?.(moment, rpc);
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
  // Keep member faults rare: bugs in workers show only if the cluster is up most of the time.
  repeat(injector, random, oneOf(random, [4000, 15_000, 30_000, 60_000]), (at) => {
    const variant = oneOf(random, variants);
    const kind = MemberFaults.kindOf(variant);
    const { leader } = cluster;
    const any = oneOf(random, cluster.machines);
    const isLeader = leader !== undefined && (random.below(2) === 0 || any === leader);
    const duration = new MemberFaults(cluster, random).typicalMs(kind);
    injector.inject({ at, kind, target: isLeader ? 'leader' : any.name, variant, duration });
  });
}

/** Compactions must be frequent, because they only affect a worker that another fault delayed. */
function startCompactions(injector: Injector, random: Random): void {
  repeat(injector, random, oneOf(random, [1000, 4000, 15_000]), (at) => {
    if (injector.cluster.leader !== undefined) injector.inject({ at, kind: 'compaction' });
  });
}

/**
 * Injects one fault at a time into a worker. Race windows last about a millisecond, which random
 * times would rarely hit, so most faults trigger while a response is in flight.
 */
function startWorkerFaults(
  injector: Injector,
  worker: Worker,
  allowed: readonly SimulationFault[],
  random: Random,
): (moment: Moment, rpc: string) => void {
  const kinds = someOf(random, allowed);
  const lastMs = { request: new Map<string, number>(), response: new Map<string, number>() };
  let armed: { readonly kind: SimulationFault; readonly moment: Moment; left: number } | undefined;

  const choose = (kind: SimulationFault, at: number): Fault => {
    const longest = random.below(2) === 0 ? SHORT_MS_MAX : Math.floor(injector.durationMs / 2);
    const duration = kind === 'connection-reset' ? 0 : 1 + random.below(longest + 1);
    const isPartial = kind === 'worker-partition' && random.below(2) === 0;
    armed = undefined;
    injector.at(injector.nowMs + duration + random.below(QUIET_MS_MAX), arm);
    return {
      at,
      kind,
      target: worker.name,
      ...(duration > 0 && { duration }),
      ...(isPartial && { from: oneOf(random, injector.cluster.machines).name }),
      ...(kind === 'slow-network' && { latency: 10 + random.below(500) }),
    };
  };
  const arm = (): void => {
    const kind = oneOf(random, kinds);
    const isLate = kind === 'late-delivery';
    const left = random.below(isLate ? WRITES_MAX : RESPONSES_MAX);
    armed = { kind, moment: isLate ? 'request' : 'response', left };
    const pending = armed;
    const at = Math.ceil(injector.nowMs) + random.below(ARMED_MS_MAX);
    injector.at(at, () => {
      if (armed !== pending) return;
      if (isLate) arm();
      else injector.inject(choose(kind, at));
    });
  };
  arm();
  return (moment, rpc) => {
    if (moment !== 'request' && moment !== 'response') return;
    const { nowMs } = injector;
    const previousMs = lastMs[moment].get(rpc) ?? -nowMs - 1;
    lastMs[moment].set(rpc, nowMs);
    if (armed?.moment !== moment || armed.left-- > 0) return;
    // Set `at` between the previous such call and this one, so a shrunk run still hits this one.
    const earlyMs = Math.floor(Math.max(0, nowMs - LEAD_MS_MAX, (previousMs + nowMs) / 2));
    injector.add({ ...choose(armed.kind, earlyMs > previousMs ? earlyMs : nowMs), on: rpc });
  };
}
