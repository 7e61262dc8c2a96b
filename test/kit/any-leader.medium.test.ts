// After `leader()`, the kit's clients work whichever member they were using.
import { describe, expect, it } from 'vitest';
import type { EtcdCluster } from '../../src/index.ts';
import { makeLeader } from '../support/first-leader.ts';
import { startCluster } from '../support/probed-kit.ts';

const OPTIONS = { behaveAs: '3.7', time: 'manual' } as const;
const FAULTS = {
  isolated: (cluster: EtcdCluster) => cluster.isolate('m1'),
  'cut off from clients too': (cluster: EtcdCluster) => cluster.isolate('m1', { clients: true }),
  partitioned: (cluster: EtcdCluster) => cluster.partition(['m1'], ['m2', 'm3']),
  paused: (cluster: EtcdCluster) => cluster.pause('m1'),
  muted: (cluster: EtcdCluster) => ['m2', 'm3'].map((to) => cluster.disturb('m1', to, { loss: 1 })),
  crashed: (cluster: EtcdCluster) => cluster.crash('m1'),
};

describe.each(['m1', 'm2'])('with %s as the first leader', (leader) => {
  it.each(Object.entries(FAULTS))(
    'writes and watches continue when m1 is %s',
    async (_, inject) => {
      await using cluster = await makeLeader(await startCluster(3, OPTIONS), leader);
      const link = await cluster.link();
      const watcher = cluster.client.watch('a');
      await Promise.all([watcher.ready(), link.client.get('a')]);
      await inject(cluster);
      await cluster.leader();
      await link.client.put('a', '1');
      await cluster.client.put('b', '2');
      expect((await watcher.next()).value).toMatchObject({ value: '1' });
    },
  );
});

it("a member's own client does not fail over to another member", async () => {
  await using cluster = await startCluster(3, OPTIONS);
  const { client } = cluster.member('m1');
  await client.put('a', '1');
  cluster.isolate('m1');
  await cluster.leader();
  await expect(client.put('a', '2', { timeoutMs: 100 })).rejects.toThrow();
  expect(await cluster.dump()).toEqual({ a: '1' });
});

it.each(['m1', 'm2'])(
  'the isolated member m1 catches up after heal(), with %s as the first leader',
  async (leader) => {
    await using cluster = await makeLeader(await startCluster(3, OPTIONS), leader);
    cluster.isolate('m1');
    await cluster.leader();
    await cluster.client.put('a', '1');
    cluster.heal();
    await cluster.leader();
    // An isolated member dumps its own copy.
    cluster.isolate('m1');
    expect(await cluster.member('m1').dump()).toEqual({ a: '1' });
  },
);
