/**
 * A simulated machine: a disk, a network address and, while it is up, a process that runs the
 * production member code on simulated ports.
 */

import { must } from '../../base/assert.ts';
import { errors } from '../../base/errors.ts';
import { isDamage } from '../../base/ports.ts';
import type { MemberId } from '../../base/types.ts';
import type { Settings } from '../../config/flags.ts';
import type { Log } from '../../log/log.ts';
import { type AssembledMember, assembleMember } from '../../member/assembly.ts';
import { DamageBoundary } from '../../member/damage-boundary.ts';
import type { Observation } from '../../member/observation/observation.ts';
import type { JoinerParts, Probe, SelfJoin } from '../../member/ports.ts';
import type { MemberApi } from '../../member/services.ts';
import { seededRandom } from '../../platform/random.ts';
import type { Entry } from '../../raft/messages.ts';
import type { Applied, View } from '../../replica/apply/state-machine.ts';
import { BootstrapError, type Bootstrapped } from '../../replica/bootstrap/bootstrap.ts';
import type { Replica } from '../../replica/replica.ts';
import { REQUEST_TERM } from '../../replica/snapshot/snapshot-request.ts';
import { simulatedAuth } from './auth.ts';
import { InjectedFault, MachineDisk } from './disks.ts';
import { memberNetwork, type Wiring } from './member-network.ts';
import { SimProcess } from './process.ts';
import type { Trace } from './trace.ts';

/** Checks the server's own invariants across all members. */
export interface Monitor {
  /** Members whose removal at least one member has applied. */
  readonly removed: ReadonlySet<MemberId>;
  joined(started: Bootstrapped): void;
  /** Called after every event in a member's process. */
  check(started: Bootstrapped): void;
  applied(entry: Entry, applied: Applied, view: View): void;
  ended(id: MemberId): void;
  /** Called for each line that a member logs at error level. */
  logged(machine: Machine, text: string): void;
  /** Called for each warning that a member logs. `text` includes the advice logged with it. */
  warned?(machine: Machine, text: string): void;
}

export interface Environment extends Wiring {
  readonly trace: Trace;
  readonly log: Log;
  readonly observation: Observation;
  readonly monitor: Monitor | null;
  /**
   * Whether time for which a member is paused or blocked is left out of its leases' TTLs. It is in
   * the server program, but not in the kit.
   */
  readonly toleratesStalls: boolean;
  /** Whether a dead leader is replaced before the election timeout, as in the server program. */
  readonly failsOverFast: boolean;
  /** Whether initial members skip the "already bootstrapped" check. */
  readonly bootstrapsTogether: boolean;
  timerLateMs(): number;
  /** Whether an injected fault explains why a member refuses to run, or refuses a message. */
  explains(machine: Machine, problem: string): boolean;
  /** Fails the simulation of this seed with `error`. */
  failed(error: unknown): void;
  onElected(machine: Machine): void;
  wentDown(machine: Machine): void;
}

/** A member that has recovered its data and started its replica. A repair creates a new one. */
export interface Running {
  readonly proc: SimProcess;
  readonly replica: Replica;
  readonly started: Bootstrapped;
  readonly api: MemberApi;
}

type BootstrapFlags = Pick<Settings, 'initialCluster' | 'initialClusterState'> &
  Partial<Pick<Settings, 'initialClusterToken' | 'extJoinMayFound'>>;

export class Machine {
  readonly number: number;
  readonly name: string;
  readonly disk: MachineDisk;
  readonly #env: Environment;
  readonly #seed: bigint;
  #bootCount = 0;
  #proc: SimProcess | null = null;
  #running: Running | null = null;
  #member: AssembledMember | null = null;
  #isStopping = false;
  /** The bootstrap flags, used on an empty disk. Null for a spare or removed machine. */
  bootstrapFlags: BootstrapFlags | null = null;
  /** Whether to start with `--force-new-cluster`, until one such start has completed. */
  forcesNewCluster = false;
  /** The endpoints of `--ext-join`, and its implementation. Null without the flag. */
  selfJoin: {
    readonly endpoints: string[];
    open(proc: SimProcess, parts: JoinerParts): SelfJoin;
  } | null = null;
  /** The ID of this machine's member. Null until it has started once. */
  memberId: MemberId | null = null;

