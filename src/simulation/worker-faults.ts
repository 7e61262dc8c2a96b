/**
 * Faults of workers and their connections. The dangerous moments last a millisecond or so, which
 * random times would rarely hit, so most faults strike while a response is in flight.
 */

import type { Random } from '../base/ports.ts';
import { oneOf, type SimulatedCluster } from './cluster.ts';
import type { SimulationFault } from './options.ts';
import type { Worker } from './worker.ts';

/** Returns a description for the timeline. The fault lasts for `ms`. */
type Inject = (worker: Worker, ms: number, cluster: SimulatedCluster, random: Random) => string;

const FAULTS: Partial<Record<SimulationFault, Inject>> = {
  'worker-pause': ({ life }, ms, { timeline }) => {
    life.pause();
    timeline.after(ms, () => life.resume());
    return `paused for ${ms} ms`;
  },
  'worker-partition': (worker, ms, cluster, random) => {
    const machines = random.below(2) === 0 ? cluster.machines : [oneOf(random, cluster.machines)];
    for (const { number } of machines) {
      cluster.network.change(worker.number, number, { isCut: true }, ms);
    }
    return `cut off from ${machines.map(({ name }) => name).join(', ')} for ${ms} ms`;
  },
  'slow-network': (worker, ms, { machines, network }, random) => {
    const delayMs = 10 + random.below(500);
    for (const { number } of machines) network.change(worker.number, number, { delayMs }, ms);
    return `${delayMs} ms of latency for ${ms} ms`;
  },
  'connection-reset': (worker) => {
    worker.resetConnections();
    return 'connections reset';
  },
  'worker-crash': (worker, ms) => {
    worker.crash(ms);
    return `crashed, down for ${ms} ms`;
  },
};

const SHORT_MS_MAX = 1500;
const QUIET_MS_MAX = 8000;
/** A fault strikes within this many responses or this time, whichever comes first. */
const RESPONSES_MAX = 12;
const ARMED_MS_MAX = 8000;

/** Injects one fault at a time until `durationMs` is over. None lasts beyond that. */
export function startWorkerFaults(
  cluster: SimulatedCluster,
  worker: Worker,
  { faults, durationMs }: { faults: readonly SimulationFault[]; durationMs: number },
  random: Random,
): void {
  const { timeline, trace } = cluster;
  const endMs = timeline.nowMs + durationMs;
  const allowed = faults.filter((kind) => kind in FAULTS);
  if (allowed.length === 0) return;
  // Each seed leaves some kinds out, so that the others occur more often.
  const kinds = [oneOf(random, allowed), ...allowed.filter(() => random.below(2) === 0)];

  const arm = (): void => {
    let responsesLeft = random.below(RESPONSES_MAX);
    let hasStruck = false;
    const strike = (): void => {
      if (hasStruck || worker.isDone || !cluster.isBusy) return;
      hasStruck = true;
      const kind = oneOf(random, kinds);
      const longest = random.below(2) === 0 ? SHORT_MS_MAX : Math.floor(durationMs / 2);
      const ms = Math.min(1 + random.below(longest + 1), Math.floor(endMs - timeline.nowMs));
      worker.note(`fault: ${FAULTS[kind]?.(worker, ms, cluster, random)}`);
      trace.count(kind);
      timeline.after((kind === 'connection-reset' ? 0 : ms) + random.below(QUIET_MS_MAX), arm);
    };
    worker.onResponse = () => {
      if (responsesLeft-- === 0) timeline.after(0, strike);
    };
    timeline.after(random.below(ARMED_MS_MAX), strike);
  };
  arm();
}
