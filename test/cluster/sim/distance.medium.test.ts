/** What calls and catching up cost in round trips and bytes, when the members are far apart. */

import { describe, expect, it } from 'vitest';
import { assert, must } from '../../../src/base/assert.ts';
import { keyFromText, type LeaseId } from '../../../src/base/types.ts';
import { rangeRequest } from '../../../src/client/kv/range.ts';
import { putRequest } from '../../../src/client/kv/txn.ts';
import { streamMethods, unaryMethods } from '../../../src/client/rpc.ts';
import type { Settings } from '../../../src/config/flags.ts';
import type { Machine } from '../../../src/kit/simulation/machine.ts';
import { seededRandom } from '../../../src/platform/random.ts';
import { LOCAL_CALLER } from '../../../src/server/calls/access.ts';
import { Operator } from './operator.ts';
import { outcomeOf, runningOn, started } from './three-members.ts';

const ROUND_TRIP_MS = 200;
const VALUE_BYTES = 100_000;
const LEASE = 1n as LeaseId;

type Call = Parameters<typeof outcomeOf>[2];

const put =
  (key: string, bytes = 1): Call =>
  ({ kv }) =>
    kv.put(putRequest(key, 'x'.repeat(bytes), {}), LOCAL_CALLER);
const get =
  (options = {}): Call =>
  ({ kv }) =>
    kv.range(rangeRequest('none', options), LOCAL_CALLER);

async function farApart(seed: number, settings: Partial<Settings> = {}) {
  const three = await started(seed, { extScrubInterval: 0, ...settings });
  const { cluster } = three;
  const { machines, network, timeline } = cluster;
  const linksTo = (to: Machine) => machines.map((from) => network.link(from.number, to.number));
  // Without jitter, a link keeps the order of its messages, as TCP does.
  for (const link of machines.flatMap(linksTo)) {
    Object.assign(link, { delayMs: ROUND_TRIP_MS / 2, jitterMs: 0 });
  }
  await cluster.until(1000);
  return {
    ...three,
    async call(at: Machine, run: Call): Promise<void> {
      expect(await outcomeOf(cluster, at, run)).not.toBeInstanceOf(Error);
    },
    async roundTrips(run: () => Promise<unknown>): Promise<number> {
      const beganMs = timeline.nowMs;
      await run();
      return Math.round((2 * (timeline.nowMs - beganMs)) / ROUND_TRIP_MS) / 2;
    },
    bytesTo: (...members: Machine[]): number =>
      members.flatMap(linksTo).reduce((sum, { bytes }) => sum + bytes, 0),
  };
}

type Site = Awaited<ReturnType<typeof farApart>>;

function methodAt(at: Machine, { path }: { path: string }) {
  const method = runningOn(at).api.methods.find((one) => one.path === `/${path}`);
  return must(method, 'the method exists');
}

function lock(at: Machine): Call {
  const method = methodAt(at, unaryMethods.lock);
  const request = unaryMethods.lock.encode({ name: keyFromText('job'), lease: LEASE });
  return () => method.kind === 'unary' && method.call(request, LOCAL_CALLER);
}

describe.each([
  // The call, its round trips at the leader and at a follower, and the copies of its value.
  ['a put', () => put('a', VALUE_BYTES), [1, 2], [2, 3]],
  ['a linearizable read', () => get(), [1, 1], [0, 0]],
  ['a serializable read', () => get({ serializable: true }), [0, 0], [0, 0]],
  [
    'a lease grant',
    () =>
      ({ lease }) =>
        lease.leaseGrant({ id: 2n as LeaseId, ttl: 60 }),
    [1, 2],
    [0, 0],
  ],
  // The Lock service checks once more that the key exists, which costs a follower a round trip.
  ['a free lock', lock, [1, 3], [0, 0]],
] satisfies [string, (at: Machine) => Call, number[], number[]][])(
  '%s',
  (_, callAt, trips, copies) => {
    it.each([
      ['the leader', 0],
      ['a follower', 1],
    ])('takes its round trips and bytes at %s', async (_, role) => {
      const { cluster, members, leader, followers, call, roundTrips, bytesTo } = await farApart(1);
      await call(leader, ({ lease }) => lease.leaseGrant({ id: LEASE, ttl: 60 }));
      await cluster.until(1000);
      const at = role === 0 ? leader : followers[0];
      const before = bytesTo(...members);
      expect(await roundTrips(() => call(at, callAt(at)))).toBe(trips[role]);
      await cluster.until(1000);
      const overhead = bytesTo(...members) - before - (copies[role] ?? 0) * VALUE_BYTES;
      expect(overhead).toBeGreaterThan(0);
      expect(overhead).toBeLessThan(8000);
    });
  },
);

