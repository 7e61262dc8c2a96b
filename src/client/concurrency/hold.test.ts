// An election has one leader at a time, whatever its candidates write while they queue.
import { expect, it } from 'vitest';
import { startEtcd } from '../../../test/support/kit.ts';

it('an election candidate keeps waiting if the leader proclaims a new value after the candidate has queued', async () => {
  await using etcd = await startEtcd({ time: 'manual' });
  const link = await etcd.link();
  const leader = await etcd.client.campaign('e', 'first');
  const entry = link.hold({ isWrite: true, prefix: 'e/', isCarriedOut: true });
  const candidate = link.client.campaign('e', 'second');
  await entry.reached();
  await leader.proclaim('still first');
  entry.release();

  const waits = link.waitForCall({ method: 'watch', key: leader.key }).then(() => 'waits');
  expect(await Promise.race([waits, candidate.then(() => 'leads')])).toBe('waits');
  await leader.release();
  await using successor = await candidate;
  expect(await etcd.client.leader('e')).toMatchObject({ key: successor.key, value: 'second' });
});

it('a lock with `lease: null` revokes the lease that it has granted', async () => {
  await using etcd = await startEtcd({ time: 'manual' });
  const lock = await etcd.client.lock('l', { lease: null as never });
  await lock.release();
  expect((await etcd.client.rpc.leaseLeases()).leases).toEqual([]);
});
