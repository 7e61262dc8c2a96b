/** Time in which the leader cannot process renewals does not count against a lease. */

import { expect, it } from 'vitest';
import type { LeaseId } from '../../../src/base/types.ts';
import { putRequest } from '../../../src/client/kv/txn.ts';
import type { Machine } from '../../../src/kit/simulation/machine.ts';
import { LOCAL_CALLER } from '../../../src/server/calls/access.ts';
import { outcomeOf, runningOn, started } from './three-members.ts';

const [RENEWED, ABANDONED] = [1n, 2n] as [LeaseId, LeaseId];
const TTL = 5;

async function withLeases(ttl = TTL) {
  const three = await started(1);
  const { cluster, leader } = three;
  for (const id of [RENEWED, ABANDONED]) {
    await outcomeOf(cluster, leader, ({ lease }) => lease.leaseGrant({ id, ttl }));
  }
  const ttls: (number | Error)[] = [];
  /** Like a client outside the member, it keeps sending while the member does not run. */
  const keepRenewing = (at: Machine): void => {
    const { proc, api } = runningOn(at);
    proc.run(() => {
      api.services.lease.renew({ id: RENEWED }).then(
        (response) => ttls.push(response.ttl),
        (error) => ttls.push(error),
      );
    });
    cluster.timeline.after(1000, () => keepRenewing(at));
  };
  const leases = () => runningOn(leader).replica.view().lessor.leases();
  return { ...three, ttls, keepRenewing, leases };
}

it.each(['leader', 'follower'])(
  'a lease that is renewed at the %s outlasts a stall of all members',
  async (role) => {
    const { cluster, members, leader, followers, ttls, keepRenewing, leases } = await withLeases();
    keepRenewing(role === 'leader' ? leader : followers[0]);
    await cluster.until(1500);
    for (const { proc } of members) proc?.pause();
    await cluster.until(60_000);
    for (const { proc } of members) proc?.resume();
    // The stall counts as three heartbeat intervals.
    await cluster.until(TTL * 1000 - 1500 - 400);
    expect(leases()).toEqual([RENEWED, ABANDONED]);
    await cluster.until(600);
    expect(leases()).toEqual([RENEWED]);
    expect(new Set(ttls.filter((ttl) => typeof ttl === 'number'))).toEqual(new Set([TTL]));
  },
);

it('a lease checkpoint does not subtract the time that all members were paused from the TTL', async () => {
  const set = new Map([['LeaseCheckpoint', true]] as const);
  const featureGates = { set, text: 'LeaseCheckpoint=true' };
  const { cluster, members, leader, followers } = await started(1, { featureGates });
  await outcomeOf(cluster, leader, ({ lease }) => lease.leaseGrant({ id: ABANDONED, ttl: 1000 }));
  for (const { proc } of members) proc?.pause();
  await cluster.until(600_000);
  for (const { proc } of members) proc?.resume();
  const { lessor } = runningOn(followers[0]).replica.view();
  const checkpoint = () => lessor.get(ABANDONED)?.remainingTtl ?? 0;
  await cluster.until(300_000, () => checkpoint() !== 0);
  // It is due 300 s after the election, which was up to 5 s before the grant.
  expect(checkpoint()).toBeGreaterThanOrEqual(700);
  expect(checkpoint()).toBeLessThanOrEqual(705);
});

// The worst case: Go's etcd would expire it after the TTL.
it('an abandoned lease still expires, though late, on a leader that keeps stalling', async () => {
  const { cluster, members, leases } = await withLeases();
  let stalls = 0;
  for (; leases().length > 0 && stalls < 100; stalls++) {
    for (const { proc } of members) proc?.block(3000);
    await cluster.until(3010);
  }
  // Each stall counts as 300 ms. The revocation follows 250 ms after the expiry, and needs turns.
  expect(stalls).toBeGreaterThanOrEqual(Math.floor((TTL * 1000) / 310));
  expect(stalls).toBeLessThanOrEqual(Math.ceil((TTL * 1000 + 250) / 300) + 3);
});

it('a lease does not expire while its forwarded renewal waits for a slow leader to apply entries', async () => {
  const { cluster, leader, followers, keepRenewing, leases } = await withLeases(2);
  // Faster than an election timeout, so the leader stays, and is always behind its followers.
  leader.disk.syncMs = 950;
  keepRenewing(followers[0]);
  for (let i = 0; i < 200; i++) {
    void runningOn(followers[0]).api.services.kv.put(putRequest('k', 'v', {}), LOCAL_CALLER);
    await cluster.until(100);
  }
  expect(runningOn(leader).replica.isLeader).toBe(true);
  expect(leases()).toEqual([RENEWED]);
});

it('a deposed leader renews no lease after it receives a stale heartbeat response', async () => {
  const { cluster, leader, followers, ttls, keepRenewing } = await withLeases();
  const { proc, api, started, replica } = runningOn(leader);
  leader.disk.stallUntil(cluster.timeline.nowMs + 60_000);
  for (const { number } of followers) {
    cluster.network.link(leader.number, number).isCut = true;
    cluster.network.link(number, leader.number).isCut = true;
  }
  Promise.resolve(api.services.kv.put(putRequest('k', 'v', {}), LOCAL_CALLER)).catch(() => {});
  await cluster.until(5000);
  const { memberId: from } = runningOn(followers[0]).replica;
  const envelope = { from, to: replica.memberId, term: replica.term, context: new Uint8Array() };
  proc.run(() => started.raft.step({ type: 'heartbeat-resp', ...envelope }));
  expect(await cluster.until(200, () => !replica.isQuorumOverdue)).toBe(true);
  keepRenewing(leader);
  await cluster.until(8000);
  expect(ttls.length).toBeGreaterThan(0);
  expect(ttls.filter((ttl) => typeof ttl === 'number')).toEqual([]);
});

it('an isolated leader with a hung disk renews no lease, even before it steps down', async () => {
  const { cluster, leader, followers, ttls, keepRenewing } = await withLeases();
  leader.disk.stallUntil(cluster.timeline.nowMs + 60_000);
  for (const { number } of followers) {
    cluster.network.link(leader.number, number).isCut = true;
    cluster.network.link(number, leader.number).isCut = true;
  }
  const { kv } = runningOn(leader).api.services;
  Promise.resolve(kv.put(putRequest('k', 'v', {}), LOCAL_CALLER)).catch(() => {});
  await cluster.until(2100);
  keepRenewing(leader);
  await cluster.until(2500);
  expect(runningOn(leader).replica.isLeader).toBe(true);
  await cluster.until(12_500);
  expect(runningOn(followers[0]).replica.view().lessor.leases()).toEqual([]);
  expect(ttls.length).toBeGreaterThan(0);
  expect(ttls.filter((ttl) => typeof ttl === 'number')).toEqual([]);
});
