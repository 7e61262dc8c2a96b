/** Maintenance RPCs that read the whole database, concurrently with other requests. */

import { expect, it } from 'vitest';
import { limits } from '../../src/base/limits.ts';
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
