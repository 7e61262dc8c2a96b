/** A leader that refuses connections is replaced at once, and no lease pays for it. */

import { describe, expect, it } from 'vitest';
import { must } from '../../../src/base/assert.ts';
import { errors } from '../../../src/base/errors.ts';
import type { LeaseId } from '../../../src/base/types.ts';
import { putRequest } from '../../../src/client/kv/txn.ts';
import type { Machine } from '../../../src/kit/simulation/machine.ts';
import { LOCAL_CALLER } from '../../../src/server/calls/access.ts';
import type { Cluster } from './cluster.ts';
import { FIREWALL_MS, Refusals } from './refusals.ts';
import { outcomeOf, runningOn, started } from './three-members.ts';

type Started = Awaited<ReturnType<typeof started>>;

const ID = 1n as LeaseId;
const SEEDS = [1, 2, 3, 4];
const termAt = (machine: Machine) => runningOn(machine).replica.term;
const put = (cluster: Cluster, at: Machine) =>
  outcomeOf(cluster, at, ({ kv }) => kv.put(putRequest('k', 'v', {}), LOCAL_CALLER));

/** Kills the leader. Returns the time until a write has succeeded, and the terms that it took. */
async function failover({ cluster, leader, followers: [at] }: Started) {
  new Refusals(cluster);
  const [fromMs, term] = [cluster.timeline.nowMs, termAt(leader)];
  leader.bootstrapFlags = null;
  leader.kill();
  expect(await put(cluster, at)).toHaveProperty('header');
  return { ms: cluster.timeline.nowMs - fromMs, terms: termAt(at) - term };
}

describe('a dead leader', () => {
  it.each([3, 5])('of %d members is replaced within 250 ms and one term', async (size) => {
    for (const seed of SEEDS) {
      const { ms, terms } = await failover(await started(seed, {}, size));
      expect(ms).toBeLessThan(250);
      expect(terms).toBe(1);
    }
  });

  it.each([3, 5])(
    'of %d members is replaced in one term in 20 of 20 kills under writes',
    async (size) => {
      const { cluster, members } = await started(1, {}, size);
      new Refusals(cluster);
      const terms: number[] = [];
      while (terms.length < 20) {
        const leader = must(cluster.leader, 'there is a leader');
        const followers = members.filter((one) => one !== leader);
        const before = termAt(leader);
        let isKilled = false;
        let writing = followers.length;
        for (const { proc, api } of followers.map(runningOn)) {
          const write = async () => api.services.kv.put(putRequest('k', 'v', {}), LOCAL_CALLER);
          const keepWriting = async (): Promise<void> => {
            while (!isKilled) await write();
            await write();
            writing--;
          };
          proc.run(() => void keepWriting().catch((error: unknown) => cluster.failed(error)));
        }
        // Each kill comes at another point of the writes, so the followers' logs may differ.
        await cluster.until(50 + 7 * terms.length);
        const { bootstrapFlags } = leader;
        leader.bootstrapFlags = null;
        leader.kill();
        isKilled = true;
        // This is less than the election timeout, so only an early election is in time.
        expect(await cluster.until(500, () => writing === 0)).toBe(true);
        terms.push(Math.max(...followers.map(termAt)) - before);
        leader.bootstrapFlags = bootstrapFlags;
        leader.boot();
        await cluster.until(1000);
      }
      expect(terms).toEqual(Array(20).fill(1));
    },
  );

  it.each([{ preVote: false }, { extDisableFastFailover: true }, { extBehaveAs: '3.7' }])(
    'is not replaced before the election timeout with the settings %j',
    async (settings) => {
      const { cluster, leader, followers } = await started(1, settings);
      new Refusals(cluster);
      const id = runningOn(leader).replica.memberId;
      leader.bootstrapFlags = null;
      leader.kill();
      await cluster.until(800);
      expect(followers.map((one) => runningOn(one).replica.lead)).toEqual([id, id]);
    },
  );

  it('is not replaced before the election timeout if a Go member could win', async () => {
    const five = await started(1, {}, 5);
    const go = runningOn(five.followers[1]).replica.memberId;
    five.cluster.network.checksProposalTerms = (id) => id !== go;
    expect((await failover(five)).ms).toBeGreaterThan(800);
  });

  it('is replaced before the election timeout even if another member is down', async () => {
    const five = await started(1, {}, 5);
    five.followers[1].bootstrapFlags = null;
    five.followers[1].kill();
    five.cluster.network.checksProposalTerms = (id) =>
      id === leaderId || five.cluster.network.listener(id) !== null;
    const leaderId = runningOn(five.leader).replica.memberId;
    expect((await failover(five)).ms).toBeLessThan(250);
  });

  it('is not replaced before the election timeout if its host does not respond at all', async () => {
    const three = await started(1);
    three.cluster.network.isSilent = true;
    expect((await failover(three)).ms).toBeGreaterThan(800);
  });
});

