/**
 * The liveness mode. Only a quorum, the core, is healed. Every other member keeps a fault for as
 * long as the check lasts, and no connection is ever refused. A quorum must then serve.
 */

import { EtcdError } from '../../src/base/errors.ts';
import type { Random } from '../../src/base/ports.ts';
import type { LeaseId } from '../../src/base/types.ts';
import { oneOf } from '../../src/kit/simulation/cluster.ts';
import type { Machine, Running } from '../../src/kit/simulation/machine.ts';
import type { Request } from '../support/model.ts';
import { Client } from './clients.ts';
import type { Cluster } from './cluster.ts';
import { damageLeader } from './damaged-leader.ts';

export const LIVENESS_PLAN = {
  // Without pre-vote, a member that cannot hear may disturb every election, in etcd too.
  settings: { preVote: true, quotaBackendBytes: 0, snapshotCatchupEntries: 5 },
  // Healing does not change this, and on the slowest disks one snapshot takes 40 s to load.
  flushMs: 100,
};

/** The rounds must have succeeded this long after the core was healed. */
const SERVES_MS_MAX = 45_000;
/** In a round, each member of a quorum completes a write, a read, a lease grant and a renewal. */
const ROUND_MS = 1000;
const ROUNDS_IN_A_ROW = 5;

const HISTORIES = ['first start', 'random faults', 'damaged leader'] as const;

export class Liveness {
  readonly #cluster: Cluster;
  readonly #random: Random;
  readonly #client: Client;
  readonly #members: readonly Machine[];
  readonly #quorum: number;
  /** What happens before the core is healed. */
  readonly #history: (typeof HISTORIES)[number];
  #isOver = false;

  constructor(cluster: Cluster, random: Random) {
    this.#cluster = cluster;
    this.#random = random;
    this.#client = new Client('live', cluster, random);
    this.#members = cluster.machines.slice(0, cluster.plan.initialMembers);
    this.#quorum = (this.#members.length >> 1) + 1;
    this.#history = oneOf(random, HISTORIES);
  }

  get hasRandomFaults(): boolean {
    return this.#history === 'random faults';
  }

  /** Throws if no quorum serves. Leaves the cluster ready to be healed. */
  async play(): Promise<void> {
    const cluster = this.#cluster;
    const begins = new Map(this.#members.map((machine) => [machine, machine.bootstrapFlags]));
    cluster.network.isSilent = true;
    cluster.trace.count(`liveness after ${this.#history}`);
    const core = new Set(
      this.#history === 'damaged leader'
        ? await damageLeader(cluster, this.#client, this.#random)
        : [],
    );
    if (this.hasRandomFaults) await cluster.until(this.#random.below(15_000));
    while (core.size < this.#quorum) core.add(oneOf(this.#random, this.#members));
    cluster.isInjectingFaults = false;
    cluster.heal();
    for (const machine of this.#members) if (!core.has(machine)) this.#breakForGood(machine);
    await this.#expectService(core);
    this.#isOver = true;
    for (const [machine, begin] of begins) machine.bootstrapFlags = begin;
  }

  #breakForGood(machine: Machine): void {
    const { network, timeline, trace } = this.#cluster;
    const cut = (isCut: (inwards: boolean) => boolean) => (): void => {
      for (const { number } of this.#members) {
        network.link(number, machine.number).isCut ||= isCut(true);
        network.link(machine.number, number).isCut ||= isCut(false);
      }
    };
    // Again and again, because the process may have yet to start, or an earlier pause may end.
    const hang = (): void => {
      if (this.#isOver) return;
      machine.proc?.pause();
      timeline.after(50, hang);
    };
    const faults = {
      'powered off': () => {
        machine.bootstrapFlags = null;
        machine.losePower();
      },
      hung: hang,
      'stalled disk': () => machine.disk.stallUntil(timeline.nowMs + SERVES_MS_MAX),
      'cannot receive': cut((inwards) => inwards),
      'cannot send': cut((inwards) => !inwards),
      'some one-way links': cut(() => this.#random.below(2) === 0),
    };
    const [name, inject] = oneOf(this.#random, Object.entries(faults));
    machine.note(`lasting fault: ${name}`);
    trace.count(`lasting fault: ${name}`);
    inject();
  }

  /** Any quorum will do: a leader outside the core may keep one of its own. */
  async #expectService(core: ReadonlySet<Machine>): Promise<void> {
    const cluster = this.#cluster;
    let inARow = 0;
    let served: string[] = [];
    for (let ms = 0; ms < SERVES_MS_MAX; ms += ROUND_MS) {
      const names: string[] = [];
      for (const { running, clientUrl, name } of this.#members) {
        if (running === null || !cluster.frontends.has(clientUrl)) continue;
        this.#probe(running, () => names.push(name));
      }
      await cluster.until(ROUND_MS);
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
    const { lease } = running.served.services;
    const ask = (request: Request): Promise<boolean> =>
      new Promise((resolve) => {
        const operation = client.ask(running, request, false, () =>
          resolve(operation.outcome.case === 'ok'),
        );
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
