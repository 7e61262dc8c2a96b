// A call that waits only for work returns while manual time stands still.
import { describe, expect, it } from 'vitest';
import { op, startCluster } from '../../src/index.ts';

describe.each(['etcd-node', '3.7'] as const)(
  'with behaveAs %s and a manual clock that never advances',
  (behaveAs) => {
    it.each([1, 3])(
      'a cluster of %i compacts, defragments, hashes and sends a snapshot',
      async (size) => {
        await using cluster = await startCluster(size, { behaveAs, time: 'manual' });
        const { client } = cluster.member(`m${size}`);
        const puts = Array.from({ length: 100 }, (_, i) => op.put(`k${i}`, 'x'));
        let revision = 0;
        for (const physical of [true, false]) {
          for (let i = 0; i < 25; i++)
            ({ revision } = await client
              .txn()
              .do(...puts)
              .commit());
          expect((await client.history('k0')).at(-1)).toMatchObject({ modRevision: revision });
          await client.rpc.compact({ revision, physical });
          await client.rpc.defragment();
        }
        expect(await client.rpc.hashKV({})).toMatchObject({ compactRevision: revision });
        expect(await client.rpc.hash()).toHaveProperty('hash');
        let bytes = 0;
        for await (const { blob } of client.rpc.snapshot([{}])) bytes += blob.length;
        expect(bytes).toBeGreaterThan(0);
      },
    );

    it('a follower serves logins and locks, and becomes the leader on request', async () => {
      await using cluster = await startCluster(3, { behaveAs, time: 'manual', auth: true });
      const leader = await cluster.leader();
      const follower = cluster.member(cluster.names.find((name) => name !== leader.name) ?? '');
      const { rpc } = follower.client;
      await Promise.all(
        [1, 2].map(async () => rpc.unlock({ key: (await rpc.lock({ name: 'l' })).key })),
      );
      const { id } = await rpc.leaseGrant({ ttl: 60 });
      await leader.client.rpc.moveLeader({ targetId: BigInt(`0x${follower.memberId}`) });
      expect(await rpc.leaseTimeToLive({ id })).toMatchObject({ grantedTtl: 60 });
      expect(follower.isLeader).toBe(true);
    });
  },
);
