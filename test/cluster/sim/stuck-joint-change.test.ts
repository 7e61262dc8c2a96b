/** Releases up to 0.5.0 cut off the voters that a joint change removes, and could not finish it. */

import { expect, it, onTestFinished, vi } from 'vitest';
import { putRequest } from '../../../src/client/kv/txn.ts';
import { seededRandom } from '../../../src/platform/random.ts';
import { LeavingVoters } from '../../../src/replica/leaving-voters.ts';
import { LOCAL_CALLER } from '../../../src/server/calls/access.ts';
import { Operator } from './operator.ts';
import { outcomeOf, runningOn, started } from './three-members.ts';

it.each([2, 3])(
  'a cluster that got stuck replacing %d of its three voters recovers once all members restart',
  async (count) => {
    const { cluster, leader, followers } = await started(1);
    const operator = new Operator(cluster, seededRandom(1n), true);
    const added = cluster.machines.slice(3, 5);
    await cluster.until(2000);
    for (const { peerUrl } of added) {
      const request = { peerUrls: [peerUrl], isLearner: true };
      await outcomeOf(cluster, leader, (services) => services.cluster.memberAdd(request));
      await cluster.until(500);
      operator.startMembers(runningOn(leader));
      await cluster.until(6000);
    }
    const removed = [...followers, leader].slice(0, count);
    const flags = leader.bootstrapFlags;
    const steps = [
      ...added.map((machine) => ({ promote: runningOn(machine).replica.memberId })),
      ...removed.map((machine) => ({ remove: runningOn(machine).replica.memberId })),
    ];
    const forgetting = vi.spyOn(LeavingVoters.prototype, 'set').mockImplementation(() => {});
    onTestFinished(() => forgetting.mockRestore());
    const { api } = runningOn(leader);
    await outcomeOf(cluster, leader, () => api.changeMembers(steps));
    await cluster.until(10_000);
    const [one = leader] = added;
    const put = () =>
      outcomeOf(cluster, one, ({ kv }) => kv.put(putRequest('k', 'v', {}), LOCAL_CALLER));
    expect(await put()).toBeInstanceOf(Error);
    expect(removed.map(({ running }) => running)).toEqual(removed.map(() => null));

    forgetting.mockRestore();
    for (const machine of cluster.machines) machine.kill();
    for (const machine of removed) machine.bootstrapFlags = flags;
    cluster.heal();
    await cluster.until(15_000);
    expect(await put()).toHaveProperty('header');
    expect(runningOn(one).replica.confState.votersOutgoing).toEqual([]);
    expect(cluster.running).toHaveLength(5 - count);
  },
);
