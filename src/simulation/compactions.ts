/**
 * The `compaction` fault. It harms only a worker that another fault has left behind, so it has its
 * own schedule: as one of the members' faults it would hardly ever coincide with one.
 */

import type { Random } from '../base/ports.ts';
import { oneOf, type SimulatedCluster } from './cluster.ts';

/** Compacts all history at random intervals, while faults are being injected. */
export function startCompactions(cluster: SimulatedCluster, random: Random): void {
  const intervalMsMax = oneOf(random, [1000, 4000, 15_000]);
  let compacted = 1;
  const compact = (): void => {
    if (!cluster.isBusy) return;
    schedule();
    const leader = cluster.machines.find(({ running }) => running?.replica.isLeader);
    if (leader === undefined || leader.running === null) return;
    const { life, replica } = leader.running;
    life.run(() => {
      const { revision } = replica.view().store;
      if (revision <= compacted || !cluster.isBusy) return;
      compacted = revision;
      // There are many, and they would crowd the other faults out of the short timeline.
      leader.note(`fault: compaction up to revision ${revision}`, true);
      cluster.trace.count('compaction');
      // It fails without a quorum.
      replica.propose('compaction', { revision, physical: false }).catch(() => {});
    });
  };
  const schedule = (): void => cluster.timeline.after(1 + random.below(intervalMsMax), compact);
  schedule();
}
