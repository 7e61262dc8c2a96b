/** Renewals and expiries of leases when the members are far apart, in simulated time. */

import { describe, expect, it, vi } from 'vitest';
import { errors } from '../../../src/base/errors.ts';
import { limits } from '../../../src/base/limits.ts';
import type { LeaseId } from '../../../src/base/types.ts';
import { putRequest } from '../../../src/client/kv/txn.ts';
import type { LeaseKeepAliveResponse } from '../../../src/codec/gen/etcdserverpb.ts';
import type { Settings } from '../../../src/config/flags.ts';
import type { Machine } from '../../../src/kit/simulation/machine.ts';
import { seededRandom } from '../../../src/platform/random.ts';
import { LOCAL_CALLER } from '../../../src/server/calls/access.ts';
import { outcomeOf, runningOn, started } from './three-members.ts';

const WIDTH = limits.overlappedRenewalsMax;

/** Three members, which are close together until `separate` is called. */
async function threeMembers(settings: Partial<Settings> = {}) {
  const three = await started(1, settings);
  const { cluster, members, leader } = three;
  const { timeline } = cluster;
  let granted = 0n;
  return {
    ...three,
    timeline,
    lessor: runningOn(leader).replica.view().lessor,

    separate(roundTripMs: number): void {
      for (const from of members) {
        for (const to of members) {
          // Without jitter, a link keeps the order of its messages, as TCP does.
          const link = cluster.network.link(from.number, to.number);
          Object.assign(link, { delayMs: roundTripMs / 2, jitterMs: 0 });
        }
      }
    },

    async grant(count: number, ttl: number): Promise<LeaseId[]> {
      const ids = Array.from({ length: count }, () => ++granted as LeaseId);
      const outcome = await outcomeOf(cluster, leader, ({ lease }) =>
        Promise.all(ids.map((id) => lease.leaseGrant({ id, ttl }))),
      );
      expect(outcome).toHaveLength(count);
      return ids;
    },

    /** Runs the cluster until the condition holds, and returns how long that took. */
    async msUntil(isReached: () => boolean): Promise<number> {
      const beganMs = timeline.nowMs;
      expect(await cluster.until(120_000, isReached)).toBe(true);
      return timeline.nowMs - beganMs;
    },
  };
}

type Three = Awaited<ReturnType<typeof threeMembers>>;

function openStream(
  at: Machine,
  onResponse: (response: LeaseKeepAliveResponse) => void = () => {},
) {
  const { proc, api } = runningOn(at);
  const responses: LeaseKeepAliveResponse[] = [];
  const endings: unknown[] = [];
  const input = api.services.lease.leaseKeepAlive(LOCAL_CALLER, {
    send(response) {
      responses.push(response);
      onResponse(response);
    },
    end: (error) => endings.push(error),
    bufferedBytes: 0,
    onDrain() {},
  });
  const ask = (ids: readonly LeaseId[]): void =>
    proc.run(() => {
      for (const id of ids) input.message({ id });
    });
  return { ask, responses, endings };
}

/**
 * Keeps leases alive as Go's client does. Twice a second, it asks in random order for each lease
 * whose last response is older than a third of its TTL, and opens a new stream if the last one has
 * ended. It gives a lease up after a whole TTL.
 */
async function keepAlive(three: Three, at: Machine, ids: LeaseId[], ttl: number, forMs: number) {
  const { cluster, timeline, lessor } = three;
  const random = seededRandom(1n);
  const held = new Map(ids.map((id) => [id, { dueMs: 0, endMs: timeline.nowMs + ttl * 1000 }]));
  const onResponse = ({ id, ttl }: LeaseKeepAliveResponse): void => {
    const { nowMs } = timeline;
    if (ttl <= 0) held.delete(id);
    if (held.has(id)) held.set(id, { dueMs: nowMs + (ttl * 1000) / 3, endMs: nowMs + ttl * 1000 });
  };
  let stream = openStream(at, onResponse);
  const endings: unknown[] = [];
  for (let ms = 0; ms < forMs; ms += 500) {
    endings.push(...stream.endings);
    if (stream.endings.length > 0) stream = openStream(at, onResponse);
    for (const [id, { endMs }] of held) if (endMs < timeline.nowMs) held.delete(id);
    const due = [...held].filter(([, { dueMs }]) => dueMs < timeline.nowMs);
    const ranked = due.map(([id]) => ({ id, rank: random.below(1e6) }));
    stream.ask(ranked.sort((a, b) => a.rank - b.rank).map(({ id }) => id));
    await cluster.until(500);
  }
  return { alive: [...held.keys()].filter((id) => lessor.has(id)).length, endings };
}

