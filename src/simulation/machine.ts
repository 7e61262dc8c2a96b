/**
 * A simulated machine: a disk, a network address, and at times a process that runs a member with
 * the production replica and services.
 */

import { must } from '../base/assert.ts';
import { Boundary } from '../base/boundary.ts';
import type { Engine } from '../base/ports.ts';
import type { MemberId } from '../base/types.ts';
import type { Upkeep } from '../cluster/periodic.ts';
import type { Settings } from '../config/flags.ts';
import type { Log } from '../log/log.ts';
import type { Observation } from '../member/observation.ts';
import { createServices, type Served } from '../member/services.ts';
import { seededRandom } from '../platform/random.ts';
import type { Entry } from '../raft/messages.ts';
import {
  BootstrapError,
  type Bootstrapped,
  makeFolders,
  type Start,
} from '../replica/bootstrap.ts';
import { Replica, type ReplicaObserver } from '../replica/replica.ts';
import type { Applied, View } from '../replica/state-machine.ts';
import { RowTable } from '../storage/rows.ts';
import { Defragmentation } from '../upkeep/defragmentation.ts';
import { DatabaseSize, Space } from '../upkeep/space.ts';
import { simulatedAuth } from './auth.ts';
import { InjectedFault, MachineDisk } from './disks.ts';
import { Life } from './life.ts';
import { type Network, SimPeers } from './network.ts';
import { peerCalls } from './peer-calls.ts';
import type { Trace } from './trace.ts';

/** Checks the server's own invariants across all members. */
export interface Monitor {
  /** Members whose removal has been applied somewhere. */
  readonly removed: ReadonlySet<MemberId>;
  joined(started: Bootstrapped): void;
  /** Called after every event in a member's process. */
  check(started: Bootstrapped): void;
  applied(entry: Entry, applied: Applied, view: View): void;
  ended(id: MemberId): void;
}

export interface Environment {
  readonly network: Network;
  readonly trace: Trace;
  readonly config: Settings;
  readonly log: Log;
  readonly observation: Observation;
  readonly monitor: Monitor | null;
  timerLateMs(): number;
  machineAt(peerUrl: string): Machine | null;
  /** Fails the run. */
  failed(error: unknown): void;
  onStarted(machine: Machine, running: Running): void;
  onElected(machine: Machine): void;
  wentDown(machine: Machine): void;
}

/** A process that has recovered its data and started its replica. */
export interface Running {
  readonly life: Life;
  readonly replica: Replica;
  readonly started: Bootstrapped;
  readonly engine: Engine;
  readonly served: Served;
  readonly boundary: Boundary;
  /** Called once per heartbeat interval. */
  readonly upkeep: Upkeep[string][];
}

export class Machine {
  readonly number: number;
  readonly name: string;
  readonly disk: MachineDisk;
  readonly #around: Environment;
  readonly #seed: bigint;
  #lives = 0;
  #life: Life | null = null;
  #running: Running | null = null;
  /** How the process begins on an empty disk; `null`: the machine is spare. */
  begin: Start | null = null;
  /** The member that this machine runs, once it has been up. */
  memberId: MemberId | null = null;

  constructor(number: number, seed: bigint, flushMs: number, around: Environment) {
    this.number = number;
    this.name = `m${number}`;
    this.#seed = seed;
    this.#around = around;
    this.disk = new MachineDisk(seededRandom(seed ^ 0x5eedn), flushMs);
  }

  /** `null` while nothing answers here. */
  get running(): Running | null {
    return this.#running;
  }

  /** The process, also one that is still starting. */
  get life(): Life | null {
    return this.#life;
  }

  get peerUrl(): string {
    return `http://10.0.0.${this.number}:2380`;
  }

  get clientUrl(): string {
    return `http://10.0.0.${this.number}:2379`;
  }

  /** Adds a line to the trace and to the user's timeline. */
  note(text: string, isRoutine = false): void {
    const { trace, network } = this.#around;
    trace.note(network.timeline.nowMs, `${this.name} ${text}`, isRoutine);
  }

  /** Adds a line to the trace. */
  say(text: string): void {
    const { trace, network } = this.#around;
    trace.add(network.timeline.nowMs, `${this.name} ${text}`);
  }

