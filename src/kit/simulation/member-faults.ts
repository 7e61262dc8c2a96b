/** Injects faults into members, their disks and the network between them. */

import { must } from '../../base/assert.ts';
import type { Random } from '../../base/ports.ts';
import type { SimulatedCluster } from './cluster.ts';
import type { SimulationFault } from './fault-kinds.ts';
import type { OnEffect } from './lifetimes.ts';
import type { Machine } from './machine.ts';
import type { LinkFault, Quality } from './network.ts';

type Variant = readonly [kind: SimulationFault, inject: (by: MemberFaults, at: Machine) => void];

/** The fault variants that need a running process, and do nothing while their target is down. */
const PROCESS_VARIANTS = ['power loss', 'kill', 'stop', 'pause', 'blocked event loop'];

export class MemberFaults {
  static readonly #variants: Readonly<Record<string, Variant>> = {
    'power loss': ['member-crash', (by, at) => by.#crash(at, 'losePower')],
    'kill during disk I/O': ['member-crash', (by, at) => by.#duringIo(at, 'kill')],
    'power loss during disk I/O': ['member-crash', (by, at) => by.#duringIo(at, 'power loss')],
    'kill, then power loss': ['member-crash', (by) => by.#killThenLosePower()],
    kill: ['member-crash', (by, at) => by.#crash(at, 'kill')],
    // A member that is still starting, or already stopping, cannot be stopped gracefully.
    stop: ['member-crash', (by, at) => by.#crash(at, at.running === null ? 'kill' : 'stop')],
    pause: ['member-pause', (by, at) => by.#pause([at])],
    // All members pause together, as if their shared host were suspended.
    'pause of all members': ['member-pause', (by) => by.#pause(by.#cluster.machines)],
    'blocked event loop': ['member-pause', (by, at) => by.#block(at)],
    isolation: ['member-partition', (by, at) => by.#isolate(at)],
    'leader cut off': ['member-partition', (by) => by.#cutLeaderOff()],
    'one-way cut': ['member-partition', (by, at) => by.#cut(at)],
    'network split': ['member-partition', (by, at) => by.#split(at)],
    'bad link': ['slow-network', (by, at) => by.#degrade(at)],
    'bad network': ['slow-network', (by) => by.#degradeAll()],
    'disk stall': ['disk', (by, at) => by.#stall(at)],
    'slow disk': ['disk', (by, at) => by.#slow(at)],
    'disk errors': ['disk', (by, at) => by.#fail(at)],
    'failed fsync': ['disk', (by, at) => by.#failOneSync(at)],
    'crash of all members': ['member-crash', (by) => by.#restartAll()],
  };

  readonly #cluster: SimulatedCluster;
  readonly #random: Random;
  readonly #ms: number | undefined;
  readonly #onEffect: OnEffect;

  /** Faults last for `ms`, or for a random time if it is omitted. */
  constructor(
    cluster: SimulatedCluster,
    random: Random,
    ms?: number,
    onEffect: OnEffect = () => {},
  ) {
    this.#cluster = cluster;
    this.#random = random;
    this.#ms = ms;
    this.#onEffect = onEffect;
  }

  static variantsOf(kinds: readonly SimulationFault[]): string[] {
    const all = Object.keys(MemberFaults.#variants);
    return all.filter((variant) => kinds.includes(MemberFaults.kindOf(variant)));
  }

  static kindOf(variant: string): SimulationFault {
    return must(MemberFaults.#variants[variant], 'the variant exists')[0];
  }

  canAffect(variant: string, machine: Machine): boolean {
    const { machines, leader } = this.#cluster;
    const kind = MemberFaults.kindOf(variant);
    if (kind === 'member-partition' || kind === 'slow-network') {
      return machines.length > 1 && (variant !== 'leader cut off' || leader !== undefined);
    }
    const faults = this.#cluster.faultsOf(machine);
    return !PROCESS_VARIANTS.includes(variant) || faults.isUpWithin(this.#ms ?? 0);
  }

  inject(variant: string, machine: Machine): void {
    const [kind, inject] = must(MemberFaults.#variants[variant], 'the variant exists');
    machine.note(`fault: ${variant}`);
    inject(this, machine);
    if (kind === 'slow-network' && this.#ms !== undefined) {
      this.#cluster.network.breakStreams(this.#ms);
    }
  }

  /** Returns a random duration that is typical for this kind of fault. */
  typicalMs(kind: SimulationFault): number {
    const { below } = this.#random;
    if (kind === 'member-crash') return 10 + below(below(2) === 0 ? 300 : 6000);
    return kind === 'disk' || kind === 'slow-network' ? this.#durationMs() : this.#partitionMs();
  }

  /** Starts an election storm: new leaders fail early, and voters crash right after voting. */
  storm(): void {
    const { machines, network, timeline } = this.#cluster;
    const { below } = this.#random;
    const slow = { lost: below(150), delayMs: 1 + below(150), jitterMs: below(250) };
    for (const one of machines) {
      for (const other of machines) Object.assign(network.link(one.number, other.number), slow);
    }
    this.#cluster.onElected = (machine) => {
      // Isolate the leader before it replicates any entry, or fail it with entries in flight.
      if (below(2) === 0) timeline.after(0, () => this.#isolate(machine, 500 + below(3000)));
      else timeline.after(below(1500), () => this.#failLeader(machine));
    };
    network.onVote = (number) => {
      const machine = must(machines[number - 1], 'a machine votes');
      if (below(2) === 0) timeline.after(below(20), () => this.#interrupt(machine));
    };
  }

  #interrupt(machine: Machine): void {
    if (!this.#cluster.isInjectingFaults) return;
    this.#cluster.trace.count('fault: interrupted');
    if (this.#random.below(2) === 0) machine.losePower();
    else machine.kill();
    this.#cluster.timeline.after(1 + this.#random.below(60), () => machine.boot());
  }

  #failLeader(machine: Machine): void {
    if (!this.#cluster.isInjectingFaults) return;
    this.#cluster.trace.count('fault: toppled');
    const how = this.#random.below(6);
    if (how === 0) machine.losePower();
    else if (how === 1) machine.kill();
    else if (how < 4) this.#pause([machine]);
    else this.#isolate(machine, 500 + this.#random.below(3000));
  }

  /** Returns a fault's duration: usually short, but sometimes several election timeouts. */
  #durationMs(): number {
    if (this.#ms !== undefined) return this.#ms;
    return this.#random.below(3) > 0 ? this.#random.below(1500) : this.#random.below(9000);
  }

  /** Returns a partition's or pause's duration: usually long enough to elect a new leader. */
  #partitionMs(): number {
    if (this.#ms !== undefined) return this.#ms;
    return this.#random.below(3) === 0 ? this.#durationMs() : 1500 + this.#random.below(4000);
  }

  #crash(machine: Machine, how: 'kill' | 'losePower' | 'stop'): void {
    this.#cluster.faultsOf(machine).crash(() => machine[how](), this.#ms, this.#onEffect);
  }

  #duringIo(machine: Machine, how: 'kill' | 'power loss'): void {
    const crash = { ms: this.#ms, onEffect: this.#onEffect };
    this.#cluster.faultsOf(machine).interrupt(this.#random.below(60), how, crash);
  }

  #pause(machines: readonly Machine[]): void {
    const ms = this.#partitionMs();
    for (const one of machines) this.#cluster.faultsOf(one).pause('pause', ms, this.#onEffect);
  }

  #block(machine: Machine): void {
    const ms = this.#ms ?? this.#random.below(3000);
    this.#cluster.faultsOf(machine).pause('block', ms, this.#onEffect);
  }

  #cutLeaderOff(): void {
    const { leader } = this.#cluster;
    if (leader !== undefined) this.#isolate(leader, this.#ms ?? 2000 + this.#random.below(2000));
  }

  #isolate(machine: Machine, ms: number = this.#partitionMs()): void {
    if (!this.#cluster.isInjectingFaults) return;
    machine.note(`is cut off from the other members for ${ms} ms`);
    for (const other of this.#cluster.machines) {
      if (other === machine) continue;
      this.#change(machine, other, { isCut: true }, ms);
      this.#change(other, machine, { isCut: true }, ms);
    }
  }

  #cut(machine: Machine): void {
    const inwards = this.#random.below(2) === 0;
    const all = this.#random.below(2) === 0;
    const ms = this.#partitionMs();
    const others = this.#cluster.machines.filter((other) => other !== machine);
    const chosen = others.filter(() => all || this.#random.below(2) !== 0);
    // A scheduled fault must not be a no-op, so cut all links if the random choice picked none.
    for (const other of chosen.length === 0 && this.#ms !== undefined ? others : chosen) {
      if (inwards) this.#change(other, machine, { isCut: true }, ms);
      else this.#change(machine, other, { isCut: true }, ms);
    }
  }

  #split(machine: Machine): void {
    const { machines } = this.#cluster;
    const side = new Set(machines.filter(() => this.#random.below(2) === 0));
    const ms = this.#partitionMs();
    const isOneSided = side.size === 0 || side.size === machines.length;
    if (isOneSided && this.#ms !== undefined) return this.#isolate(machine);
    for (const one of machines) {
      for (const other of machines) {
        if (side.has(one) !== side.has(other)) this.#change(one, other, { isCut: true }, ms);
      }
    }
  }

  #degrade(machine: Machine): void {
    const ms = this.#durationMs();
    for (const other of this.#cluster.machines) {
      if (other === machine) continue;
      this.#change(machine, other, this.#badLink(), ms);
      this.#change(other, machine, this.#badLink(), ms);
    }
  }

  #degradeAll(): void {
    const bad = this.#badLink();
    const ms = this.#durationMs();
    for (const one of this.#cluster.machines) {
      for (const other of this.#cluster.machines) {
        if (one !== other) this.#change(one, other, bad, ms);
      }
    }
  }

  #badLink(): Quality {
    const { below } = this.#random;
    return {
      lost: below(3) === 0 ? 0 : below(300),
      repeated: below(3) === 0 ? 0 : below(200),
      delayMs: below(2) === 0 ? 0.3 : below(120),
      jitterMs: below(2) === 0 ? 2 : below(400),
    };
  }

  #change(from: Machine, to: Machine, how: LinkFault, ms: number): void {
    this.#cluster.network.link(from.number, to.number).change(how, ms, this.#onEffect);
  }

  #stall(machine: Machine): void {
    this.#cluster.faultsOf(machine).stallDisk(this.#durationMs(), this.#onEffect);
  }

  #slow(machine: Machine): void {
    const latencyMs = 20 + this.#random.below(200);
    this.#cluster.faultsOf(machine).slowDisk(latencyMs, this.#durationMs(), this.#onEffect);
  }

  #fail(machine: Machine): void {
    const oneIn = 2 + this.#random.below(40);
    this.#cluster.faultsOf(machine).failDisk(oneIn, this.#durationMs(), this.#onEffect);
  }

  /** Fails a single fsync, and later cuts the power to expose any write that it lost. */
  #failOneSync(machine: Machine): void {
    const faults = this.#cluster.faultsOf(machine);
    faults.failNextSync(this.#onEffect);
    this.#cluster.timeline.after(100 + this.#random.below(2000), () => {
      // The power loss gets no `onEffect` callback: the result must count this fault only if an
      // fsync actually failed.
      if (this.#cluster.isInjectingFaults) faults.crash(() => machine.losePower(), this.#ms);
    });
  }

  /**
   * Kills and restarts all members, and then cuts their power. This exposes recovery code that
   * relies on unsynced data.
   */
  #killThenLosePower(): void {
    const { machines, timeline } = this.#cluster;
    for (const machine of machines) {
      const crash = { ms: 10 + this.#random.below(400), onEffect: this.#onEffect };
      this.#cluster.faultsOf(machine).interrupt(this.#random.below(8), 'kill', crash);
    }
    timeline.after(2000 + this.#random.below(1500), () => {
      if (this.#cluster.isInjectingFaults)
        for (const one of machines) this.#crash(one, 'losePower');
    });
  }

  #restartAll(): void {
    const how = this.#random.below(2) === 0 ? 'losePower' : 'kill';
    for (const machine of this.#cluster.machines) this.#crash(machine, how);
  }
}
