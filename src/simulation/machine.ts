/**
 * A simulated machine: a disk, a network address, and at times a process that runs the production
 * member on simulated ports.
 */

import { must } from '../base/assert.ts';
import { errors } from '../base/errors.ts';
import { isDamage } from '../base/ports.ts';
import type { MemberId } from '../base/types.ts';
import type { Settings } from '../config/flags.ts';
import type { Log } from '../log/log.ts';
import { type AssembledMember, assembleMember } from '../member/assembly.ts';
import { DamageBoundary } from '../member/damage-boundary.ts';
import type { Observation } from '../member/observation.ts';
import type { Probe } from '../member/ports.ts';
import type { Served } from '../member/services.ts';
import { seededRandom } from '../platform/random.ts';
import type { Entry } from '../raft/messages.ts';
import { BootstrapError, type Bootstrapped } from '../replica/bootstrap.ts';
import type { Replica } from '../replica/replica.ts';
import type { Applied, View } from '../replica/state-machine.ts';
import { simulatedAuth } from './auth.ts';
import { InjectedFault, MachineDisk } from './disks.ts';
import { Life } from './life.ts';
import { memberNetwork, type Wiring } from './member-network.ts';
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
  /** A line of level error. */
  logged(machine: Machine, text: string): void;
}

export interface Environment extends Wiring {
  readonly trace: Trace;
  readonly log: Log;
  readonly observation: Observation;
  readonly monitor: Monitor | null;
  timerLateMs(): number;
  /** Whether an injected fault explains why a member refuses to run, or refuses a message. */
  explains(machine: Machine, problem: string): boolean;
  /** Fails the run. */
  failed(error: unknown): void;
  onElected(machine: Machine): void;
  wentDown(machine: Machine): void;
}

/** A process that has recovered its data and started its replica. A repair begins anew. */
export interface Running {
  readonly life: Life;
  readonly replica: Replica;
  readonly started: Bootstrapped;
  readonly served: Served;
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
  #member: AssembledMember | null = null;
  #isStopping = false;
  /** The flags that count on an empty disk; `null`: the machine is spare. */
  begin: Pick<Settings, 'initialCluster' | 'initialClusterState'> | null = null;
  /** The member that this machine runs, once it has been up. */
  memberId: MemberId | null = null;

  constructor(number: number, seed: bigint, flushMs: number, around: Environment) {
    this.number = number;
    this.name = `m${number}`;
    this.#seed = seed;
    this.#around = around;
    this.disk = new MachineDisk(seededRandom(seed ^ 0x5eedn), flushMs, around.config);
  }

  /** `null` while nothing answers here. */
  get running(): Running | null {
    return this.#isStopping || this.#running?.replica.stopping.aborted ? null : this.#running;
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
    this.#isStopping = false;
    life.run(() => {
      this.#open(life).catch((error: unknown) => {
        if (!this.#isStopping || error !== errors.stopped) this.#fatal(life, error);
      });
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
    const [running, member] = [this.running, this.#member];
    if (running === null || member === null) return;
    this.note('is stopped');
    this.#isStopping = true;
    const { life } = running;
    life.run(() => {
      member.close().then(
        () => this.#exit(life),
        (error: unknown) => this.#fatal(life, error),
      );
    });
  }

  #end(disk: () => void): void {
    this.#life?.end();
    this.#life = null;
    this.#running = null;
    this.#member = null;
    disk();
    if (this.memberId !== null) this.#around.monitor?.ended(this.memberId);
    this.#around.wentDown(this);
  }

  #ran(life: Life): void {
    const running = this.#running;
    const { monitor } = this.#around;
    if (monitor === null || running?.life !== life || running.replica.stopping.aborted) return;
    monitor.check(running.started);
  }

