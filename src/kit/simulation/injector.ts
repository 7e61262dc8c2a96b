/**
 * Injects faults and records them. Random faults and scheduled ones take the same path, so the
 * record of a run is a schedule that replays it. The result of `simulate` counts a fault only if it
 * actually delayed, dropped or killed something.
 */

import { must } from '../../base/assert.ts';
import { seededRandom } from '../../platform/random.ts';
import type { SimulatedCluster } from './cluster.ts';
import type { Progress, SentRequest } from './connection.ts';
import { deliverLate } from './late-delivery.ts';
import type { OnEffect } from './lifetimes.ts';
import type { Machine } from './machine.ts';
import { MemberFaults } from './member-faults.ts';
import { type Fault, WRITES } from './schedule.ts';
import type { Worker } from './worker.ts';

const DURATION_MS = 5000;
const LATENCY_MS = 250;
/** The retry interval for a fault whose target is `leader` or `follower` while there is none. */
const POLL_MS = 10;
/**
 * An offset added to each fault's time, so that it never coincides with a timer. The outcome of a
 * tie would depend on which was scheduled first.
 */
const OFFSET_MS = 0.000_37;

/** The fault kinds that act at the instant of injection, so a duration of 0 is not a no-op. */
const INSTANT_KINDS = ['member-crash', 'worker-crash', 'connection-reset', 'compaction'];

/** A point in a worker's call that can trigger a fault: sending a write, or any `Progress`. */
export type Moment = 'request' | Progress;

export class Injector {
  readonly cluster: SimulatedCluster;
  readonly workers: readonly Worker[];
  readonly durationMs: number;
  /** The faults injected so far, in order. */
  readonly injected: Fault[] = [];
  /** The injected faults that have actually delayed, dropped or killed something. */
  readonly effective = new Set<Fault>();
  /**
   * Called when a worker sends a write, and as each call progresses. It runs before the waiting
   * faults are checked, so a fault that it adds can trigger on the same message.
   */
  onMoment: (worker: Worker, moment: Moment, rpc: string) => void = () => {};
  /** The number of delayed requests that have not completed yet. */
  lateRequests = 0;
  readonly #startMs: number;
  /** The scheduled faults that a worker's request or response has yet to trigger. */
  readonly #waiting = new Set<Fault>();
  #compacted = 1;

  constructor(cluster: SimulatedCluster, workers: readonly Worker[], durationMs: number) {
    this.cluster = cluster;
    this.workers = workers;
    this.durationMs = durationMs;
    this.#startMs = cluster.timeline.nowMs;
    for (const worker of workers) {
      worker.onProgress = (progress, rpc) => {
        for (const fault of this.#due(worker, progress, rpc)) {
          cluster.timeline.after(0, () => this.inject(fault));
        }
      };
      worker.onRequest = (rpc, request) => {
        const [fault] = WRITES.includes(rpc) ? this.#due(worker, 'request', rpc) : [];
        if (fault !== undefined) this.#delay(fault, worker, request);
        return fault !== undefined;
      };
    }
  }

  /** The time since the workers started, comparable with a fault's `at`. */
  get nowMs(): number {
    return this.cluster.timeline.nowMs - this.#startMs;
  }

