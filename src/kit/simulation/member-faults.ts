/** Faults of members, their disks and the network between them. */

import { must } from '../../base/assert.ts';
import type { Random } from '../../base/ports.ts';
import type { SimulatedCluster } from './cluster.ts';
import type { SimulationFault } from './fault-kinds.ts';
import type { Machine } from './machine.ts';
import type { Link } from './network.ts';

type Variant = readonly [kind: SimulationFault, inject: (by: MemberFaults, at: Machine) => void];

/** The chance per 1000 that a snapshot stream breaks at each chunk on a bad network. */
const STREAM_BREAKS_PER_1000 = 20;
/** The variants that have no effect unless the target has a process. */
const PROCESS_VARIANTS = ['power loss', 'kill', 'stop', 'pause', 'blocked event loop'];

export class MemberFaults {
  static readonly #variants: Readonly<Record<string, Variant>> = {
    'power loss': ['member-crash', (by, at) => by.#down(at).losePower()],
    'kill during disk I/O': ['member-crash', (by, at) => by.#duringIo(at, 'kill')],
    'power loss during disk I/O': ['member-crash', (by, at) => by.#duringIo(at, 'power loss')],
    'kill, then power loss': ['member-crash', (by) => by.#killThenLosePower()],
    kill: ['member-crash', (by, at) => by.#down(at).kill()],
    stop: ['member-crash', (by, at) => by.#down(at).stop()],
    pause: ['member-pause', (by, at) => by.#pause(at)],
    'pause of all members': ['member-pause', (by) => by.#pauseAll()],
    'blocked event loop': [
      'member-pause',
      (by, at) => at.proc?.block(by.#ms ?? by.#random.below(3000)),
    ],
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

  /** Faults last for `ms`, or for a random time if it is omitted. */
  constructor(cluster: SimulatedCluster, random: Random, ms?: number) {
    this.#cluster = cluster;
    this.#random = random;
    this.#ms = ms;
  }

  static variantsOf(kinds: readonly SimulationFault[]): string[] {
    const all = Object.keys(MemberFaults.#variants);
    return all.filter((variant) => kinds.includes(MemberFaults.kindOf(variant)));
  }

  static kindOf(variant: string): SimulationFault {
    return must(MemberFaults.#variants[variant], 'the variant exists')[0];
  }

  canAffect(variant: string, machine: Machine): boolean {
    const { machines } = this.#cluster;
    const kind = MemberFaults.kindOf(variant);
    if (kind === 'member-partition' || kind === 'slow-network') {
      const hasLeader = machines.some(({ running }) => running?.replica.isLeader);
      return machines.length > 1 && (variant !== 'leader cut off' || hasLeader);
    }
    return machine.proc !== null || !PROCESS_VARIANTS.includes(variant);
  }

  inject(variant: string, machine: Machine): void {
    const [kind, inject] = must(MemberFaults.#variants[variant], 'the variant exists');
    machine.note(`fault: ${variant}`);
    inject(this, machine);
    if (kind !== 'slow-network' || this.#ms === undefined) return;
    const { network, timeline } = this.#cluster;
    network.streamBreaksPer1000 = STREAM_BREAKS_PER_1000;
    timeline.after(this.#ms, () => {
      network.streamBreaksPer1000 = 0;
    });
  }

  /** A random duration that suits the kind. */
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
    else if (how < 4) this.#pause(machine);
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

  /** Sets how long the machine stays down after the crash that follows. */
  #down(machine: Machine): Machine {
    const { downtimes } = this.#cluster;
    if (this.#ms !== undefined && machine.proc !== null) downtimes.set(machine, this.#ms);
    return machine;
  }

  #duringIo(machine: Machine, how: 'kill' | 'power loss'): void {
    this.#down(machine).interruptAfter(this.#random.below(60), how);
  }

  #pause(machine: Machine): void {
    const { proc } = machine;
    if (proc === null) return;
    proc.pause();
    this.#cluster.timeline.after(this.#partitionMs(), () => proc.resume());
  }

  /** Pauses all members and resumes them together, as if their shared host were suspended. */
  #pauseAll(): void {
    const procs = this.#cluster.machines.flatMap(({ proc }) => proc ?? []);
    for (const proc of procs) proc.pause();
    this.#cluster.timeline.after(this.#partitionMs(), () => {
      for (const proc of procs) proc.resume();
    });
  }

  #cutLeaderOff(): void {
    const leader = this.#cluster.machines.find(({ running }) => running?.replica.isLeader);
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
    // A scheduled fault must have an effect, so cut all links if none was chosen.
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

  #badLink(): Partial<Link> {
    const { below } = this.#random;
    return {
      lost: below(3) === 0 ? 0 : below(300),
      repeated: below(3) === 0 ? 0 : below(200),
      delayMs: below(2) === 0 ? 0.3 : below(120),
      jitterMs: below(2) === 0 ? 2 : below(400),
    };
  }

  #change(from: Machine, to: Machine, how: Partial<Link>, ms: number): void {
    const link = this.#cluster.network.link(from.number, to.number);
    Object.assign(link, how);
    const isCut = how.isCut === true;
    this.#cluster.timeline.after(ms, () => {
      if (!this.#cluster.isInjectingFaults) return;
      if (isCut) link.isCut = false;
      else Object.assign(link, { lost: 0, repeated: 0, delayMs: 0.3, jitterMs: 0.5 });
    });
  }

  #stall(machine: Machine): void {
    machine.disk.stallUntil(this.#cluster.timeline.nowMs + this.#durationMs());
  }

  #slow(machine: Machine): void {
    machine.disk.latencyMs = 20 + this.#random.below(200);
    this.#cluster.timeline.after(this.#durationMs(), () => machine.disk.heal());
  }

  #fail(machine: Machine): void {
    machine.disk.failsOneIn = 2 + this.#random.below(40);
    this.#cluster.timeline.after(this.#durationMs(), () => {
      machine.disk.failsOneIn = 0;
    });
  }

  /** Fails a single fsync, and later cuts the power to expose any write that it lost. */
  #failOneSync(machine: Machine): void {
    machine.disk.failNextSync();
    this.#cluster.timeline.after(100 + this.#random.below(2000), () => {
      if (this.#cluster.isInjectingFaults) this.#down(machine).losePower();
    });
  }

  /** Kills, restarts and then powers off all members, to catch recovery trusting unsynced data. */
  #killThenLosePower(): void {
    const { machines, timeline } = this.#cluster;
    for (const machine of machines) machine.interruptAfter(this.#random.below(8), 'kill');
    for (let ms = 400; ms <= 2000; ms += 400) timeline.after(ms, () => this.#bootAll());
    timeline.after(2000 + this.#random.below(1500), () => {
      if (this.#cluster.isInjectingFaults)
        for (const machine of machines) this.#down(machine).losePower();
    });
  }

  #bootAll(): void {
    for (const machine of this.#cluster.machines) machine.boot();
  }

  #restartAll(): void {
    const powerCut = this.#random.below(2) === 0;
    for (const machine of this.#cluster.machines) {
      if (powerCut) this.#down(machine).losePower();
      else this.#down(machine).kill();
    }
  }
}
