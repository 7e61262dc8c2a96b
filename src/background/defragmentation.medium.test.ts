import { expect, it, onTestFinished, vi } from 'vitest';
import { startCluster, startEtcd } from '../../test/support/kit.ts';
import type { Etcd } from '../index.ts';
import { MemoryEngine } from '../storage/memory-engine.ts';

const KIB = 1024;
/** A compaction of 200 revisions takes 200 steps. */
const SLOW = { compactionBatchLimit: 1, compactionSleepInterval: 2 } as const;

async function overwrite({ client }: Etcd, times: number): Promise<number> {
  let revision = 0;
  for (let i = 0; i < times; i++) ({ revision } = await client.put('key', Buffer.alloc(4 * KIB)));
  return revision;
}

const sizeOf = async ({ client }: Etcd): Promise<number> => (await client.rpc.status()).dbSize;

it('defragmentation waits for a compaction that is running', async () => {
  await using etcd = await startEtcd({ memory: true, ...SLOW });
  await etcd.client.rpc.compact({ revision: await overwrite(etcd, 200) });
  await etcd.client.rpc.defragment();
  expect(await sizeOf(etcd)).toBeLessThan(40 * KIB);
});

it('defragmentation does not wait for a running compaction with behaveAs 3.7', async () => {
  await using etcd = await startEtcd({ behaveAs: '3.7', time: 'manual', ...SLOW });
  await etcd.client.rpc.compact({ revision: await overwrite(etcd, 200) });
  await etcd.client.rpc.defragment();
  expect(await sizeOf(etcd)).toBeGreaterThan(700 * KIB);
});

it.each([
  ['etcd-node', ['read', 'defragmented']],
  ['3.7', ['defragmented', 'read']],
] as const)(
  'with behaveAs %s, a defragmentation and a concurrent read finish in the order %s',
  async (behaveAs, expected) => {
    await using etcd = await startEtcd({ behaveAs });
    const order: string[] = [];
    let finish = () => {};
    const compact = vi.spyOn(MemoryEngine.prototype, 'compact');
    onTestFinished(() => compact.mockRestore());
    compact.mockReturnValue(new Promise<void>((resolve) => (finish = resolve)));
    const defragmented = etcd.client.rpc.defragment();
    await expect.poll(() => compact).toHaveBeenCalled();
    const read = etcd.client.get('key').then(() => order.push('read'));
    // These share the read's connection, and are not blocked.
    for (let i = 0; i < 5; i++) await etcd.client.rpc.status();
    order.push('defragmented');
    finish();
    await Promise.all([read, defragmented]);
    expect(order).toEqual(expected);
  },
);

it('defragmentation waits for a compaction that has not reached this member yet', async () => {
  await using cluster = await startCluster(3, { memory: true, electionTimeout: 5000 });
  const leader = await cluster.leader();
  const follower = cluster.member(leader.name === 'm1' ? 'm2' : 'm1');
  const revision = await overwrite(leader, 200);
  await follower.client.get('key');
  cluster.disturb(leader.name, follower.name, { delay: '300ms' });
  await leader.client.rpc.compact({ revision });
  await follower.client.rpc.defragment();
  expect(await sizeOf(follower)).toBeLessThan(40 * KIB);
});

it('defragmentation frees space on a member that has no quorum', async () => {
  await using cluster = await startCluster(3, { time: 'manual' });
  await overwrite(cluster.member('m1'), 200);
  await cluster.member('m1').client.compact(201);
  cluster.isolate('m1');
  await cluster.advance('5s');
  await cluster.member('m1').client.rpc.defragment();
  expect(await sizeOf(cluster.member('m1'))).toBeLessThan(40 * KIB);
});

it('a member that clears its own NOSPACE alarm waits for the running compaction before it defragments', async () => {
  const quota = { quotaBackendBytes: 1024 * KIB, extSpaceAlarmClearPercent: 95 };
  const slower = { ...SLOW, compactionSleepInterval: 10 } as const;
  await using etcd = await startEtcd({ memory: true, ...slower, ...quota });
  const { rpc } = etcd.client;
  await expect(overwrite(etcd, 300)).rejects.toThrow('space exceeded');
  await rpc.compact({ revision: (await rpc.status()).header?.revision ?? 0 });
  await expect.poll(async () => (await rpc.status()).errors).toEqual([]);
  expect(await sizeOf(etcd)).toBeLessThan(40 * KIB);
});