  #fatal(life: Life, error: unknown): void {
    if (life.isOver) return;
    const isRefusal = error instanceof BootstrapError;
    if (isRefusal && this.#isRemoved) this.#removed(life);
    else if (
      error instanceof InjectedFault ||
      (isRefusal && this.#around.explains(this, error.message))
    ) {
      this.note(`exits after ${error.message}`);
      this.#exit(life);
    } else {
      life.end();
      this.#around.failed(new Error(`member ${this.name} crashed`, { cause: error }));
    }
  }

  #exit(life: Life): void {
    life.end();
    // Not in the midst of what the process is doing.
    this.#around.network.timeline.after(0, () => {
      if (this.#life === life) this.#end(() => this.disk.processEnded());
    });
  }

  async #open(life: Life): Promise<void> {
    const { config, log, observation, monitor, trace } = this.#around;
    const { clock } = life;
    const seed = (this.#seed << 20n) + BigInt(this.#lives);
    const tokens = seededRandom(~seed);
    const onFatal = (error: unknown): void => this.#fatal(life, error);
    const boundary = new StrictBoundary(log, onFatal);
    await assembleMember({
      config: {
        ...config,
        ...this.begin,
        name: this.name,
        initialAdvertisePeerUrls: [this.peerUrl],
      },
      clock,
      random: seededRandom(seed),
      breathe: () => new Promise((resolve) => clock.defer(resolve)),
      directory: this.disk.open(life),
      network: memberNetwork(this.#around, this, life, boundary),
      openAuth: () => simulatedAuth(tokens, config.authTokenTtl, clock.monotonic()),
      // The size of the real heap must not influence a run.
      heapBytes: Number.POSITIVE_INFINITY,
      log: {
        ...log,
        warn: (message, fields) => {
          if (message.startsWith('rebuilt'))
            trace.count(`backends rebuilt from ${fields?.['source']}`);
          if (/[1-9]\d* rows from peers/.test(`${fields?.['evidence']}`))
            trace.count('records from peers');
          if (message === 'replaced damaged values') trace.count('values from peers');
        },
        error: (message, fields) => {
          if (!life.isOver) monitor?.logged(this, `${message}: ${fields?.['error'] ?? ''}`);
        },
      },
      boundary,
      observation,
      probe: this.#probe(life),
      foundsTogether: true,
      stopping: new AbortController(),
      onRunning: (member) => {
        if (!life.isOver) this.#member = member;
      },
      onFatal,
      onRemoved: () => this.#removed(life),
    });
  }

  #hasRead(started: Bootstrapped): void {
    this.memberId = started.memberId;
    this.say(`has read its disk: ${started.raft.appliedIndex} of ${started.raft.lastIndex}`);
    if (started.repaired !== null) this.#around.trace.count('torn logs repaired');
    this.#around.monitor?.joined(started);
  }

  #probe(life: Life): Probe {
    const { trace, monitor } = this.#around;
    let found: Bootstrapped | null = null;
    let running: Running | null = null;
    const observer: Probe['observer'] = {
      bootstrapped: (started) => {
        found = started;
        this.#hasRead(started);
      },
      entryApplied: (applied, _seconds, entry) =>
        monitor?.applied(entry, applied, must(running, 'the replica has started').replica.view()),
      rowsFlushed: () => trace.count('flushes'),
      messageRefused: ({ type }, reason) => {
        if (this.#around.explains(this, reason)) return;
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
    return {
      observer,
      // A few keys of many lives are worth a copy of the index, in several pieces.
      checkpointSizes: { rowsMin: 50, pieceBytes: 1 },
      started: (run) => {
        running = { ...run, life, started: must(found, 'the replica has read its disk') };
        if (!life.isOver) this.#running = running;
      },
      // The supervisor would repair after a failed assertion, and only logs while it closes.
      failed: (error) => {
        const isExpected = error instanceof InjectedFault || error instanceof BootstrapError;
        if (isDamage(error)) return;
        if (!isExpected || this.#isStopping) this.#fatal(life, error);
      },
    };
  }

  get #isRemoved(): boolean {
    return this.memberId !== null && this.#around.monitor?.removed.has(this.memberId) === true;
  }

  #removed(life: Life): void {
    this.note('was removed from the cluster');
    this.begin = null;
    this.#exit(life);
  }
}

/** An unexpected error fails the run. An injected one ends the process, through its replica. */
class StrictBoundary extends DamageBoundary {
  readonly #onBug: (error: unknown) => void;

  constructor(log: Log, onBug: (error: unknown) => void) {
    super(log);
    this.#onBug = onBug;
  }

  override met(where: string, cause: unknown): void {
    if (cause instanceof InjectedFault) return;
    this.#onBug(new Error(`unexpected error in ${where}`, { cause }));
  }
}
