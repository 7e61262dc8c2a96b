/** A call that has not left its member is dropped when its client gives up, as in etcd. */

import { describe, expect, it } from 'vitest';
import { errors } from '../../../src/base/errors.ts';
import type { LeaseId } from '../../../src/base/types.ts';
import { deleteRequest, op, putRequest } from '../../../src/client/kv/txn.ts';
import { AlarmAction, AlarmType, DowngradeAction } from '../../../src/codec/gen/etcdserverpb.ts';
import { remoteCaller } from '../../../src/kit/simulation/connection.ts';
import type { Running } from '../../../src/kit/simulation/machine.ts';
import { type Caller, keepingWrites, LOCAL_CALLER } from '../../../src/server/calls/access.ts';
import { outcomeOf, runningOn, started, written } from './three-members.ts';

type Call = (at: Running['api']['services'], caller: Caller, running: Running) => unknown;

const LEASE = 7n as LeaseId;
const put: Call = ({ kv }, caller) => kv.put(putRequest('k', 'old', {}), caller);

const WRITES: Record<string, Call> = {
  put,
  delete: ({ kv }, caller) => kv.deleteRange(deleteRequest('k'), caller),
  txn: ({ kv }, caller) =>
    kv.txn({ compare: [], success: [op.put('k', 'old').request], failure: [] }, caller),
  compaction: ({ kv }, caller) => kv.compact({ revision: 1, physical: false }, caller),
  grant: ({ lease }, caller) => lease.leaseGrant({ id: 0n as LeaseId, ttl: 60 }, caller),
  revocation: ({ lease }, caller) => lease.leaseRevoke({ id: LEASE }, caller),
  role: ({ auth }, caller) => auth.roleAdd({ name: 'late' }, caller),
  alarm: ({ maintenance }, caller, { replica: { memberId } }) =>
    maintenance.alarm({ action: AlarmAction.ACTIVATE, memberId, alarm: AlarmType.NOSPACE }, caller),
  downgrade: ({ maintenance }, caller) =>
    maintenance.downgrade({ action: DowngradeAction.ENABLE, version: '3.6' }, caller),
  'member update': ({ cluster }, caller, { replica }) =>
    cluster.memberUpdate({ id: replica.memberId, peerUrls: ['http://elsewhere:2380'] }, caller),
};

/** Makes the call at a member without a leader, cancels it, and ends the partition. */
async function cancelled(call: Call) {
  const { cluster, leader, followers } = await started(1);
  const [follower, other] = followers;
  await outcomeOf(cluster, leader, ({ lease }) => lease.leaseGrant({ id: LEASE, ttl: 60 }));
  for (const { number } of [leader, other]) {
    cluster.network.link(follower.number, number).isCut = true;
    cluster.network.link(number, follower.number).isCut = true;
  }
  await cluster.until(2500);
  expect(runningOn(follower).replica.lead).toBeNull();
  const { replica } = runningOn(leader);
  const before = { commit: replica.commit, renewals: replica.view().lessor.renewals };
  const caller = remoteCaller({});
  cluster.timeline.after(700, caller.cancel);
  cluster.timeline.after(1000, () => cluster.network.heal());
  const outcome = await outcomeOf(cluster, follower, (at) => call(at, caller, runningOn(follower)));
  await cluster.until(3000);
  const renewals = replica.view().lessor.renewals - before.renewals;
  return { outcome, entries: replica.commit - before.commit, renewals };
}

describe('at a member without a leader', () => {
  it.each(Object.entries(WRITES))('a cancelled %s is never proposed', async (_, call) => {
    expect(await cancelled(call)).toMatchObject({ outcome: errors.contextCanceled, entries: 0 });
  });

  it('a cancelled lease renewal is never forwarded', async () => {
    const result = await cancelled(({ lease }, caller) => lease.renew({ id: LEASE }, caller));
    expect(result).toMatchObject({ outcome: errors.contextCanceled, renewals: 0 });
  });

  it('a write that is marked to outlive its call is proposed even after the call is cancelled', async () => {
    const result = await cancelled((at, caller, running) =>
      put(at, keepingWrites(caller), running),
    );
    expect(result).toMatchObject({ outcome: { header: expect.anything() }, entries: 1 });
  });
});

describe('a write that was forwarded to a leader that is lost', () => {
  async function valuesAfter(cancels: boolean) {
    const { cluster, leader, followers } = await started(1);
    runningOn(leader).proc.pause();
    const caller = remoteCaller({});
    if (cancels) cluster.timeline.after(500, caller.cancel);
    await outcomeOf(cluster, followers[0], (at) => put(at, caller, runningOn(followers[0])));
    await outcomeOf(cluster, followers[1], ({ kv }) =>
      kv.put(putRequest('k', 'new', {}), LOCAL_CALLER),
    );
    return written(cluster);
  }

  it('is not proposed again if its client has cancelled it', async () => {
    expect(await valuesAfter(true)).toEqual(['new']);
  });

  // The worst case of the retry: a client may have given up without the member noticing.
  it('is proposed again if its client has not cancelled it', async () => {
    expect(await valuesAfter(false)).toEqual(['old', 'new']);
  });
});
