/** A member whose disk was emptied helps no lagging member to lead, and no deposed leader to serve. */

import { describe, expect, it, vi } from 'vitest';
import { must } from '../../../src/base/assert.ts';
import { hexId, type LeaseId } from '../../../src/base/types.ts';
import { putRequest } from '../../../src/client/kv/txn.ts';
import type { Machine } from '../../../src/kit/simulation/machine.ts';
import { LOCAL_CALLER } from '../../../src/server/calls/access.ts';
import { Cluster } from './cluster.ts';
import { outcomeOf, runningOn, started, written } from './three-members.ts';

const FOR_GOOD_MS = 600_000;
const LOST_WAL = 'a quorum of the other members, because it has lost its WAL';
const STATES = ['new', 'existing'] as const;

const put = (cluster: Cluster, at: Machine, value: string) =>
  outcomeOf(cluster, at, ({ kv }) => kv.put(putRequest('k', value, {}), LOCAL_CALLER));

/** Whether the member can serve a linearizable read. */
const reads = async (cluster: Cluster, at: Machine): Promise<boolean> =>
  !(
    (await outcomeOf(cluster, at, () =>
      runningOn(at)
        .replica.readBarrier()
        .then(() => true),
    )) instanceof Error
  );

const addressOf = ({ memberId, peerUrl }: Machine): string =>
  `${hexId(must(memberId, 'it has run'))}=${peerUrl}`;

function switchOff(cluster: Cluster, ...machines: readonly Machine[]): void {
  for (const machine of machines) {
    cluster.downtimes.set(machine, FOR_GOOD_MS);
    machine.kill();
  }
}

function restartEmpty(machine: Machine, initialClusterState: (typeof STATES)[number]): void {
  machine.kill();
  machine.disk.replace();
  machine.bootstrapFlags = {
    ...must(machine.bootstrapFlags, 'it is a member'),
    initialClusterState,
  };
  machine.boot();
}

async function expectRecovery(cluster: Cluster, emptied: Machine): Promise<void> {
  const isRecovered = (): boolean => emptied.running?.replica.awaited === null;
  expect(await cluster.until(20_000, isRecovered)).toBe(true);
  await cluster.until(1000);
  expect(await emptied.disk.list('data/member')).not.toContain('wal-lost');
  expect(runningOn(emptied).replica.view().store.revision).toBe(1 + written(cluster).length);
}

/** Only `leader` and `emptied` have the last write. They are down, and `lagging` runs. */
async function withLaggingMember() {
  const { cluster, leader, followers } = await started(1);
  const [lagging, emptied] = followers;
  switchOff(cluster, lagging);
  expect(await put(cluster, leader, 'acknowledged')).toHaveProperty('header');
  switchOff(cluster, leader, emptied);
  lagging.boot();
  await cluster.until(200);
  return { cluster, leader, lagging, emptied };
}

describe.each(STATES)('with --initial-cluster-state=%s, a member whose data was wiped', (state) => {
  it('does not help elect a lagging member, and reports which peers it is waiting for', async () => {
    const { cluster, leader, lagging, emptied } = await withLaggingMember();
    restartEmpty(emptied, state);
    await cluster.until(10_000);
    expect(cluster.leader).toBeUndefined();
    const { reason, members = [] } = runningOn(emptied).replica.awaited ?? {};
    expect([reason, members.toSorted()]).toEqual([
      LOST_WAL,
      [leader, lagging].map(addressOf).sort(),
    ]);
    leader.boot();
    await expectRecovery(cluster, emptied);
    // It counts again.
    switchOff(cluster, leader);
    await cluster.until(5000);
    expect(await put(cluster, lagging, 'later')).toHaveProperty('header');
    expect(written(cluster)).toEqual(['acknowledged', 'later']);
  });

  it('does not let a deposed leader write, read or renew leases', async () => {
    const { cluster, members, leader: first, followers } = await started(1);
    const [emptied] = followers;
    switchOff(cluster, emptied, first);
    first.boot();
    await cluster.until(6000);
    const deposed = must(cluster.leader, 'there is a leader');
    const other = must(
      members.find((one) => one !== deposed && one !== emptied),
      'there are three',
    );
    const id = 1n as LeaseId;
    await outcomeOf(cluster, deposed, ({ lease }) => lease.leaseGrant({ id, ttl: 600 }));
    const { proc, replica } = runningOn(deposed);
    proc.pause();
    for (const { number } of [other, emptied]) {
      cluster.network.change(deposed.number, number, { isCut: true }, FOR_GOOD_MS);
    }
    emptied.boot();
    await cluster.until(6000);
    expect(await put(cluster, other, 'acknowledged')).toHaveProperty('header');
    // The other member still tells the emptied one that it has run, but sends no Raft message.
    vi.spyOn(runningOn(other).replica.peers, 'send').mockImplementation(() => {});
    restartEmpty(emptied, state);
    await cluster.until(15_000, () => emptied.running !== null);
    switchOff(cluster, other);
    cluster.network.heal();
    proc.resume();
    expect(replica.isLeader).toBe(true);
    expect(await put(cluster, deposed, 'stale')).toBeInstanceOf(Error);
    expect([replica.isLeader, runningOn(emptied).replica.term]).toEqual([false, replica.term]);
    expect(await reads(cluster, deposed)).toBe(false);
    expect(await outcomeOf(cluster, deposed, ({ lease }) => lease.renew({ id }))).toBeInstanceOf(
      Error,
    );
    other.boot();
    await expectRecovery(cluster, emptied);
    expect(written(cluster)).toEqual(['acknowledged']);
  });
});

