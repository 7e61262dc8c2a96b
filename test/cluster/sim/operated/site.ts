/** Simulated hosts as an operator sees them: services that restart, logs, disks and a client. */

import { must } from '../../../../src/base/assert.ts';
import type { Random } from '../../../../src/base/ports.ts';
import { deleteRequest, putRequest } from '../../../../src/client/kv/txn.ts';
import type { Settings } from '../../../../src/config/flags.ts';
import {
  initialClusterOf,
  oneOf,
  SimulatedCluster,
} from '../../../../src/kit/simulation/cluster.ts';
import type { DiskContents } from '../../../../src/kit/simulation/disks.ts';
import type { Machine, Running } from '../../../../src/kit/simulation/machine.ts';
import type { SimProcess } from '../../../../src/kit/simulation/process.ts';
import { seededRandom } from '../../../../src/platform/random.ts';
import { LOCAL_CALLER } from '../../../../src/server/calls/access.ts';
import { selfJoinOf } from '../self-join.ts';

const HOSTS = 5;
const RESTART_MS = 3000;
const CALL_MS = 8000;
const EVENTS_MAX = 500_000;
export const PATIENCE_MS = 60_000;

/** A line that a member has logged, or the error with which it has exited. */
interface Complaint {
  readonly machine: Machine;
  readonly proc: SimProcess | null;
  readonly text: string;
}

export class Site extends SimulatedCluster {
  readonly random: Random;
  /** The hosts that the operator takes for the cluster's members. */
  members: Machine[] = [];
  /** The keys that the cluster must have, each with the member that acknowledged it. */
  acknowledged = new Map<string, Machine>();
  readonly complaints: Complaint[] = [];
  readonly warnings: Complaint[] = [];
  /** Whether a client writes and compacts in the background. */
  isBusy = false;
  /** Whether every configuration has `--ext-join` and `--ext-join-may-found`. */
  mayBootstrap = false;
  /** The earlier data directories of each host. */
  readonly copies = new Map<Machine, DiskContents[]>(this.machines.map((one) => [one, []]));
  readonly #enabled = new Set<Machine>();
  readonly #flags = new Map<Machine, Machine['bootstrapFlags']>();
  #writes = 0;

  constructor(seed: number, settings: Partial<Settings> = {}, isVerbose = false) {
    const random = seededRandom(BigInt(seed) * 1000n + 1n);
    const shortLog = { snapshotCount: 30, snapshotCatchupEntries: 10 };
    super({
      ...{ seed, random, isVerbose, initialMembers: 0, machines: HOSTS, isStorm: false },
      ...{ flushMs: oneOf(random, [0, 100]), lateMsMax: 0 },
      settings: { compactionBatchLimit: 5, ...oneOf(random, [{}, {}, shortLog]), ...settings },
    });
    this.random = seededRandom(random.u64());
    this.bootstrapsTogether = false;
    const logged = (machine: Machine, text: string): true => {
      this.complaints.push({ machine, proc: machine.proc, text });
      machine.note(`says: ${text}`);
      return true;
    };
    const recovering = new WeakSet();
    this.explains = logged;
    this.monitor = {
      removed: new Set(),
      logged,
      warned: (machine, text) => this.warnings.push({ machine, proc: machine.proc, text }),
      check: (started) => {
        if (!started.raft.abstains || recovering.has(started)) return;
        recovering.add(started);
        const machine = this.machines.find(({ running }) => running?.started === started);
        if (machine !== undefined) logged(machine, 'it recovers from a lost WAL');
      },
      joined() {},
      applied() {},
      ended() {},
    };
    this.#keepBusy();
  }