  /** Calls `fn` at `atMs`, unless the fault injection phase is over by then. */
  at(atMs: number, fn: () => void): void {
    this.cluster.timeline.at(this.#startMs + atMs + OFFSET_MS, () => {
      if (this.cluster.isInjectingFaults) fn();
    });
  }

  add(fault: Fault): void {
    if (momentOf(fault) !== undefined) this.#waiting.add(fault);
    else this.at(fault.at, () => this.inject(fault));
  }

  inject(fault: Fault): void {
    if (!this.cluster.isInjectingFaults || this.#isNoOp(fault)) return;
    if (fault.variant === undefined && fault.kind !== 'compaction') {
      const worker = this.workers.find(({ name }) => name === fault.target);
      if (!worker?.isActive) return;
      worker.note(`fault: ${this.#injectIntoWorker(fault, worker)}`);
      return void this.injected.push(fault);
    }
    const machine = this.#machineOf(fault.target ?? 'leader');
    if (machine === undefined) return this.at(this.nowMs + POLL_MS, () => this.inject(fault));
    if (fault.variant === undefined) return this.#compact(fault, machine);
    // Seed each fault separately, so that its details do not depend on the rest of the schedule.
    const random = seededRandom((BigInt(this.cluster.plan.seed) << 32n) + BigInt(fault.at | 0));
    const faults = new MemberFaults(this.cluster, random, this.#msOf(fault), this.#counter(fault));
    if (!faults.canAffect(fault.variant, machine)) return;
    faults.inject(fault.variant, machine);
    this.injected.push(fault);
  }

  /** Whether a zero latency or duration makes the fault a no-op, which must not be recorded. */
  #isNoOp(fault: Fault): boolean {
    return fault.latency === 0 || (this.#msOf(fault) === 0 && !INSTANT_KINDS.includes(fault.kind));
  }

  #due(worker: Worker, moment: Moment, rpc: string): Fault[] {
    if (!this.cluster.isInjectingFaults) return [];
    this.onMoment(worker, moment, rpc);
    const due: Fault[] = [];
    for (const fault of this.#waiting) {
      const { target, at, on, after } = fault;
      if (target !== worker.name || at > this.nowMs) continue;
      if (moment !== momentOf(fault) || rpc !== (on ?? after ?? rpc)) continue;
      this.#waiting.delete(fault);
      // Only one fault can delay a request. Any others keep waiting for later requests.
      if (moment === 'request') return [fault];
      due.push(fault);
    }
    return due;
  }

  #counter(fault: Fault): OnEffect {
    return () => void this.effective.add(fault);
  }

  /** Returns the fault's duration, capped at the end of the fault injection phase. */
  #msOf({ duration = DURATION_MS }: Fault): number {
    return Math.min(duration, Math.max(0, Math.floor(this.durationMs - this.nowMs)));
  }

  #machineOf(target: string): Machine | undefined {
    const { machines, leader } = this.cluster;
    if (target === 'leader') return leader;
    if (target !== 'follower') return machines.find(({ name }) => name === target);
    return machines.find(({ running }) => running?.replica.isLeader === false);
  }

  /** Injects a fault into a worker, and returns its description for the timeline. */
  #injectIntoWorker(fault: Fault, worker: Worker): string {
    const { machines, network } = this.cluster;
    const ms = this.#msOf(fault);
    const onEffect = this.#counter(fault);
    switch (fault.kind) {
      case 'worker-pause':
        worker.pause(ms, onEffect);
        return `paused for ${ms} ms`;
      case 'worker-partition': {
        const cut = machines.filter(({ name }) => name === (fault.from ?? name));
        for (const { number } of cut)
          network.change(worker.number, number, { isCut: true }, ms, onEffect);
        return `cut off from ${cut.map(({ name }) => name).join(', ')} for ${ms} ms`;
      }
      case 'slow-network': {
        const delayMs = fault.latency ?? LATENCY_MS;
        for (const { number } of machines)
          network.change(worker.number, number, { delayMs }, ms, onEffect);
        return `${delayMs} ms of latency for ${ms} ms`;
      }
      case 'worker-crash':
        if (worker.crash(ms)) onEffect();
        return `crashed, down for ${ms} ms`;
      default:
        if (worker.resetConnections()) onEffect();
        return 'connections reset';
    }
  }

  #delay(fault: Fault, worker: Worker, request: SentRequest): void {
    this.injected.push(fault);
    this.effective.add(fault);
    this.lateRequests++;
    deliverLate(this.cluster, worker, request, this.#msOf(fault), () => this.lateRequests--);
  }

  #compact(fault: Fault, leader: Machine): void {
    const { proc, replica } = must(leader.running, 'the leader is running');
    proc.run(() => {
      const { revision } = replica.view().store;
      if (revision <= this.#compacted || !this.cluster.isInjectingFaults) return;
      this.#compacted = revision;
      // Mark the line as routine, or compactions would crowd other faults out of the timeline
      // excerpt in a failure's message.
      leader.note(`fault: compaction up to revision ${revision}`, true);
      this.injected.push(fault);
      // The proposal fails without a quorum, which is harmless.
      replica
        .propose('compaction', { revision, physical: false })
        .then(this.#counter(fault), () => {});
    });
  }
}

/** Returns the stage of a call that triggers the fault, or undefined if only its time does. */
function momentOf({ kind, on, after }: Fault): Moment | undefined {
  if (kind === 'late-delivery') return 'request';
  if (on !== undefined) return 'response';
  return after === undefined ? undefined : 'arrival';
}
