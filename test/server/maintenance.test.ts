/** Maintenance RPCs that read the whole database, concurrently with other requests. */

import { expect, it, onTestFinished } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import type { ClusterId } from '../../src/base/types.ts';
import { PeerClient } from '../../src/peer/client.ts';
import { systemClock } from '../../src/platform/clock.ts';
import { startEtcd } from '../support/kit.ts';

it('a member rejects hash requests beyond its concurrency limit', async () => {
  await using etcd = await startEtcd({ memory: true });
  const ask = () => etcd.client.rpc.hashKV();
  const asked = Array.from({ length: limits.hashesMax + 1 }, ask);
  const settled = await Promise.allSettled(asked);
  const refused = settled.filter(({ status }) => status === 'rejected');
  expect(refused).toMatchObject([{ reason: { text: 'etcdserver: too many requests' } }]);
  expect((await ask()).hash).toBe(1084519789);
});

it('a hash response reports the revision that was hashed, even under concurrent writes', async () => {
  await using etcd = await startEtcd({ memory: true });
  const { client } = etcd;
  const ops = Array.from({ length: 100 }, (_, i) => i);
  await Promise.all(ops.map((i) => client.put(`k${i}`, 'v')));
  for (let round = 0; round < 10; round++) {
    const writing = Promise.all(ops.map((i) => client.put(`k${i}`, `${round}`)));
    const { hash, header } = await client.rpc.hashKV();
    await writing;
    const again = await client.rpc.hashKV({ revision: header?.revision ?? 0 });
    expect(again.hash).toBe(hash);
  }
});

it('the hash at a revision stays the same when that revision is compacted', async () => {
  await using etcd = await startEtcd();
  const { rpc } = etcd.client;
  const hashAt = async (revision: number) => ({ ...(await rpc.hashKV({ revision })), header: 0 });
  for (let round = 0; round < 2; round++) {
    for (const value of ['1', '2']) await etcd.client.put('key', value);
    await etcd.client.delete('key');
    const { hashRevision: revision } = await hashAt(0);
    await etcd.client.put('key', '3');
    const before = await hashAt(revision);
    await rpc.compact({ revision, physical: true });
    await rpc.defragment();
    expect(await hashAt(revision)).toEqual(before);
  }
});

it('a peer neither gets nor leaves a hash from before a compaction', async () => {
  await using etcd = await startEtcd({ memory: true });
  const { client } = etcd;
  const [url = ''] = (await client.rpc.memberList()).members[0]?.peerUrls ?? [];
  const { clusterId = 0n } = (await client.rpc.status()).header ?? {};
  const peer = new PeerClient({ clock: systemClock });
  onTestFinished(() => peer.close());
  const asPeer = (revision: number) => peer.hashKv(url, revision, clusterId as ClusterId, 10_000);
  const asClient = (revision: number) => client.rpc.hashKV({ revision });
  for (const value of ['1', '2', '3', '4']) await client.put('key', value);

  await asClient(3);
  await client.rpc.compact({ revision: 3, physical: true });
  expect(await asClient(3)).toMatchObject({ compactRevision: -1 });
  expect(await asPeer(3)).toMatchObject({ compactRevision: 3 });

  await asPeer(4);
  await client.rpc.compact({ revision: 4, physical: true });
  expect(await asClient(4)).toMatchObject({ compactRevision: 4 });
});