  constructor(number: number, seed: bigint, flushMs: number, env: Environment) {
    this.number = number;
    this.name = `m${number}`;
    this.#seed = seed;
    this.#env = env;
    this.disk = new MachineDisk(seededRandom(seed ^ 0x5eedn), flushMs, env.config);
  }

  /** The running member, or null while it is down, starting or stopping. */
  get running(): Running | null {
    return this.#isStopping || this.#running?.replica.stopping.aborted ? null : this.#running;
  }

  /** The current process, even if it is still starting. Null while the machine is down. */
  get proc(): SimProcess | null {
    return this.#proc;
  }

  get peerUrl(): string {
    return `http://10.0.0.${this.number}:2380`;
  }

  get clientUrl(): string {
    return `http://10.0.0.${this.number}:2379`;
  }

  /** Adds a line to the trace and to the user's timeline. */
  note(text: string, isRoutine = false): void {
    const { trace, network } = this.#env;
    trace.note(network.timeline.nowMs, `${this.name} ${text}`, isRoutine);
  }

  /** Adds a line to the trace. */
  traceLine(text: string): void {
    const { trace, network } = this.#env;
    trace.add(network.timeline.nowMs, `${this.name} ${text}`);
  }

  boot(): void {
    if (this.#proc !== null || this.bootstrapFlags === null) return;
    this.#bootCount++;
    this.note('starts', this.#bootCount === 1);
    const { network } = this.#env;
    const timerLateMs = (): number => this.#env.timerLateMs();
    const proc = new SimProcess(network.timeline, () => this.#afterEvent(proc), timerLateMs);
    this.#proc = proc;
    this.#isStopping = false;
    proc.run(() => {
      this.#open(proc).catch((error: unknown) => {
        if (!this.#isStopping || error !== errors.stopped) this.#fatal(proc, error);
      });
    });
  }

  /** Kills the process, like SIGKILL. Its unsynced writes stay in the page cache. */
  kill(): void {
    if (this.#proc === null) return;
    this.note('is killed');
    this.#end(() => this.disk.processExited());
  }

  losePower(): void {
    if (this.#proc === null) return;
    this.note('loses power');
    this.#end(() => this.disk.powerLost());
  }

  /**
   * Kills the process or cuts the power during disk I/O, after `operations` more operations. With
   * `torn write`, only syncs are counted, so the power fails between a write and its sync.
   */
  interruptAfter(operations: number, how: 'kill' | 'power loss' | 'torn write'): void {
    const proc = this.#proc;
    const tears = how === 'torn write';
    const interrupt = (): void => {
      this.note(`${how === 'kill' ? 'is killed' : 'loses power'} during disk I/O`);
      proc?.exit();
      this.#env.network.timeline.after(0, () => {
        if (this.#proc !== proc) return;
        this.#end(() => (how === 'kill' ? this.disk.processExited() : this.disk.powerLost(tears)));
      });
    };
    this.disk.interruptAfter(operations, interrupt, tears);
  }

  /**
   * Saves a serving machine with its memory, like a VM snapshot, and returns a function that
   * reverts to it once. A process cannot be copied, so the current one is kept paused, and the
   * machine continues with a new process on a copy of the disk.
   */
  saveWithMemory(): () => void {
    const { network, frontends, peerPorts } = this.#env;
    const running = must(this.running, 'the member runs');
    const { proc, replica } = running;
    const member = this.#member;
    const transport = must(network.listener(replica.memberId), 'the member has a transport');
    const frontend = must(frontends.get(this.clientUrl), 'the member serves clients');
    const peerPort = must(peerPorts.get(this.peerUrl), 'the member serves peers');
    this.note('is saved with its memory');
    proc.pause();
    frontends.delete(this.clientUrl);
    peerPorts.delete(this.peerUrl);
    const revertDisk = this.disk.fork();
    this.#proc = null;
    this.#running = null;
    this.boot();
    return () => {
      this.kill();
      this.note('is reverted with its memory');
      revertDisk();
      this.#proc = proc;
      this.#running = running;
      this.#member = member;
      this.#isStopping = false;
      this.memberId = replica.memberId;
      network.join(transport);
      frontends.set(this.clientUrl, frontend);
      peerPorts.set(this.peerUrl, peerPort);
      proc.resume();
    };
  }

  /** Shuts the member down gracefully, like SIGTERM. */
  stop(): void {
    const running = this.running;
    const member = this.#member;
    if (running === null || member === null) return;
    this.note('is stopped');
    this.#isStopping = true;
    const { proc } = running;
    proc.run(() => {
      member.close().then(
        () => this.#exit(proc),
        (error: unknown) => this.#fatal(proc, error),
      );
    });
  }

  #end(disk: () => void): void {
    this.#proc?.exit();
    this.#proc = null;
    this.#running = null;
    this.#member = null;
    disk();
    if (this.memberId !== null) this.#env.monitor?.ended(this.memberId);
    this.#env.wentDown(this);
  }

  #afterEvent(proc: SimProcess): void {
    const running = this.#running;
    const { monitor } = this.#env;
    if (monitor === null || running?.proc !== proc || running.replica.stopping.aborted) return;
    monitor.check(running.started);
  }

  #fatal(proc: SimProcess, error: unknown): void {
    if (proc.hasExited) return;
    const isRefusal = error instanceof BootstrapError;
    if (isRefusal && this.#isRemoved) this.#removed(proc);
    else if (
      error instanceof InjectedFault ||
      (isRefusal && this.#env.explains(this, error.message))
    ) {
      this.note(`exits after ${error.message}`);
      this.#exit(proc);
    } else {
      proc.exit();
      this.#env.failed(new Error(`member ${this.name} crashed`, { cause: error }));
    }
  }

  #exit(proc: SimProcess): void {
    proc.exit();
    // Clean up in a separate event, because the process's code may still be on the stack.
    this.#env.network.timeline.after(0, () => {
      if (this.#proc === proc) this.#end(() => this.disk.processExited());
    });
  }

