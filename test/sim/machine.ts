/**
 * A machine of the simulation: a disk, a place in the network, and at times a process that runs a
 * member on them. The process is put together as the server does it, on the ports' simulated twins.
 */

import { must } from '../../src/base/assert.ts';
import type { Engine } from '../../src/base/ports.ts';
import type { LeaseId, MemberId } from '../../src/base/types.ts';
import { createLeaderCalls } from '../../src/cluster/leader.ts';
import { createPrimaryLeases, type PrimaryLeases } from '../../src/cluster/leases.ts';
import { MemberChanges } from '../../src/cluster/member-changes.ts';
import type { Settings } from '../../src/config/flags.ts';
import { configFromOptions } from '../../src/config/options.ts';
import { silentLog } from '../../src/log/log.ts';
import { seededRandom } from '../../src/platform/random.ts';
import {
  BootstrapError,
  type Bootstrapped,
  makeFolders,
  type Start,
} from '../../src/replica/bootstrap.ts';
import { Replica, type ReplicaObserver } from '../../src/replica/replica.ts';
import { Access } from '../../src/server/calls/access.ts';
import { createLease, type LeaseService } from '../../src/server/services/lease.ts';
import { RowTable } from '../../src/storage/rows.ts';
import { DatabaseSize, Space } from '../../src/upkeep/space.ts';
import { authOptions } from '../support/auth.ts';
import { DEAF } from '../support/deaf.ts';
import { InjectedFault, MachineDisk } from './disks.ts';
import type { Judge } from './judge.ts';
import { Life } from './life.ts';
import { type Network, SimPeers } from './network.ts';
import type { Trace } from './trace.ts';

export const TICK_MS = 100;
export const ELECTION_TICKS = 10;
const TIMEOUT_MS = 7000;
const PUBLISH_MS = 1500;
const DEFAULTS = {
  ...configFromOptions({ name: 'one', dataDir: 'data' }).config,
  compactionBatchLimit: 10,
  maxLearners: 2,
  maxWals: 2,
};

export type MachineSettings = Pick<
  Settings,
  'snapshotCount' | 'snapshotCatchupEntries' | 'preVote' | 'strictReconfigCheck'
>;

export interface Surroundings {
  readonly network: Network;
  readonly judge: Judge;
  readonly trace: Trace;
  readonly settings: MachineSettings;
  /** Milliseconds that a flush of rows takes at most beside other operations of the disk. */
  readonly flushMs: number;
  readonly timerLateMs: () => number;
  /** Asks the member behind a peer URL to renew a lease. */
  readonly askForLease: (from: Machine, url: string, id: LeaseId) => Promise<number>;
  /** Ends the run: something happened that must not. */
  readonly failed: (error: unknown) => void;
  /** The member of this machine was elected. */
  readonly elected: (machine: Machine) => void;
  /** The process of this machine has ended. */
  readonly wentDown: (machine: Machine) => void;
}

/** A process that has come as far as serving. */
export interface Running {
  readonly life: Life;
  readonly replica: Replica;
  readonly started: Bootstrapped;
  readonly engine: Engine;
  readonly changes: MemberChanges;
  readonly primary: PrimaryLeases;
  readonly leases: LeaseService;
}

export class Machine {
  readonly number: number;
  readonly name: string;
  readonly disk: MachineDisk;
  readonly #around: Surroundings;
  readonly #seed: bigint;
  #lives = 0;
  #life: Life | null = null;
  #running: Running | null = null;
  /** How the process begins on an empty disk; `null`: the machine is spare. */
  begin: Start | null = null;
  /** The member that this machine runs, once it has been up. */
  memberId: MemberId | null = null;