  boot(): void {
    if (this.#life !== null || this.begin === null) return;
    this.#lives++;
    this.note('starts', this.#lives === 1);
    const { network } = this.#around;
    const timerLateMs = (): number => this.#around.timerLateMs();
    const life = new Life(network.timeline, () => this.#ran(life), timerLateMs);
    this.#life = life;
    const failed = (error: unknown): void => this.#fatal(life, error);
    life.run(() => {
      this.#open(life, failed).catch(failed);
    });
  }

  /** The process is no more, at once; its writes stay in the system's memory. */
  kill(): void {
    if (this.#life === null) return;
    this.note('is killed');
    this.#end(() => this.disk.processEnded());
  }

  losePower(): void {
    if (this.#life === null) return;
    this.note('loses power');
    this.#end(() => this.disk.powerLost());
  }

  /** The same in the midst of an operation of the disk. */
  interruptAfter(operations: number, how: 'kill' | 'power loss'): void {
    const life = this.#life;
    this.disk.interruptAfter(operations, () => {
      this.note(`${how === 'kill' ? 'is killed' : 'loses power'} during disk I/O`);
      life?.end();
      this.#around.network.timeline.after(0, () => {
        if (this.#life !== life) return;
        this.#end(() => (how === 'kill' ? this.disk.processEnded() : this.disk.powerLost()));
      });
    });
  }

  /** Ends as a process does that is asked to. */
  stop(): void {
    const running = this.#running;
    if (running === null) return;
    this.note('is stopped');
    // Nobody is served any more.
    this.#running = null;
    const { life, replica, engine } = running;
    const close = async (): Promise<void> => {
      await replica.close();
      await engine.close();
      life.after(0, () => this.#end(() => this.disk.processEnded()));
    };
    life.run(() => {
      close().catch((error: unknown) => this.#fatal(life, error));
    });
  }

  #end(disk: () => void): void {
    this.#life?.end();
    this.#life = null;
    this.#running = null;
    disk();
    if (this.memberId !== null) this.#around.monitor?.ended(this.memberId);
    this.#around.wentDown(this);
  }

  #ran(life: Life): void {
    const running = this.#running;
    if (running !== null && running.life === life) this.#around.monitor?.check(running.started);
  }

  #fatal(life: Life, error: unknown): void {
    if (life.isOver) return;
    if (error instanceof BootstrapError && this.#isRemoved) {
      this.#removed(life);
      return;
    }
    if (!(error instanceof InjectedFault)) {
      life.end();
      this.#around.failed(new Error(`member ${this.name} crashed`, { cause: error }));
      return;
    }
    this.note(`exits after ${error.message}`);
    life.end();
    // Not in the midst of what the process is doing.
    this.#around.network.timeline.after(0, () => {
      if (this.#life === life) this.#end(() => this.disk.processEnded());
    });
  }

  async #open(life: Life, failed: (error: unknown) => void): Promise<void> {
    const { network, monitor, config, log, observation } = this.#around;
    const { disk, engine } = this.disk.open(life);
    const { clock } = life;
    const seed = (this.#seed << 20n) + BigInt(this.#lives);
    const breathe = (): Promise<void> => new Promise((resolve) => clock.defer(resolve));
    const auth = simulatedAuth(seededRandom(~seed), config.authTokenTtl, clock.monotonic());
    const common = { config, clock, random: seededRandom(seed), breathe, auth };
    await makeFolders(disk, config);
    await disk.syncDir('');
    const rows = await RowTable.open(engine);
    let started: Bootstrapped | null = null;
    const replica: Replica = await Replica.open({
      ...common,
      disk,
      engine,
      rows,
      start: async () => must(this.begin, 'a machine that starts knows how'),
      // A few keys of many lives are worth a copy of the index, in several pieces.
      checkpointSizes: { rowsMin: 50, pieceBytes: 1 },
      space: () => true,
      connect: ({ memberId: id }) => new SimPeers(network, { id, machine: this.number, life }),
      observer: {
        ...this.#observer(),
        bootstrapped: (found) => {
          started = found;
          this.#hasRead(found);
        },
        entryApplied: (applied, _seconds, entry) =>
          monitor?.applied(entry, applied, replica.view()),
      },
      onFatal: failed,
      onRemoved: () => this.#removed(life),
    });
    const found = must<Bootstrapped>(started, 'the replica has read its disk');
    const storage = this.#storage(life, replica, engine);
    const peers = peerCalls(this.#around, this.number, life);
    const served = createServices({ ...common, log, storage, observation, peers });
    const boundary = new Boundary({ error: (_, { error }) => failed(new Error(error)) });
    const upkeep = Object.values(served.upkeep);
    clock.every(config.heartbeatInterval, () => {
      for (const work of upkeep) boundary.run('upkeep', () => work(clock.monotonic()));
    });
    this.#running = { life, replica, started: found, engine, served, boundary, upkeep };
    replica.start();
    this.#around.onStarted(this, this.#running);
  }

  #hasRead(started: Bootstrapped): void {
    this.memberId = started.memberId;
    this.say(`has read its disk: ${started.raft.appliedIndex} of ${started.raft.lastIndex}`);
    if (started.repaired !== null) this.#around.trace.count('torn logs repaired');
    this.#around.monitor?.joined(started);
  }

  #observer(): ReplicaObserver {
    const { trace, observation } = this.#around;
    return {
      ...observation.replica,
      compactions: { began() {}, indexTrimmed() {}, rowsSeen() {}, finished() {} },
      rowsFlushed: () => trace.count('flushes'),
      messageRefused: ({ type }, reason) => {
        throw new Error(`a member has refused ${type}: ${reason}`);
      },
      roleChanged: ({ lead, term }, self) => {
        if (lead !== self) return;
        trace.count('leaders');
        this.note(`is the leader of term ${term}`);
        this.#around.onElected(this);
      },
      snapshotSaved: (index) => {
        trace.count('snapshots');
        this.say(`saved a snapshot at ${index}`);
      },
      snapshotInstalled: (index) => {
        trace.count('states installed');
        this.say(`installed a snapshot at ${index}`);
      },
    };
  }

  /** Without a quota: the size of the real heap must not influence a run. */
  #storage({ clock: { monotonic } }: Life, replica: Replica, engine: Engine) {
    const { log, observation } = this.#around;
    const size = new DatabaseSize(() => replica.view().rows);
    const space = new Space({ size, quotaBytes: null, heapBytes: Number.POSITIVE_INFINITY, log });
    space.watch(replica);
    const observer = observation.defragmentation;
    const defragmentation = new Defragmentation({ engine, size, monotonic, observer });
    return { engine, size, space, defragmentation, replica };
  }

  get #isRemoved(): boolean {
    return this.memberId !== null && this.#around.monitor?.removed.has(this.memberId) === true;
  }

  #removed(life: Life): void {
    this.note('was removed from the cluster');
    life.end();
    this.begin = null;
    this.#around.network.timeline.after(0, () => {
      if (this.#life === life) this.#end(() => this.disk.processEnded());
    });
  }
}