it('no acknowledged write is lost if a wiped member loses power at any point of its recovery', async () => {
  const { cluster, leader, emptied } = await withLaggingMember();
  /** Returns false if the member has nothing more to write. */
  const interrupt = async (operations: number, ms: number): Promise<boolean> => {
    emptied.interruptAfter(operations, 'power loss');
    const isDown = await cluster.until(ms, () => emptied.proc === null);
    emptied.disk.heal();
    emptied.boot();
    return isDown;
  };
  let operations = 0;
  for (let isDown = true; isDown; operations++) {
    restartEmpty(emptied, 'new');
    await cluster.until(1000, () => emptied.running !== null);
    isDown = await interrupt(operations, 3000);
    await cluster.until(3000);
    expect(cluster.leader).toBeUndefined();
    expect(runningOn(emptied).replica.awaited?.reason).toBe(LOST_WAL);
  }
  expect(operations).toBeGreaterThan(4);
  leader.boot();
  for (operations = 0; await interrupt(operations, 5000);) operations += 3;
  await expectRecovery(cluster, emptied);
  expect(written(cluster)).toEqual(['acknowledged']);
});

it('a wiped member keeps waiting for its peers if it loses power while they are all down', async () => {
  const { cluster, lagging, emptied } = await withLaggingMember();
  restartEmpty(emptied, 'existing');
  await cluster.until(10_000);
  switchOff(cluster, lagging);
  emptied.losePower();
  await cluster.until(10_000);
  expect(runningOn(emptied).replica.awaited?.members).toHaveLength(2);
});

it('a wiped member of three waits for both peers, even if the running peer has every entry', async () => {
  const { cluster, leader, followers } = await started(1);
  const [gone, emptied] = followers;
  expect(await put(cluster, leader, 'everywhere')).toHaveProperty('header');
  switchOff(cluster, gone, emptied);
  await cluster.until(3000);
  // The former leader has every entry, and etcd would elect it. The emptied member cannot know that.
  restartEmpty(emptied, 'new');
  await cluster.until(30_000);
  expect(await reads(cluster, leader)).toBe(false);
  gone.boot();
  await expectRecovery(cluster, emptied);
});

describe('a member that has never run', () => {
  function newCluster(extSkipDataCheck = false): {
    cluster: Cluster;
    initialMembers: [Machine, Machine, Machine];
  } {
    const plan = { initialMembers: 3, isStorm: false, isVerbose: false, lateMsMax: 0, flushMs: 0 };
    const cluster = new Cluster(1, { ...plan, settings: { preVote: true, extSkipDataCheck } });
    return { cluster, initialMembers: cluster.machines.slice(0, 3) as [Machine, Machine, Machine] };
  }

  it('bootstraps a cluster without asking a peer whether it has run', async () => {
    const { cluster, initialMembers } = newCluster(true);
    for (const machine of initialMembers) machine.boot();
    await cluster.until(1000, () => cluster.running.length === 3);
    const lists = [...cluster.peerPorts.values()].map(({ api }) => vi.spyOn(api, 'members'));
    expect(await cluster.until(3000, () => cluster.frontends.size === 3)).toBe(true);
    expect(lists.map(({ mock }) => mock.calls.length)).toEqual([0, 0, 0]);
  });

  it('counts toward the quorum as soon as it starts, even if the cluster has run without it', async () => {
    const { cluster, initialMembers } = newCluster();
    const [one, two, late] = initialMembers;
    for (const machine of [one, two]) machine.boot();
    await cluster.until(5000);
    expect(await put(cluster, one, 'early')).toHaveProperty('header');
    switchOff(cluster, one);
    late.boot();
    await cluster.until(5000);
    expect(await put(cluster, late, 'late')).toHaveProperty('header');
    expect(written(cluster)).toEqual(['early', 'late']);
  });

  it("reports that it is waiting, and serves once it can fetch a peer's member list", async () => {
    const { cluster, initialMembers } = newCluster();
    const [one, two, late] = initialMembers;
    for (const machine of [one, two]) machine.boot();
    await cluster.until(5000);
    const leader = must(cluster.leader, 'there is a leader');
    const { peerUrl } = leader === one ? two : one;
    const port = must(cluster.peerPorts.get(peerUrl), 'it listens');
    cluster.peerPorts.clear();
    late.boot();
    await cluster.until(5000);
    const { replica } = runningOn(late);
    expect([replica.lead, replica.awaited?.members]).toEqual([null, [addressOf(leader)]]);
    cluster.peerPorts.set(peerUrl, port);
    expect(await cluster.until(2000, () => cluster.frontends.has(late.clientUrl))).toBe(true);
    expect([replica.awaited, cluster.leader]).toEqual([null, leader]);
  });
});

it('an emptied member that cannot dial the candidate learns of its lost WAL from a peer', async () => {
  const { cluster, leader, lagging, emptied } = await withLaggingMember();
  leader.boot();
  await cluster.until(1000, () => leader.running !== null);
  vi.spyOn(runningOn(leader).replica.peers, 'send').mockImplementation(() => {});
  cluster.peerPorts.delete(lagging.peerUrl);
  restartEmpty(emptied, 'new');
  await cluster.until(10_000);
  expect([cluster.leader, runningOn(emptied).replica.awaited?.reason]).toEqual([
    undefined,
    LOST_WAL,
  ]);
});
