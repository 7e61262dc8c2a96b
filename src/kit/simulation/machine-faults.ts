/** Tracks the active crashes, pauses and disk faults of one machine, across its restarts. */

import type { Timeline } from '../../platform/timeline.ts';
import { Lifetimes, type OnEffect, OVERLAP_MS, outlasts, Pauses } from './lifetimes.ts';
import type { Machine } from './machine.ts';

interface Crash {
  /** The downtime, from the exit of the process. The cluster chooses one if it is undefined. */
  readonly ms: number | undefined;
  readonly onEffect: OnEffect;
}

interface Phase {
  readonly timeline: Timeline;
  readonly isInjectingFaults: boolean;
}

export class MachineFaults {
  readonly #machine: Machine;
  readonly #phase: Phase;
  readonly #pauses: Pauses;
  readonly #stalls: Lifetimes<null>;
  readonly #latencies: Lifetimes<number>;
  readonly #errorRates: Lifetimes<number>;
  #failedSyncs: OnEffect[] = [];
  /** The crashes injected into the current process. The last one counts as its exit's cause. */
  #crashes: Crash[] = [];
  /** Callbacks for the next boot. They arm the crashes injected while the machine was down. */
  #onBoot: (() => void)[] = [];
  /** The downtimes of injected crashes. `restart` does not boot the machine until all are over. */
  #holds: { readonly untilMs: number; readonly onEffect: OnEffect }[] = [];
  #restartsAtMs = 0;

  constructor(machine: Machine, phase: Phase) {
    const { timeline } = phase;
    const { disk } = machine;
    const healthyMs = disk.latencyMs;
    this.#machine = machine;
    this.#phase = phase;
    this.#pauses = new Pauses(timeline);
    this.#stalls = new Lifetimes(timeline);
    this.#latencies = new Lifetimes(timeline, (latencies) => {
      disk.latencyMs = Math.max(healthyMs, ...latencies);
    });
    this.#errorRates = new Lifetimes(timeline, (oneIns) => {
      disk.failsOneIn = oneIns.length === 0 ? 0 : Math.min(...oneIns);
    });
  }

  /** Whether the machine has a process now, or would have one again within `ms`. */
  isUpWithin(ms: number): boolean {
    return this.#machine.proc !== null || outlasts(this.#nowMs + ms, this.#restartsAtMs);
  }

  /** Ends the process by calling `end`. If the machine is down, it stays down for `ms` at least. */
  crash(end: () => void, ms: number | undefined, onEffect: OnEffect = () => {}): void {
    if (this.#machine.proc === null) return this.#keepDown({ ms, onEffect });
    this.#crashes.push({ ms, onEffect });
    end();
  }

  /** Crashes the process after `operations` disk operations, counted from boot if it is down. */
  interrupt(operations: number, how: 'kill' | 'power loss', { ms, onEffect }: Crash): void {
    const machine = this.#machine;
    const arm = (): void => this.crash(() => machine.interruptAfter(operations, how), ms, onEffect);
    if (machine.proc === null) this.#onBoot.push(arm);
    else arm();
  }

  pause(how: 'pause' | 'block', ms: number, onEffect: OnEffect): void {
    this.#attach();
    this.#pauses.add(how, ms, onEffect);
  }

  stallDisk(ms: number, onEffect: OnEffect): void {
    const { disk } = this.#machine;
    this.#attach();
    disk.stallUntil(Math.max(disk.blockedUntilMs, this.#nowMs + ms + OVERLAP_MS));
    this.#stalls.add(null, ms, onEffect);
  }

  slowDisk(latencyMs: number, ms: number, onEffect: OnEffect): void {
    this.#attach();
    this.#latencies.add(latencyMs, ms, onEffect);
  }

  /** Fails one in `oneIn` disk operations. */
  failDisk(oneIn: number, ms: number, onEffect: OnEffect): void {
    this.#errorRates.add(oneIn, ms, onEffect);
  }

  failNextSync(onEffect: OnEffect): void {
    this.#machine.disk.failNextSync();
    this.#failedSyncs.push(onEffect);
  }

  /**
   * Schedules the restart after the process has exited. The downtime is that of the injected crash
   * that caused the exit, or `otherwiseMs()` if no crash specifies one.
   */
  wentDown(otherwiseMs: () => number): void {
    const crashes = this.#crashes.splice(0).reverse();
    if (crashes.length === 0) {
      // No crash was injected, so attribute the exit to the injected disk errors, if any.
      this.#errorRates.reportEffect();
      for (const onEffect of this.#failedSyncs.splice(0)) onEffect();
    }
    const [cause] = crashes;
    cause?.onEffect();
    const { isInjectingFaults, timeline } = this.#phase;
    this.#restartsAtMs = this.#nowMs + ((isInjectingFaults ? cause?.ms : null) ?? otherwiseMs());
    timeline.at(this.#restartsAtMs, () => this.restart());
    if (isInjectingFaults) for (const crash of crashes) this.#keepDown(crash);
  }

  /** Boots the machine if it is down, as soon as no fault keeps it down. */
  restart(): void {
    const machine = this.#machine;
    if (machine.proc !== null) return;
    this.#holds = this.#holds.filter(({ untilMs }) => untilMs > this.#nowMs);
    if (this.#holds.length > 0) {
      for (const { untilMs, onEffect } of this.#holds) {
        if (outlasts(untilMs, this.#nowMs)) onEffect();
      }
      const nextMs = Math.max(...this.#holds.map(({ untilMs }) => untilMs));
      return this.#phase.timeline.at(nextMs, () => this.restart());
    }
    machine.boot();
    if (machine.proc === null) return;
    this.#attach();
    for (const arm of this.#onBoot.splice(0)) arm();
  }

  /** Ends all faults. A machine that is down may then be restarted. */
  heal(): void {
    for (const faults of [this.#pauses, this.#stalls, this.#latencies, this.#errorRates]) {
      faults.endAll();
    }
    this.#failedSyncs = [];
    this.#onBoot = [];
    this.#holds = [];
    this.#machine.disk.heal();
    this.#machine.proc?.resume();
  }

  get #nowMs(): number {
    return this.#phase.timeline.nowMs;
  }

  #keepDown({ ms, onEffect }: Crash): void {
    if (ms === undefined) return;
    const untilMs = this.#nowMs + ms + OVERLAP_MS;
    this.#holds.push({ untilMs, onEffect });
    this.#restartsAtMs = Math.max(this.#restartsAtMs, untilMs);
  }

  #attach(): void {
    const { proc, disk } = this.#machine;
    if (proc === null) return;
    this.#pauses.attach(proc);
    // A member sleeps or blocks only for disk I/O, including snapshots. So whenever it does, report
    // that the active disk stalls and slowdowns have delayed it.
    proc.onWait = () => {
      this.#stalls.reportEffect();
      this.#latencies.reportEffect((latencyMs) => latencyMs === disk.latencyMs);
    };
  }
}
