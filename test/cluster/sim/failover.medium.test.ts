/** What the clients of followers see when the leader is lost, in simulated time. */

import { describe, expect, it } from 'vitest';
import { errors } from '../../../src/base/errors.ts';
import type { LeaseId } from '../../../src/base/types.ts';
import { rangeRequest } from '../../../src/client/kv/range.ts';
import { putRequest } from '../../../src/client/kv/txn.ts';
import type { Machine } from '../../../src/kit/simulation/machine.ts';
import { LOCAL_CALLER } from '../../../src/server/calls/access.ts';
import { runningOn, started, written } from './three-members.ts';

const SEEDS = [1, 2, 3];
const LEASE = 7n as LeaseId;

type Fault = keyof typeof FAULTS;

const FAULTS = {
  'is killed': (leader: Machine) => leader.kill(),
  'goes silent': (leader: Machine) => runningOn(leader).proc.pause(),
  'is stopped': (leader: Machine) => leader.stop(),
};

/** Starts calls of every kind at both followers, from just before the fault until the election. */
async function failover(seed: number, fault: Fault, checksTerms: boolean) {
  const { cluster, leader } = await started(seed);
  const { timeline, network } = cluster;
  network.checksProposalTerms = () => checksTerms;
  const followers = cluster.running.filter(({ replica }) => !replica.isLeader);
  void runningOn(leader).api.services.lease.leaseGrant({ id: LEASE, ttl: 60 });
  await cluster.until(100);

  const calls: { kind: string; value: string; endMs: number; error: Error | null }[] = [];
  const track = (kind: string, response: unknown, value = ''): void => {
    const call = { kind, value, endMs: Number.POSITIVE_INFINITY, error: null };
    calls.push(call);
    void Promise.resolve(response)
      .catch((error) => Object.assign(call, { error }))
      .then(() => Object.assign(call, { endMs: timeline.nowMs }));
  };
  const isAlive = ({ ttl }: { ttl: number }) => expect(ttl).toBeGreaterThan(0);
  let electedMs = 0;
  cluster.onElected = () => {
    electedMs ||= timeline.nowMs;
  };
  leader.bootstrapFlags = null;
  timeline.after(3, () => FAULTS[fault](leader));
  for (let step = 0; electedMs === 0 && step < 200; step++) {
    for (const { kv, lease } of followers.map(({ api }) => api.services)) {
      const value = `${calls.length}`;
      track('put', kv.put(putRequest('k', value, {}), LOCAL_CALLER), value);
      track('read', kv.range(rangeRequest('k', {}), LOCAL_CALLER));
      track('renewal', lease.renew({ id: LEASE }).then(isAlive));
      track('TTL', lease.leaseTimeToLive({ id: LEASE, keys: false }).then(isAlive));
    }
    await cluster.until(step < 30 ? 0.5 : 100);
  }
  await cluster.until(1000);
  expect(electedMs).toBeGreaterThan(0);
  expect(Math.max(...calls.map(({ endMs }) => endMs)) - electedMs).toBeLessThan(300);
  const acknowledged = calls.filter(({ kind, error }) => kind === 'put' && error === null);
  expect(written(cluster).sort()).toEqual(acknowledged.map(({ value }) => value).sort());
  return new Set(calls.flatMap(({ kind, error }) => (error ? `${kind}: ${error.message}` : [])));
}

describe('in a failover, calls end within 300 ms of the election, no write is applied twice, and', () => {
  it.each(Object.keys(FAULTS) as Fault[])('no call fails when the leader %s', async (fault) => {
    for (const seed of SEEDS) expect(await failover(seed, fault, true)).toEqual(new Set());
  });

  it.each<Fault>(['is killed', 'goes silent'])(
    'writes have an unknown outcome when a leader that does not check terms %s',
    async (fault) => {
      const unknown = new Set([`put: ${errors.timeoutDueToLeaderFail.message}`]);
      for (const seed of SEEDS) expect(await failover(seed, fault, false)).toEqual(unknown);
    },
  );

  it('a leader that shuts down forwards the proposals of Go followers', async () => {
    for (const seed of SEEDS) expect(await failover(seed, 'is stopped', false)).toEqual(new Set());
  });
});

it('a follower does not propose a pending write again if a received snapshot already contains it', async () => {
  const { cluster, leader } = await started(1, { snapshotCatchupEntries: 5 });
  const [follower, other] = cluster.machines.filter((one) => one !== leader && one.running) as [
    Machine,
    Machine,
  ];
  const put = (at: Machine, value: string) =>
    runningOn(at).api.services.kv.put(putRequest('k', value, {}), LOCAL_CALLER);
  for (const from of [leader, other])
    cluster.network.link(from.number, follower.number).isCut = true;
  const outcome = put(follower, 'once').catch((error) => error);
  await cluster.until(50);
  for (let i = 0; i < 300; i++) void put(leader, `${i}`);
  await cluster.until(500);
  void runningOn(leader).replica.transferLeadership(runningOn(other).replica.memberId);
  await cluster.until(100);
  cluster.network.heal();
  await cluster.until(2000);
  expect(cluster.trace.counts.get('states installed')).toBe(1);
  expect(written(cluster).filter((value) => value === 'once')).toHaveLength(1);
  expect(await outcome).toBe(errors.timeoutDueToLeaderFail);
});