  async #open(proc: SimProcess): Promise<void> {
    const { config, log, observation, monitor, trace } = this.#env;
    const { clock } = proc;
    const { selfJoin } = this;
    const seed = (this.#seed << 20n) + BigInt(this.#bootCount);
    const tokens = seededRandom(~seed);
    const onFatal = (error: unknown): void => this.#fatal(proc, error);
    const boundary = new StrictBoundary(log, onFatal);
    await assembleMember({
      config: {
        ...config,
        ...this.bootstrapFlags,
        forceNewCluster: this.forcesNewCluster,
        extJoin: selfJoin?.endpoints ?? [],
        name: this.name,
        initialAdvertisePeerUrls: [this.peerUrl],
      },
      ports: {
        clock,
        random: seededRandom(seed),
        yieldToLoop: () => new Promise((resolve) => clock.defer(resolve)),
        directory: this.disk.open(proc),
        network: memberNetwork(this.#env, this, proc, boundary),
        openAuth: () => simulatedAuth(tokens, config.authTokenTtl, clock.monotonic()),
        ...(selfJoin && { openJoiner: (parts) => selfJoin.open(proc, parts) }),
        // The size of the real heap must not influence a run.
        heapBytes: Number.POSITIVE_INFINITY,
        log: {
          ...log,
          warn: (message, fields) => {
            monitor?.warned?.(this, `${message}: ${fields?.['advice'] ?? ''}`);
            if (message.startsWith('rebuilt'))
              trace.count(`backends rebuilt from ${fields?.['source']}`);
            if (/[1-9]\d* records from peers/.test(`${fields?.['evidence']}`))
              trace.count('records from peers');
            if (message === 'replaced damaged values') trace.count('values from peers');
          },
          error: (message, fields) => {
            if (!proc.hasExited) monitor?.logged(this, `${message}: ${fields?.['error'] ?? ''}`);
          },
        },
        boundary,
        observation,
        probe: this.#probe(proc),
        toleratesStalls: this.#env.toleratesStalls,
        failsOverFast: this.#env.failsOverFast,
      },
      bootstrapsTogether: this.#env.bootstrapsTogether,
      stopping: new AbortController(),
      onRunning: (member) => {
        if (!proc.hasExited) this.#member = member;
      },
      onFatal,
      onRemoved: () => this.#removed(proc),
    });
  }

  #onBootstrapped(started: Bootstrapped): void {
    this.memberId = started.memberId;
    this.forcesNewCluster = false;
    this.traceLine(`has read its disk: ${started.raft.appliedIndex} of ${started.raft.lastIndex}`);
    if (started.repaired !== null) this.#env.trace.count('torn logs repaired');
    this.#env.monitor?.joined(started);
  }

