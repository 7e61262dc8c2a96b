/** The simulated cluster with seeded settings, the invariant checker and the clients' history. */

import { must } from '../../../src/base/assert.ts';
import type { Random } from '../../../src/base/ports.ts';
import type { LeaseId } from '../../../src/base/types.ts';
import { type ClusterPlan, oneOf, SimulatedCluster } from '../../../src/kit/simulation/cluster.ts';
import type { Running } from '../../../src/kit/simulation/machine.ts';
import { seededRandom } from '../../../src/platform/random.ts';
import type { Operation } from '../../support/history.ts';
import { ROOT_CALLER } from './auth-and-v2.ts';
import { Judge } from './judge.ts';

const MACHINES = 7;
const HEALED_FLUSH_MS = 100;

export class Cluster extends SimulatedCluster {
  readonly judge = new Judge(this);
  readonly history: Operation[] = [];
  /** Whether a client that gives up cancels its call. If not, more writes are proposed again. */
  clientsCancel = false;
  /** Whether authentication may be enabled. */
  usesAuth = false;

  constructor(
    seed: number,
    options: Pick<ClusterPlan, 'initialMembers' | 'isStorm' | 'isVerbose'> & Partial<ClusterPlan>,
  ) {
    const random = seededRandom(BigInt(seed) * 1000n + 1n);
    const settings = {
      compactionBatchLimit: 10,
      extScrubInterval: 3000,
      maxLearners: 2,
      maxWals: 2,
      snapshotCount: oneOf(random, [10, 30, 100, 1_000_000]),
      snapshotCatchupEntries: oneOf(random, [5, 20, 200]),
      preVote: random.below(options.isStorm ? 2 : 3) > 0,
      strictReconfigCheck: random.below(3) > 0,
      quotaBackendBytes: options.isStorm ? 0 : oneOf(random, [0, 0, 0, 40 * 1024]),
      ...options.settings,
    };
    const flushMs = oneOf(random, [0, 0, 100, 2000]);
    const lateMsMax = oneOf(random, [0, 10, 150, 1500]);
    super({ seed, random, machines: MACHINES, flushMs, lateMsMax, ...options, settings });
    this.monitor = this.judge;
    this.network.isPaced = true;
    this.toleratesStalls = true;
    this.failsOverFast = true;
  }

  /**
   * Also speeds up flushes. With small limits, slow ones make a rebuild or snapshot take a minute.
   */
  override heal(): void {
    super.heal();
    for (const { disk } of this.machines) disk.flushMs = Math.min(disk.flushMs, HEALED_FLUSH_MS);
  }

  /** Runs for at most `ms`, and returns whether `isReached` held. Throws if the run has failed. */
  async until(ms: number, isReached = (): boolean => false): Promise<boolean> {
    const { timeline } = this;
    let reached = false;
    await timeline.run(timeline.nowMs + ms, () => {
      reached = isReached();
      return reached || this.isOver;
    });
    if (this.failure !== null) throw this.failure;
    return reached;
  }

  /** Picks a random running member. Learners reject most requests, so they are opt-in. */
  anyRunning(random: Random, { learners = false } = {}): Running | null {
    const some = this.running.filter(({ replica }) => learners || !replica.isLearner);
    return some.length === 0
      ? null
      : must(some[random.below(some.length)], 'the index is in range');
  }

  /** Renews a lease at a random voter. Returns its TTL, or 0 if it is gone or no voter is up. */
  async keepAlive(id: LeaseId, random: Random): Promise<number> {
    const running = this.anyRunning(random);
    if (running === null) return 0;
    return new Promise((resolve, reject) => {
      running.proc.onExit(() => reject(new Error('the member is gone')));
      running.proc.run(() => {
        running.api.services.lease
          .renew({ id }, ROOT_CALLER)
          .then(({ ttl }) => resolve(ttl), reject);
      });
    });
  }
}