it.each([3, 5])(
  'no election starts if the leader of %d members refuses connections from a minority',
  async (size) => {
    const { cluster, members, leader, followers } = await started(1, {}, size);
    const term = termAt(leader);
    new Refusals(cluster).refuse(followers.slice(0, size >> 1), leader, 5000);
    await cluster.until(200);
    expect(runningOn(followers[0]).replica.lead).toBeNull();
    await cluster.until(5000);
    expect(await put(cluster, followers[0])).toHaveProperty('header');
    expect(new Set(members.map(termAt))).toEqual(new Set([term]));
  },
);

// The judge fails the run if a lease expires early.
it.each([
  ['the leader', 3, 0],
  ['its follower', 5, 1],
])(
  'a lease lasts its full TTL if it is renewed while the leader is firewalled (renewed at %s)',
  async (_, size, others) => {
    for (const seed of SEEDS) {
      const { cluster, leader, followers } = await started(seed, {}, size);
      // The leader's quorum check may be due at any time.
      await cluster.until(250 * seed);
      new Refusals(cluster).firewall([leader, ...followers.slice(0, others)]);
      await cluster.until(FIREWALL_MS);
      expect(cluster.trace.counts.get('renewals by a replaced leader')).toBeGreaterThan(2);
      expect(cluster.trace.counts.get('leases expired')).toBe(1);
    }
  },
);

it('a replaced leader does not report a lease that its successor granted as missing', async () => {
  const { cluster, leader, followers } = await started(1);
  new Refusals(cluster).firewall([leader]);
  await cluster.until(300);
  await outcomeOf(cluster, followers[0], ({ lease }) => lease.leaseGrant({ id: ID, ttl: 60 }));
  expect(runningOn(leader).replica.isLeader).toBe(true);
  const responses = await outcomeOf(cluster, leader, ({ lease }) =>
    Promise.all([lease.renew({ id: ID }), lease.leaseTimeToLive({ id: ID, keys: false })]),
  );
  expect(responses).toMatchObject([{ ttl: 60 }, { grantedTtl: 60 }]);
});

it("a lease renewal times out while heartbeat responses lack the leader's timestamp", async () => {
  const { cluster, leader } = await started(1);
  await outcomeOf(cluster, leader, ({ lease }) => lease.leaseGrant({ id: ID, ttl: 3 }));
  cluster.network.isIgnored = (message) => {
    if (message.type === 'heartbeat-resp') Object.assign(message, { context: new Uint8Array() });
    return false;
  };
  await cluster.until(1500);
  const renew = () => outcomeOf(cluster, leader, ({ lease }) => lease.renew({ id: ID }));
  expect(await renew()).toBe(errors.timeout);
  cluster.network.isIgnored = () => false;
  expect(await renew()).toMatchObject({ ttl: 3 });
});

it.each([
  [400, 1],
  [650, 500],
])(
  'with a latency of %d ms, 20 renewals take under %d ms, and leases expire',
  async (delayMs, msMax) => {
    const { cluster, members, leader } = await started(1);
    await outcomeOf(cluster, leader, ({ lease }) => lease.leaseGrant({ id: ID, ttl: 10 }));
    // In two steps, because a gap of an election timeout would cause an election.
    for (const ms of [delayMs / 2, delayMs]) {
      for (const a of members)
        for (const b of members) cluster.network.link(a.number, b.number).delayMs = ms;
      await cluster.until(3000);
    }
    const { api, replica } = runningOn(leader);
    const ttls: number[] = [];
    const output = { bufferedBytes: 0, send: ({ ttl }: { ttl: number }) => ttls.push(ttl) };
    const stream = api.services.lease.leaseKeepAlive(LOCAL_CALLER, output as never);
    for (let i = 0; i < 20; i++) stream.message({ id: ID });
    await cluster.until(msMax);
    expect(ttls).toEqual(Array(20).fill(10));
    await cluster.until(12_000);
    expect(replica.view().lessor.leases()).toEqual([]);
  },
);
