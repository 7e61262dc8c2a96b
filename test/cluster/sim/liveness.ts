/**
 * The liveness mode. Only a quorum, the core, is healed. Every other member keeps one or two faults
 * for as long as the check lasts, and no connection is refused. A quorum must then serve, also if
 * the syncs of all members take longer than an election timeout.
 */

import { EtcdError } from '../../../src/base/errors.ts';
import type { Random } from '../../../src/base/ports.ts';
import type { LeaseId } from '../../../src/base/types.ts';
import { oneOf } from '../../../src/kit/simulation/cluster.ts';
import type { Machine, Running } from '../../../src/kit/simulation/machine.ts';
import type { Request } from '../../support/model.ts';
import { Client } from './clients.ts';
import type { Cluster } from './cluster.ts';
import { damageLeader } from './damaged-leader.ts';
import { useRealSyncLimits } from './small-limits.ts';

export const LIVENESS_PLAN = {
  // Without pre-vote, a member that receives no messages can disrupt every election, as in etcd.
  settings: { preVote: true, quotaBackendBytes: 0, snapshotCatchupEntries: 5 },
  // Healing does not change this, and on the slowest disks one snapshot takes 40 s to load.
  flushMs: 100,
};

/** Within this many rounds after the core was healed, `ROUNDS_IN_A_ROW` must have succeeded. */
const ROUNDS_MAX = 45;
/** In a round, each member of a quorum completes a write, a read, a lease grant and a renewal. */
const ROUND_MS = 1000;
const ROUNDS_IN_A_ROW = 5;

/** How long each operation of a stalled disk takes. */
const STALL_MS = 45_000;

const HISTORIES = [
  'first start',
  'random faults',
  'damaged leader',
  'slow disks',
  'a calm start',
] as const;
const SLOW_SYNCS_MS = [800, 1300, 2000];
/** On slow disks, a round gets this many syncs more. Each of its calls may wait for two. */
const SYNCS_PER_ROUND = 8;

export class Liveness {
  readonly #cluster: Cluster;
  readonly #random: Random;
  readonly #client: Client;
  readonly #members: readonly Machine[];
  readonly #quorum: number;
  /** What happens before the core is healed. */
  readonly #history: (typeof HISTORIES)[number];
  #roundMs = ROUND_MS;
  #isOver = false;