/** Counts the most requests of one kind that reach the leader's peer port in the same instant. */
function mostAtOnce(
  { cluster, leader, timeline }: Three,
  name: 'leaseKeepAlive' | 'leaseTimeToLive',
) {
  const counts = new Map<number, number>();
  const api = cluster.peerPorts.get(leader.peerUrl)?.api as Record<
    typeof name,
    (...given: never[]) => unknown
  >;
  const serve = api[name];
  vi.spyOn(api, name).mockImplementation((...given) => {
    counts.set(timeline.nowMs, (counts.get(timeline.nowMs) ?? 0) + 1);
    return serve(...given);
  });
  return () => Math.max(...counts.values());
}

describe('a keep-alive stream at a follower', () => {
  it.each([
    ['etcd-node', WIDTH, 1],
    ['etcd-node', WIDTH + 1, 2],
    ['3.7', 20, 20],
  ] as const)(
    'behaving as %s renews %i leases in %i round trips',
    async (extBehaveAs, count, trips) => {
      const three = await threeMembers({ extBehaveAs });
      const ids = await three.grant(count, 60);
      three.separate(200);
      const { ask, responses } = openStream(three.followers[0]);
      ask(ids);
      const ms = await three.msUntil(() => responses.length === count);
      expect(Math.round(ms / 200)).toBe(trips);
      expect(responses.map(({ id, ttl }) => [id, ttl])).toEqual(ids.map((id) => [id, 60]));
    },
  );

  it.each([
    [50, 200],
    [1000, 50],
    [1500, 200],
  ])('keeps %i leases alive at a round trip of %i ms', async (count, roundTripMs) => {
    const three = await threeMembers();
    const ids = await three.grant(count, 10);
    three.separate(roundTripMs);
    const kept = await keepAlive(three, three.followers[0], ids, 10, 25_000);
    expect(kept).toEqual({ alive: count, endings: [] });
  });

  // At 400 ms, the follower can renew 533 leases in each third of their TTL. Some more than the
  // excess are lost, because the client's random order decides which leases are served.
  it.each([1000, 1500, 4000])('keeps over 400 of %i leases, which are too many', async (count) => {
    const three = await threeMembers();
    const ids = await three.grant(count, 10);
    three.separate(400);
    const { alive, endings } = await keepAlive(three, three.followers[0], ids, 10, 35_000);
    expect(alive).toBeGreaterThan(400);
    expect(new Set(endings)).toEqual(new Set([errors.tooManyRequests]));
  });

  it('responds in order, and never with more time than the lease has left', async () => {
    const three = await threeMembers();
    const ids = await three.grant(10 * WIDTH, 10);
    three.separate(200);
    const { leaseClock } = runningOn(three.leader).replica;
    const excessMs: number[] = [];
    const { ask, responses } = openStream(three.followers[0], ({ id, ttl }) => {
      const left = three.lessor.timeToLive(id, leaseClock.monotonic());
      excessMs.push(ttl * 1000 - (left?.remainingMs ?? 0));
    });
    const requests = [...ids, ...ids, ...ids];
    ask(requests);
    const ms = await three.msUntil(() => responses.length === requests.length);
    // The repeats share the renewals, except of the leases whose first renewal had begun.
    expect(Math.round(ms / 200)).toBe(11);
    expect(responses.map(({ id }) => id)).toEqual(requests);
    // The leader's response takes 100 ms to the follower, where it may be held for 250 ms.
    expect(Math.max(...excessMs)).toBeLessThanOrEqual(350);
  });

  it('survives an election that takes over half of the TTL', async () => {
    const three = await threeMembers({ electionTimeout: 2000, extDisableFastFailover: true });
    const ids = await three.grant(4 * WIDTH, 3);
    three.leader.bootstrapFlags = null;
    three.cluster.network.isSilent = true;
    three.leader.kill();
    const streams = three.followers.map((at) => openStream(at));
    for (const { ask } of streams) ask(ids);
    const ms = await three.msUntil(() =>
      streams.every(
        ({ responses, endings }) => responses.length === ids.length || endings.length > 0,
      ),
    );
    expect(ms).toBeGreaterThan(1500);
    expect(streams.flatMap(({ endings }) => endings)).toEqual([]);
  });
});