it('a watch at a follower gets its event half a round trip after the put at the leader returns', async () => {
  const { cluster, leader, followers, call, roundTrips } = await farApart(1);
  const method = methodAt(followers[0], streamMethods.watch);
  let responses = 0;
  const output = { send: () => void responses++, bufferedBytes: 0, onDrain() {}, end() {} };
  const range = { key: keyFromText('a'), rangeEnd: keyFromText(''), startRevision: 0 };
  const options = {
    progressNotify: false,
    filters: [],
    prevKv: false,
    watchId: 0,
    fragment: false,
  };
  const requestUnion = { case: 'createRequest', value: { ...range, ...options } } as const;
  const create = streamMethods.watch.encode({ requestUnion });
  assert(method.kind === 'bidi', 'a watch is a stream');
  runningOn(followers[0]).proc.run(() => method.open(LOCAL_CALLER, output).message(create));
  await cluster.until(5000, () => responses === 1);
  await call(leader, put('a'));
  expect(await roundTrips(() => cluster.until(5000, () => responses === 2))).toBe(0.5);
});

const MISSED_VALUES = 12;

async function writeMissed({ call }: Site, at: Machine): Promise<void> {
  for (let i = 0; i < MISSED_VALUES; i++) await call(at, put(`k${i}`, VALUE_BYTES));
}

function isolate({ cluster, members }: Site, machine: Machine, isCut: boolean): void {
  for (const { number } of members) {
    cluster.network.link(number, machine.number).isCut = isCut;
    cluster.network.link(machine.number, number).isCut = isCut;
  }
}

/** The cluster starts a killed member again at once, so a member that is down is an isolated one. */
function restart(site: Site, machine: Machine): void {
  machine.kill();
  isolate(site, machine, false);
}

/** Each way leaves a member behind, and returns it with the function that brings it back. */
const WAYS: Record<string, (site: Site) => Promise<[Machine, () => void]>> = {
  async 'a restart'(site) {
    const [follower] = site.followers;
    isolate(site, follower, true);
    await writeMissed(site, site.leader);
    return [follower, () => restart(site, follower)];
  },

  async 'a partition'(site) {
    const [follower] = site.followers;
    isolate(site, follower, true);
    await writeMissed(site, site.leader);
    return [follower, () => isolate(site, follower, false)];
  },

  async 'a restart under a new leader'(site) {
    const [follower, successor] = site.followers;
    isolate(site, follower, true);
    await writeMissed(site, site.leader);
    const targetId = must(successor.memberId, 'the member has run');
    await site.call(site.leader, ({ maintenance }) => maintenance.moveLeader({ targetId }));
    await site.call(successor, put('later'));
    return [follower, () => restart(site, follower)];
  },

  async "a leader's partition, with entries that it must drop"(site) {
    const { cluster, leader, followers } = site;
    isolate(site, leader, true);
    await outcomeOf(cluster, leader, put('lost'));
    await cluster.until(20_000, () => followers.some((one) => runningOn(one).replica.isLeader));
    await writeMissed(site, followers[0]);
    return [leader, () => isolate(site, leader, false)];
  },

  async 'being added'(site) {
    const { cluster, leader } = site;
    const added = must(cluster.machines[3], 'a machine is spare');
    await writeMissed(site, leader);
    await site.call(leader, (services) =>
      services.cluster.memberAdd({ peerUrls: [added.peerUrl], isLearner: true }),
    );
    const operator = new Operator(cluster, seededRandom(1n), true);
    return [added, () => operator.startMembers(runningOn(leader))];
  },
};

// The wait for a heartbeat and the transfer take half a round trip each, and the heartbeat and the
// probe one each. A simulated snapshot takes half a round trip for each chunk.
describe.each([
  ['the log', {}, 3],
  ['a snapshot', { snapshotCount: 4, snapshotCatchupEntries: 2 }, 5.5],
])('a member that catches up from %s', (_, settings, tripsMax) => {
  const cases = Object.entries(WAYS).flatMap(([name, way]) =>
    [0, 200].map((readsPerSecond) => [name, readsPerSecond, way] as const),
  );

  it.each(cases)(
    'is sent what it lacks once, after %s, beside %i reads a second',
    async (name, readsPerSecond, way) => {
      const site = await farApart(1, settings);
      const { cluster, roundTrips, bytesTo } = site;
      const [member, bringBack] = await way(site);
      const { proc, api, replica } = runningOn(must(cluster.leader, 'there is a leader'));
      if (readsPerSecond > 0)
        proc.clock.every(1000 / readsPerSecond, () => void get()(api.services));
      const { revision } = replica.view().store;
      const hasCaughtUp = () => member.running?.replica.view().store.revision === revision;
      const before = bytesTo(member);
      bringBack();
      await cluster.until(20_000, () => member.running !== null);
      const trips = await roundTrips(() => cluster.until(20_000, hasCaughtUp));
      await cluster.until(1000);
      const copies = (bytesTo(member) - before) / (MISSED_VALUES * VALUE_BYTES);
      expect(copies).toBeGreaterThan(1);
      expect(copies).toBeLessThan(1.3);
      // A new member responds a round trip after it has started, and rejects the first probe.
      expect(trips).toBeLessThanOrEqual(tripsMax + (name === 'being added' ? 2 : 0));
    },
  );
});