  constructor(number: number, seed: bigint, around: Surroundings) {
    this.number = number;
    this.name = `m${number}`;
    this.#seed = seed;
    this.#around = around;
    this.disk = new MachineDisk(seededRandom(seed ^ 0x5eedn), around.flushMs);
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

  say(text: string): void {
    const { trace, network } = this.#around;
    trace.add(network.timeline.nowMs, `${this.name} ${text}`);
  }

  boot(): void {
    if (this.#life !== null || this.begin === null) return;
    this.#lives++;
    this.say('starts');
    const { network, timerLateMs } = this.#around;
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
    this.say('is killed');
    this.#end(() => this.disk.processEnded());
  }

  losePower(): void {
    if (this.#life === null) return;
    this.say('loses power');
    this.#end(() => this.disk.powerLost());
  }

  /** The same in the midst of an operation of the disk. */
  interruptAfter(operations: number, how: 'kill' | 'power loss'): void {
    const life = this.#life;
    this.disk.interruptAfter(operations, () => {
      this.say(`${how} in an operation`);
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
    this.say('is stopped');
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
    if (this.memberId !== null) this.#around.judge.ended(this.memberId);
    this.#around.wentDown(this);
  }

  #ran(life: Life): void {
    const running = this.#running;
    if (running !== null && running.life === life) this.#around.judge.check(running.started);
  }

  #fatal(life: Life, error: unknown): void {
    if (life.isOver) return;
    if (error instanceof BootstrapError && this.#isRemoved) {
      this.#removed(life);
      return;
    }
    if (!(error instanceof InjectedFault)) {
      life.end();
      this.#around.failed(new Error(`${this.name} ended`, { cause: error }));
      return;
    }
    this.say(`ends by ${error.message}`);
    life.end();
    // Not in the midst of what the process is doing.
    this.#around.network.timeline.after(0, () => {
      if (this.#life === life) this.#end(() => this.disk.processEnded());
    });
  }

  async #open(life: Life, failed: (error: unknown) => void): Promise<void> {
    const { network, judge, settings } = this.#around;
    const { disk, engine } = this.disk.open(life);
    const { clock } = life;
    const config = { ...DEFAULTS, ...settings };
    await makeFolders(disk, config);
    await disk.syncDir('');
    const rows = await RowTable.open(engine);
    let started: Bootstrapped | null = null;
    const replica: Replica = await Replica.open({
      config,
      clock,
      random: seededRandom((this.#seed << 20n) + BigInt(this.#lives)),
      breathe: () => new Promise<void>((resolve) => clock.defer(resolve)),
      disk,
      engine,
      rows,
      start: async () => must(this.begin, 'a machine that starts knows how'),
      auth: authOptions(this.#seed),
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
        entryApplied: (applied, _seconds, entry) => judge.applied(entry, applied, replica.view()),
      },
      onFatal: failed,
      onRemoved: () => this.#removed(life),
    });
    const found = must<Bootstrapped>(started, 'the replica has read its disk');
    this.#running = { life, replica, started: found, engine, ...this.#services(life, replica) };
    replica.start();
    this.#publish(life, replica);
  }

  #hasRead(started: Bootstrapped): void {
    this.memberId = started.memberId;
    this.say(`has read its disk: ${started.raft.appliedIndex} of ${started.raft.lastIndex}`);
    if (started.repaired !== null) this.#around.trace.count('torn logs repaired');
    this.#around.judge.joined(started);
  }

  #observer(): ReplicaObserver {
    const { trace } = this.#around;
    return {
      ...DEAF,
      rowsFlushed: () => trace.count('flushes'),
      messageRefused: ({ type }, reason) => {
        throw new Error(`a member has refused ${type}: ${reason}`);
      },
      roleChanged: ({ lead, term }, self) => {
        if (lead !== self) return;
        trace.count('leaders');
        this.say(`leads at term ${term}`);
        this.#around.elected(this);
      },
      snapshotSaved: (index) => {
        trace.count('snapshots');
        this.say(`has marked a snapshot at ${index}`);
      },
      snapshotInstalled: (index) => {
        trace.count('states installed');
        this.say(`has installed a state at ${index}`);
      },
    };
  }

  /** What the server puts on top and the simulation needs. */
  #services(life: Life, replica: Replica) {
    const { strictReconfigCheck: strict } = this.#around.settings;
    const { clock } = life;
    const primary = createPrimaryLeases({ replica, clock, checkpoints: false });
    const heapBytes = Number.POSITIVE_INFINITY;
    const size = new DatabaseSize(() => replica.view().rows);
    const space = new Space({ size, quotaBytes: null, heapBytes, log: silentLog() });
    space.watch(replica);
    const access = new Access(replica, authOptions().tokens, silentLog());
    const leases = createLease(
      { config: DEFAULTS, clock, replica, space, access },
      primary,
      createLeaderCalls({ replica, clock, requestTimeoutMs: TIMEOUT_MS }),
      {
        leaseKeepAlive: (url, id) => this.#around.askForLease(this, url, id),
        leaseTimeToLive: () => Promise.reject(new Error('nobody asks')),
      },
    );
    clock.every(TICK_MS, () => leases.tick(clock.monotonic()));
    const changes = new MemberChanges({ replica, strict, clock, log: silentLog() });
    return { primary, leases, changes };
  }

  /** A member tells its name until the cluster knows it. */
  #publish(life: Life, replica: Replica): void {
    const { memberId } = replica;
    life.after(PUBLISH_MS, () => {
      if (replica.view().members.get(memberId)?.name === this.name) return;
      const memberAttributes = { name: this.name, clientUrls: [] };
      replica.propose('clusterMemberAttrSet', { memberId, memberAttributes }).catch(() => {});
      this.#publish(life, replica);
    });
  }

  get #isRemoved(): boolean {
    return this.memberId !== null && this.#around.judge.removed.has(this.memberId);
  }

  #removed(life: Life): void {
    this.say('was removed from the cluster');
    life.end();
    this.begin = null;
    this.#around.network.timeline.after(0, () => {
      if (this.#life === life) this.#end(() => this.disk.processEnded());
    });
  }
}