describe('a follower with many clients', () => {
  it('forwards the renewal of each stream at once', async () => {
    const three = await threeMembers();
    const ids = await three.grant(5 * WIDTH, 60);
    three.separate(200);
    const most = mostAtOnce(three, 'leaseKeepAlive');
    const streams = ids.map(() => openStream(three.followers[0]));
    for (const [i, { ask }] of streams.entries()) ask(ids.slice(i, i + 1));
    const ms = await three.msUntil(() => streams.every(({ responses }) => responses.length > 0));
    expect([most(), Math.round(ms / 200)]).toEqual([5 * WIDTH, 1]);
  });

  it('shares the overlapped renewals among its streams', async () => {
    const three = await threeMembers();
    const ids = await three.grant(4 * WIDTH, 60);
    three.separate(200);
    const most = mostAtOnce(three, 'leaseKeepAlive');
    const streams = [0, 1, 2, 3].map(() => openStream(three.followers[0]));
    for (const [i, { ask }] of streams.entries()) ask(ids.slice(i * WIDTH, (i + 1) * WIDTH));
    await three.msUntil(() => streams.every(({ responses }) => responses.length === WIDTH));
    expect(most()).toBe(streams.length + WIDTH);
  });

  it('does not delay a renewal for a flood of other lease requests', async () => {
    const three = await threeMembers();
    const [id = 0n as LeaseId, ...others] = await three.grant(1000, 60);
    three.separate(200);
    const [follower] = three.followers;
    const most = mostAtOnce(three, 'leaseTimeToLive');
    openStream(follower).ask(others);
    const { proc, api } = runningOn(follower);
    proc.run(() => {
      for (const id of others.slice(0, 500))
        void api.services.lease.leaseTimeToLive({ id, keys: false });
    });
    await three.cluster.until(10);
    const { ask, responses } = openStream(follower);
    ask([id]);
    const ms = await three.msUntil(() => responses.length > 0);
    expect([most(), Math.round(ms / 200)]).toEqual([500, 1]);
  });
});

describe('when many leases expire at once', () => {
  // etcd looks for up to 500 expired leases every 500 ms, and then needs a round trip.
  it.each([
    ['etcd-node', 500],
    ['etcd-node', 3000],
    ['3.7', 500],
  ] as const)(
    'behaving as %s, the last of %i is gone no later than on etcd',
    async (extBehaveAs, count) => {
      const three = await threeMembers({ extBehaveAs, electionTimeout: 2000 });
      const [first = 0n as LeaseId] = await three.grant(count, 5);
      three.separate(500);
      const { leaseClock } = runningOn(three.leader).replica;
      const leftMs = three.lessor.timeToLive(first, leaseClock.monotonic())?.remainingMs ?? 0;
      const lateMs = (await three.msUntil(() => three.lessor.size === 0)) - leftMs;
      expect(lateMs).toBeLessThanOrEqual(500 + count + 500);
    },
  );

  /** Puts until 3 000 leases have expired. Returns the longest wait, and the most leases before one. */
  async function putsDuringExpiry(syncMs: number) {
    const three = await threeMembers();
    const { cluster, leader, members, lessor, timeline } = three;
    await three.grant(3000, 5);
    three.separate(0);
    for (const { disk } of members) disk.syncMs = syncMs;
    await three.msUntil(() => lessor.size < 3000);
    const most = { ms: 0, revoked: 0 };
    while (lessor.size > 0) {
      const [beganMs, before] = [timeline.nowMs, lessor.size];
      const put = await outcomeOf(cluster, leader, ({ kv }) =>
        kv.put(putRequest('k', 'v', {}), LOCAL_CALLER),
      );
      expect(put).toHaveProperty('header');
      most.ms = Math.max(most.ms, timeline.nowMs - beganMs);
      most.revoked = Math.max(most.revoked, before - lessor.size);
    }
    return most;
  }

  it('a put on a fast network and disk waits for only 16 revocations', async () => {
    expect((await putsDuringExpiry(0)).revoked).toBe(16);
  });

  it('a put on a slow disk waits for at most two syncs', async () => {
    expect(Math.round((await putsDuringExpiry(400)).ms / 400)).toBeLessThanOrEqual(2);
  });
});
