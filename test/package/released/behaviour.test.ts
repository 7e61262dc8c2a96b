// What programs written for 0.2.0 rely on and its own tests do not cover. `npm run check`
// verifies the types.
import { expect, expectTypeOf, it } from 'vitest';
import {
  type Etcd,
  type KeyValue,
  LeaseEndedError,
  op,
  type SeedValue,
  startCluster,
  startEtcd,
} from '../../../src/index.ts';

it("a lock's key and revision survive JSON.stringify() and object spread", async () => {
  await using etcd = await startEtcd();
  const lock = await etcd.client.lock('job');
  const data = { key: lock.key, revision: 2 };
  expect([JSON.parse(JSON.stringify(lock)), { ...lock }]).toEqual([data, data]);
});

it.each([1, Infinity])(
  'a lock stays held after %d refused watches, and notices when its key is deleted',
  async (times) => {
    await using etcd = await startEtcd();
    const lock = await etcd.client.lock('job', { ttl: 600 });
    // Watches are created in order, so the lock's own is open after this one.
    await using watcher = etcd.client.watch('other');
    await watcher.ready();
    const fault = etcd.fail({ method: 'watch', code: 'PERMISSION_DENIED', times });
    await expect(watcher.next()).rejects.toMatchObject({ code: 'PERMISSION_DENIED' });
    await expect.poll(() => fault.hits).toBeGreaterThanOrEqual(Math.min(times, 3));
    expect([await etcd.client.get(lock.key), lock.signal.aborted]).toEqual(['', false]);
    await etcd.client.delete(lock.key);
    await expect.poll(() => lock.signal.reason).toBeInstanceOf(LeaseEndedError);
  },
);

it('a lock is given up if its key can be neither watched nor read', async () => {
  await using etcd = await startEtcd();
  const lock = await etcd.client.lock('job', { ttl: 600 });
  etcd.fail({ method: 'txn', code: 'PERMISSION_DENIED', times: Infinity });
  etcd.fail({ method: 'watch', code: 'PERMISSION_DENIED' });
  await expect.poll(() => lock.signal.reason).toMatchObject({ code: 'PERMISSION_DENIED' });
  await expect.poll(() => etcd.dump()).toEqual({});
});

it('disturb() accepts every pair of members, including a member and itself', async () => {
  await using cluster = await startCluster(3);
  for (const from of cluster.names) {
    for (const to of cluster.names) cluster.disturb(from, to, { delay: 5 });
  }
  expect(await cluster.client.put('a', '1')).toMatchObject({ revision: 2 });
});

it('a transaction can be built step by step in a reassigned variable', async () => {
  await using etcd = await startEtcd();
  let txn = etcd.client.txn().do(op.put('a', '1')).else(op.get('a'));
  txn = txn.do(op.put('b', '2'));
  txn = txn.else(op.get('b'));
  const outcome = await txn.do(op.delete('c')).commit();
  if (outcome.succeeded) expectTypeOf(outcome.results).toEqualTypeOf<[KeyValue | null, number]>();
  expect(await etcd.dump()).toEqual({ a: '1', b: '2' });
});

it('dump() types its values as strings unless the caller gives another type argument', async () => {
  await using etcd = await startEtcd({ seed: { a: '1' } });
  const text: Awaited<ReturnType<Etcd['dump']>> = await etcd.dump();
  expectTypeOf(text).toEqualTypeOf<Record<string, string>>();
  expectTypeOf(await etcd.dump<SeedValue>()).toEqualTypeOf<Record<string, SeedValue>>();
  expect(text).toEqual({ a: '1' });
});
