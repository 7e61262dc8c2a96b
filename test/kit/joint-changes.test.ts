/** `changeMembers` replaces voters over the real peer protocol. `test/cluster/sim/aims.ts` adds crashes. */

import { expect, it } from 'vitest';
import { type Etcd, startCluster } from '../../src/index.ts';

const SETTINGS = {
  memory: true,
  heartbeatInterval: 20,
  electionTimeout: 500,
  maxLearners: 3,
  strictReconfigCheck: false,
} as const;

it.each([
  ['both followers', 2, false],
  ['the leader and a follower', 1, true],
  ['all three voters', 2, true],
])(
  'one membership change replaces %s, and the cluster serves after the old members stop',
  async (_name, followerCount, withLeader) => {
    await using cluster = await startCluster(3, SETTINGS);
    const leader = await cluster.leader();
    await leader.client.put('k', 'before');
    const initialMembers = cluster.names.map((name) => cluster.member(name));
    const followers = initialMembers
      .filter(({ name }) => name !== leader.name)
      .slice(0, followerCount);
    const removed = withLeader ? [leader, ...followers] : followers;
    const added: Etcd[] = [];
    for (const _ of removed) added.push(await cluster.addMember({ isLearner: true }));

    const ids = await leader.changeMembers([
      ...added.map(({ memberId }) => ({ promote: memberId })),
      ...removed.map(({ memberId }) => ({ remove: memberId })),
    ]);
    await Promise.all(removed.map(({ name }) => cluster.stop(name)));

    const staying = [...initialMembers.filter((one) => !removed.includes(one)), ...added];
    expect([...ids].sort()).toEqual(staying.map(({ memberId }) => memberId).sort());
    for (const { client } of staying) {
      await expect.poll(() => client.count({ prefix: 'k' })).toBe(1);
      await client.put('k', 'after');
    }
  },
);