  constructor(cluster: Cluster, random: Random) {
    this.#cluster = cluster;
    this.#random = random;
    this.#client = new Client('live', cluster, random);
    this.#members = cluster.machines.slice(0, cluster.plan.initialMembers);
    this.#quorum = (this.#members.length >> 1) + 1;
    this.#history = oneOf(random, HISTORIES);
    if (this.#history !== 'slow disks') return;
    useRealSyncLimits();
    Object.assign(cluster.config, { snapshotCount: 10_000 });
  }

  get hasRandomFaults(): boolean {
    return this.#history === 'random faults';
  }

  /** Throws if no quorum serves. Leaves the cluster ready to be healed. */
  async play(): Promise<void> {
    const cluster = this.#cluster;
    const savedFlags = new Map(this.#members.map((machine) => [machine, machine.bootstrapFlags]));
    cluster.network.isSilent = true;
    cluster.trace.count(`liveness after ${this.#history}`);
    const core = new Set(
      this.#history === 'damaged leader'
        ? await damageLeader(cluster, this.#client, this.#random)
        : [],
    );
    if (this.hasRandomFaults) await cluster.until(this.#random.below(15_000));
    if (this.#history === 'slow disks') await cluster.until(3000);
    if (this.#history === 'a calm start')
      await cluster.until(10_000, () => cluster.frontends.size === this.#members.length);
    // After a calm start the leader is struck, because it can do the most harm.
    const leader = this.#history === 'a calm start' ? cluster.leader : undefined;
    const candidates = this.#members.filter((one) => one !== leader);
    while (core.size < this.#quorum) core.add(oneOf(this.#random, candidates));
    cluster.isInjectingFaults = false;
    cluster.heal();
    if (this.#history === 'slow disks') await this.#slowDown();
    for (const machine of this.#members) if (!core.has(machine)) this.#injectLastingFaults(machine);
    await this.#expectService(core);
    this.#isOver = true;
    for (const [machine, flags] of savedFlags) machine.bootstrapFlags = flags;
  }

  /** Makes every disk equally slow, which alone must not cause an election. */
  async #slowDown(): Promise<void> {
    const cluster = this.#cluster;
    await this.#expectService(new Set(this.#members));
    const syncMs = oneOf(this.#random, SLOW_SYNCS_MS);
    for (const { disk } of this.#members) disk.syncMs = syncMs;
    this.#roundMs += SYNCS_PER_ROUND * syncMs;
    const term = (): number => Math.max(...cluster.running.map(({ replica }) => replica.term));
    const before = term();
    await this.#expectService(new Set(this.#members));
    if (term() > before) throw new Error(`syncs of ${syncMs} ms on all members cause an election`);
  }

  #injectLastingFaults(machine: Machine): void {
    const { network, timeline, trace } = this.#cluster;
    const cut = (isCut: (inwards: boolean) => boolean) => (): void => {
      for (const { number } of this.#members) {
        network.link(number, machine.number).isCut ||= isCut(true);
        network.link(machine.number, number).isCut ||= isCut(false);
      }
    };
    // Repeats the fault, because the process may not have started yet, or an earlier pause may end.
    const keep = (inject: () => void) => (): void => {
      if (this.#isOver) return;
      inject();
      timeline.after(50, keep(inject));
    };
    const ofProcess = {
      'powered off': () => {
        machine.bootstrapFlags = null;
        machine.losePower();
      },
      hung: keep(() => machine.proc?.pause()),
    };
    const ofDisk = {
      'stalled disk': keep(() => machine.disk.stallUntil(timeline.nowMs + STALL_MS)),
    };
    const ofLinks = {
      'cannot receive': cut((inwards) => inwards),
      'cannot send': cut((inwards) => !inwards),
      'some one-way links': cut(() => this.#random.below(2) === 0),
    };
    const both = [ofDisk, ofLinks];
    const kinds = oneOf<Record<string, () => void>[]>(this.#random, [
      [ofProcess],
      [ofProcess],
      [ofDisk],
      [ofLinks],
      both,
      both,
      both,
    ]);
    if (kinds === both) trace.count('lasting faults of both the disk and the links');
    for (const faults of kinds) {
      const [name, inject] = oneOf(this.#random, Object.entries(faults));
      machine.note(`lasting fault: ${name}`);
      trace.count(`lasting fault: ${name}`);
      inject();
    }
  }

  /** Accepts any quorum, because a leader outside the core may still have one. */
  async #expectService(core: ReadonlySet<Machine>): Promise<void> {
    const cluster = this.#cluster;
    let inARow = 0;
    let served: string[] = [];
    for (let round = 0; round < ROUNDS_MAX; round++) {
      const names: string[] = [];
      for (const { running, clientUrl, name } of this.#members) {
        if (running === null || !cluster.frontends.has(clientUrl)) continue;
        this.#probe(running, () => names.push(name));
      }
      await cluster.until(ROUND_MS);
      await cluster.until(this.#roundMs - ROUND_MS, () => names.length >= this.#quorum);
      served = [...names];
      inARow = served.length >= this.#quorum ? inARow + 1 : 0;
      if (inARow === ROUNDS_IN_A_ROW) return;
    }
    const healed = [...core].map(({ name }) => name);
    throw new Error(
      `no quorum serves after ${this.#history}: [${healed}] are healed, and [${served}] serve`,
    );
  }

  #probe(running: Running, onServed: () => void): void {
    const client = this.#client;
    const { lease } = running.api.services;
    const ask = (request: Request): Promise<boolean> =>
      new Promise((resolve) => {
        const done = (): void => resolve(operation.outcome.case === 'ok');
        const operation = client.ask(running, request, false, done, this.#roundMs);
      });
    const calls = async (): Promise<void> => {
      if (!(await ask({ kind: 'put', key: 'live', value: client.value() }))) return;
      if (!(await ask({ kind: 'get', key: 'live' }))) return;
      const { id } = await lease.leaseGrant({ id: 0n as LeaseId, ttl: 600 });
      if ((await lease.renew({ id })).ttl === 600) onServed();
    };
    calls().catch((error: unknown) => {
      if (!(error instanceof EtcdError)) this.#cluster.failed(error);
    });
  }
}