  override wentDown(machine: Machine): void {
    if (!this.#enabled.has(machine)) return;
    this.timeline.after(RESTART_MS, () => {
      if (this.#enabled.has(machine)) machine.boot();
    });
  }

  note(text: string): void {
    this.trace.note(this.timeline.nowMs, `operator: ${text}`);
    this.trace.count(`operator: ${text}`);
  }

  /** Runs for at most `ms`, and returns whether `isReached` held. Throws if a member has crashed. */
  async until(ms: number, isReached = (): boolean => false): Promise<boolean> {
    const { timeline } = this;
    const isFlooded = (): boolean => timeline.step > EVENTS_MAX;
    await timeline.run(timeline.nowMs + ms, () => this.isOver || isFlooded() || isReached());
    if (isFlooded()) throw new Error('members exchange messages without end');
    if (this.failure !== null) throw this.failure;
    return isReached();
  }

  /** The members that have logged a warning with this text in its message or advice. */
  warnedOf(text: string): Machine[] {
    const found = this.warnings.filter((one) => one.text.includes(text));
    return this.members.filter((member) => found.some(({ machine }) => machine === member));
  }

  accepts({ clientUrl, running }: Machine): boolean {
    return running !== null && this.frontends.has(clientUrl);
  }

  /** The result of `work` in the member's process, or `null` if that fails or takes too long. */
  async call<T>(at: Machine, work: (running: Running) => T | Promise<T>): Promise<T | null> {
    if (!this.accepts(at)) return null;
    const results: (T | null)[] = [];
    void this.#send(at, work).then((result) => results.push(result));
    await this.until(CALL_MS, () => results.length > 0);
    return results[0] ?? null;
  }

  /** Repeats a request at the members in turn, as a script does. Returns whether it succeeded. */
  async insist(work: (running: Running) => unknown): Promise<boolean> {
    for (const endMs = this.timeline.nowMs + PATIENCE_MS / 3; this.timeline.nowMs < endMs;) {
      for (const one of this.members) if ((await this.call(one, work)) !== null) return true;
      await this.until(1000);
    }
    return false;
  }

  async write(at: Machine, count = 1): Promise<void> {
    for (let left = count; left > 0; left--) {
      if ((await this.call(at, (running) => this.#put(at, running))) === null) return;
    }
  }

  configure(machine: Machine, initialClusterState: 'new' | 'existing', token = 'first'): void {
    const initialCluster = initialClusterOf(this.members);
    machine.bootstrapFlags = {
      initialCluster,
      initialClusterState,
      initialClusterToken: token,
      extJoinMayFound: this.mayBootstrap,
    };
    this.#flags.set(machine, machine.bootstrapFlags);
    machine.selfJoin = this.mayBootstrap ? selfJoinOf(this, machine, this.members) : null;
  }

  addExtJoin(machine: Machine): void {
    machine.selfJoin = selfJoinOf(this, machine, this.machines);
  }

  start(machine: Machine): void {
    // The simulator drops the flags of a removed member, but its host still has them.
    machine.bootstrapFlags ??= this.#flags.get(machine) ?? null;
    this.#enabled.add(machine);
    machine.boot();
  }

  async startInAnyOrder(machines: readonly Machine[] = this.members): Promise<void> {
    for (const machine of this.shuffled(machines)) {
      this.start(machine);
      await this.until(oneOf(this.random, [0, 0, 50, 1500, 5000]));
    }
  }

  /** Stops the members in any way, and keeps a copy of their directories. */
  async stop(...machines: readonly Machine[]): Promise<void> {
    for (const machine of machines) {
      this.#enabled.delete(machine);
      machine[oneOf(this.random, ['stop', 'kill', 'losePower'] as const)]();
      if (!(await this.until(2000, () => machine.proc === null))) machine.kill();
      const { contents } = machine.disk;
      this.copies.get(machine)?.push(contents);
      machine.disk.replace(contents);
    }
  }

  async empty(...machines: readonly Machine[]): Promise<void> {
    await this.stop(...machines);
    for (const machine of machines) {
      machine.note('is emptied');
      machine.disk.replace();
    }
  }

  others(machine: Machine): Machine[] {
    return this.members.filter((one) => one !== machine);
  }

  shuffled<T>(items: readonly T[]): T[] {
    const left = [...items];
    return items.flatMap(() => left.splice(this.random.below(left.length), 1));
  }

  #send<T>(at: Machine, work: (running: Running) => T | Promise<T>): Promise<T | null> {
    const running = must(at.running, 'the member runs');
    return new Promise((resolve) => {
      const attempt = async (): Promise<T> => work(running);
      running.proc.run(() => void attempt().then(resolve, () => resolve(null)));
    });
  }

  async #put(at: Machine, { api }: Running): Promise<true> {
    const key = `k${this.#writes++}`;
    const { acknowledged } = this;
    await api.services.kv.put(putRequest(key, at.name, {}), LOCAL_CALLER);
    acknowledged.set(key, at);
    return true;
  }

  #keepBusy(): void {
    const { random } = this;
    this.timeline.after(random.below(400), () => this.#keepBusy());
    const at = oneOf(random, this.machines);
    if (!this.isBusy || !this.members.includes(at) || !this.accepts(at)) return;
    void this.#send(at, async (running) => {
      const { kv } = running.api.services;
      if (random.below(8) > 0) return void (await this.#put(at, running));
      await kv.put(putRequest('lock', at.name, {}), LOCAL_CALLER);
      await kv.deleteRange(deleteRequest('lock'), LOCAL_CALLER);
      const revision = running.replica.view().store.revision - random.below(3);
      await kv.compact({ revision, physical: false });
    });
  }
}
