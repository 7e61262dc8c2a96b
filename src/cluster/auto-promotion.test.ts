import { expect, it, vi } from 'vitest';
import { startCluster } from '../../test/support/kit.ts';
import type { EtcdCluster } from '../index.ts';
import { silentLog } from '../log/log.ts';
import { createAutoPromotion } from './auto-promotion.ts';

const PROMOTING = { time: 'manual', extAutoPromoteLearners: true } as const;

async function learnersAfterWaiting(cluster: EtcdCluster): Promise<number> {
  await cluster.advance('8s');
  const members = await cluster.member('m1').client.cluster.members();
  expect(members).toHaveLength(2);
  return members.filter(({ isLearner }) => isLearner).length;
}

it('the leader does not promote learners if auto-promotion is disabled', async () => {
  await using cluster = await startCluster(1, { time: 'manual' });
  await cluster.addMember({ isLearner: true });
  expect(await learnersAfterWaiting(cluster)).toBe(1);
});

it('auto-promotion promotes a learner only once it has caught up', async () => {
  await using cluster = await startCluster(1, PROMOTING);
  const { client } = cluster.member('m1');
  // With this much history, one missing entry is within etcd's own 90 % rule.
  for (let i = 0; i < 30; i++) await client.put('key', 'old');
  const learner = await cluster.addMember({ isLearner: true });
  cluster.disturb('m1', learner.name, { loss: 1 });
  await client.put('key', 'new');
  expect(await learnersAfterWaiting(cluster)).toBe(1);
  cluster.heal();
  expect(await learnersAfterWaiting(cluster)).toBe(0);
  expect(await learner.dump()).toEqual({ key: 'new' });
});

it.each([
  [1, {}],
  [0, { name: '' }],
  [0, { sinceMs: 1 }],
  [0, { sinceMs: null }],
  [0, { recentActive: false }],
  [0, { match: 99 }],
])(
  'auto-promotion proposes %i promotions of a ready learner, changed by %j',
  async (count, change) => {
    const ready = {
      id: 2n,
      isLearner: true,
      name: 'm2',
      sinceMs: 0,
      recentActive: true,
      match: 100,
    };
    const learner = { ...ready, ...change };
    const replica = {
      isLeader: true,
      commit: 100,
      peers: { activeSinceMs: () => learner.sinceMs },
      raftStatus: () => ({ progress: [learner] }),
      view: () => ({ members: { list: () => [learner] } }),
    };
    const promote = vi.fn();
    const tick = createAutoPromotion(replica as never, { promote }, silentLog());
    await Promise.all([tick(5000), tick(5000)]);
    expect(promote).toHaveBeenCalledTimes(count);
  },
);
