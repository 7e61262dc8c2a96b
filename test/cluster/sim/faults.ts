/**
 * Random faults of members, their disks and the network between them. Each seed leaves some out, so
 * that the others have time to take effect, and some seeds have none at all.
 */

import type { Random } from '../../../src/base/ports.ts';
import { oneOf, type SimulatedCluster } from '../../../src/kit/simulation/cluster.ts';
import { FAULT_KINDS } from '../../../src/kit/simulation/fault-kinds.ts';
import { MemberFaults } from '../../../src/kit/simulation/member-faults.ts';

/** Long enough for a forwarded proposal to arrive after the next election, or the one after. */
const LATE_PROPOSAL_MS_MAX = 5000;

export class Faults {
  readonly #cluster: SimulatedCluster;
  readonly #random: Random;
  readonly #faults: MemberFaults;
  readonly #variants: readonly string[];
  readonly #pauseMs: number;

  constructor(cluster: SimulatedCluster, random: Random) {
    this.#cluster = cluster;
    this.#random = random;
    this.#faults = new MemberFaults(cluster, random);
    this.#variants = MemberFaults.variantsOf(FAULT_KINDS).filter(() => random.below(2) === 0);
    this.#pauseMs = 500 + random.below(5000);
    if (cluster.plan.isStorm) {
      this.#variants = ['power loss', 'network split'];
      this.#faults.storm();
    }
    const { network, trace } = cluster;
    network.streamBreaksPer1000 = random.below(2) * 20;
    network.isSilent = random.below(2) === 0;
    if (random.below(2) === 0) network.checksProposalTerms = (id) => id % 2n === 0n;
    const lateOfHundred = oneOf(random, [0, 2, 10]);
    network.proposalDelayMs = () => {
      if (!cluster.isInjectingFaults || random.below(100) >= lateOfHundred) return 0;
      trace.count('fault: late proposal');
      return random.below(LATE_PROPOSAL_MS_MAX);
    };
  }

  start(): void {
    this.#cluster.timeline.after(this.#random.below(this.#pauseMs), () => {
      if (!this.#cluster.isInjectingFaults) return;
      this.#strike();
      this.start();
    });
  }

  #strike(): void {
    if (this.#variants.length === 0) return;
    const variant = oneOf(this.#random, this.#variants);
    const { machines, trace } = this.#cluster;
    const used = machines.filter(({ bootstrapFlags }) => bootstrapFlags !== null);
    const any = used[this.#random.below(Math.max(1, used.length))];
    const leader = used.find(({ running }) => running?.replica.isLeader === true);
    const machine = this.#random.below(2) === 0 ? any : (leader ?? any);
    if (machine === undefined) return;
    trace.count(MemberFaults.kindOf(variant));
    trace.count(`fault: ${variant}`);
    this.#faults.inject(variant, machine);
  }
}