  #probe(proc: SimProcess): Probe {
    const { trace, monitor } = this.#env;
    let found: Bootstrapped | null = null;
    let running: Running | null = null;
    const observer: Probe['observer'] = {
      bootstrapped: (started) => {
        found = started;
        this.#onBootstrapped(started);
      },
      entryApplied: (applied, _seconds, entry) =>
        monitor?.applied(entry, applied, must(running, 'the replica has started').replica.view()),
      rowsFlushed: () => trace.count('flushes'),
      messageRefused: (message, reason) => {
        const { type } = message;
        // Refusing this snapshot is not a bug: a repair requested it, and may have finished since.
        if (type === 'snap' && message.term === REQUEST_TERM) return;
        if (this.#env.explains(this, reason)) return;
        throw new Error(`a member has refused ${type}: ${reason}`);
      },
      roleChanged: ({ lead, term }, self) => {
        if (lead !== self) return;
        trace.count('leaders');
        this.note(`is the leader of term ${term}`);
        this.#env.onElected(this);
      },
      snapshotSaved: (index) => {
        trace.count('snapshots');
        this.traceLine(`saved a snapshot at ${index}`);
      },
      snapshotInstalled: (index) => {
        trace.count('states installed');
        this.traceLine(`installed a snapshot at ${index}`);
      },
    };
    return {
      observer,
      // Tiny sizes, so that a few keys with many revisions produce a multi-chunk index checkpoint.
      checkpointSizes: { rowsMin: 50, chunkBytes: 1 },
      appliesPromptly: true,
      started: (run) => {
        running = { ...run, proc, started: must(found, 'the replica has read its disk') };
        if (!proc.hasExited) this.#running = running;
      },
      // Bugs fail the run here, because the supervisor would hide them: it repairs the member after
      // a failed assertion, and only logs an error during shutdown.
      failed: (error) => {
        const isExpected = error instanceof InjectedFault || error instanceof BootstrapError;
        if (isDamage(error)) return;
        if (!isExpected || this.#isStopping) this.#fatal(proc, error);
      },
    };
  }

  get #isRemoved(): boolean {
    return this.memberId !== null && this.#env.monitor?.removed.has(this.memberId) === true;
  }

  #removed(proc: SimProcess): void {
    this.note('was removed from the cluster');
    this.bootstrapFlags = null;
    this.#exit(proc);
  }
}

/** Fails the run on an unexpected error. Injected faults are left to the replica, which exits. */
class StrictBoundary extends DamageBoundary {
  readonly #onBug: (error: unknown) => void;

  constructor(log: Log, onBug: (error: unknown) => void) {
    super(log);
    this.#onBug = onBug;
  }

  override report(where: string, cause: unknown): void {
    if (cause instanceof InjectedFault) return;
    this.#onBug(new Error(`unexpected error in ${where}`, { cause }));
  }
}
