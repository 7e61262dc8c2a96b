/**
 * Refused connections, from which followers conclude that their leader is dead. They are true for a
 * member that is down, unless hosts are silent. The faults here make them false.
 */

import { EtcdError } from '../../../src/base/errors.ts';
import type { Random } from '../../../src/base/ports.ts';
import type { LeaseId } from '../../../src/base/types.ts';
import type { Machine, Running } from '../../../src/kit/simulation/machine.ts';
import { ROOT_CALLER } from './auth-and-v2.ts';
import type { Cluster } from './cluster.ts';

const TTL = 2;
const RENEW_EVERY_MS = 200;
/** Long enough for a lease to expire after an isolated leader's last renewal. */
export const FIREWALL_MS = 6000;

export class Refusals {
  readonly #cluster: Cluster;
  /** Until when a machine finds another refusing, by `from>to`. */
  readonly #untilMs = new Map<string, number>();
  #leases = 2_000_000n;

  constructor(cluster: Cluster) {
    const { network, timeline } = cluster;
    this.#cluster = cluster;
    network.isRefused = (from, to) => {
      const target = network.listener(to);
      if (target === null) return !network.isSilent;
      const untilMs = this.#untilMs.get(`${from}>${target.machine}`) ?? 0;
      return cluster.isInjectingFaults && timeline.nowMs < untilMs;
    };
  }

  /** The links may work all the same. */
  refuse(callers: readonly Machine[], target: Machine, ms: number): void {
    const untilMs = this.#cluster.timeline.nowMs + ms;
    for (const { number } of callers) this.#untilMs.set(`${number}>${target.number}`, untilMs);
  }

  /** Puts `inside` behind a firewall that rejects, while a client renews a lease at the last of them. */
  firewall(inside: readonly Machine[]): void {
    const { machines, network, trace } = this.#cluster;
    const outside = machines.filter((one) => !inside.includes(one));
    const at = inside.at(-1)?.running;
    if (!at) return;
    const id = ++this.#leases as LeaseId;
    this.#call(at, async () => {
      await at.api.services.lease.leaseGrant({ id, ttl: TTL }, ROOT_CALLER);
      if (!this.#cluster.isInjectingFaults) return;
      trace.count('fault: firewall that rejects');
      for (const one of inside) {
        one.note('is behind a firewall that rejects');
        this.refuse(outside, one, FIREWALL_MS);
        for (const { number } of outside)
          network.change(one.number, number, { isCut: true }, FIREWALL_MS);
      }
      for (let ms = 0; ms < FIREWALL_MS / 2; ms += RENEW_EVERY_MS) {
        this.#cluster.timeline.after(ms, () => this.#renew(at, id));
      }
    });
  }

  /** Strikes the leader at random, for as long as faults are injected. */
  start(random: Random): void {
    const cluster = this.#cluster;
    cluster.timeline.after(1000 + random.below(cluster.plan.isStorm ? 30_000 : 12_000), () => {
      if (!cluster.isInjectingFaults) return;
      this.start(random);
      const { leader, machines, trace } = cluster;
      if (leader === undefined) return;
      const some = (percent: number) =>
        machines.filter((one) => one !== leader && one.running && random.below(100) < percent);
      if (random.below(2) === 0) return this.firewall([leader, ...some(10)]);
      trace.count('fault: false refusals');
      leader.note('seems to refuse connections');
      this.refuse(some(75), leader, random.below(1500));
    });
  }

  #renew(at: Running, id: LeaseId): void {
    const { timeline, judge, trace } = this.#cluster;
    const beganMs = timeline.nowMs;
    this.#call(at, async () => {
      const { ttl } = await at.api.services.lease.renew({ id }, ROOT_CALLER);
      if (ttl === 0 || at.proc.hasExited) return;
      judge.promised(id, ttl, beganMs);
      const term = this.#cluster.leader?.running?.replica.term ?? 0;
      if (term > at.replica.term) trace.count('renewals by a replaced leader');
    });
  }

  #call({ proc }: Running, call: () => Promise<void>): void {
    proc.run(() => {
      call().catch((error: unknown) => {
        if (!(error instanceof EtcdError)) this.#cluster.failed(error);
      });
    });
  }
}
