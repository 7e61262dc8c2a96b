/** Clusters whose disks are slow or hang, in simulated time. */

import { describe, expect, it, vi } from 'vitest';
import { rangeRequest } from '../../../src/client/kv/range.ts';
import { putRequest } from '../../../src/client/kv/txn.ts';
import type { Machine } from '../../../src/kit/simulation/machine.ts';
import { AvailabilityLog } from '../../../src/member/availability-log.ts';
import { LOCAL_CALLER } from '../../../src/server/calls/access.ts';
import type { Cluster } from './cluster.ts';
import { outcomeOf, runningOn, started } from './three-members.ts';

const SEEDS = [1, 2, 3];

/** Keeps messages in order, as a stream does. A voter would sync twice for two that are swapped. */
async function startedInOrder(seed: number) {
  const three = await started(seed);
  for (const from of three.members) {
    for (const to of three.members) three.cluster.network.link(from.number, to.number).jitterMs = 0;
  }
  return three;
}

const termAt = (machine: Machine) => runningOn(machine).replica.term;
const put = (cluster: Cluster, at: Machine) =>
  outcomeOf(cluster, at, ({ kv }) => kv.put(putRequest('k', 'v', {}), LOCAL_CALLER));

/** Puts at one member on a fixed schedule. Returns how long each took, or its error. */
async function load(cluster: Cluster, at: Machine, count: number, apartMs = 300) {
  const { timeline } = cluster;
  const results: (number | Error)[] = [];
  for (let i = 0; i < count; i++) {
    const beganMs = timeline.nowMs;
    runningOn(at).proc.run(() => {
      const response = runningOn(at).api.services.kv.put(putRequest('k', 'v', {}), LOCAL_CALLER);
      Promise.resolve(response).then(
        () => results.push(timeline.nowMs - beganMs),
        (error) => results.push(error),
      );
    });
    await cluster.until(apartMs);
  }
  await cluster.until(10_000, () => results.length === count);
  expect(results).toHaveLength(count);
  return results;
}

const failures = (results: readonly (number | Error)[]) =>
  results.filter((result) => result instanceof Error);

describe.each([800, 1300, 2000])('when every sync takes %d ms', (syncMs) => {
  it('all writes succeed without an election', async () => {
    const { cluster, members, followers } = await started(1);
    const before = termAt(followers[0]);
    for (const { disk } of members) disk.syncMs = syncMs;
    const results = await load(cluster, followers[0], 50);
    expect(failures(results)).toEqual([]);
    expect(Math.min(...(results as number[]))).toBeGreaterThan(syncMs);
    expect(termAt(followers[0])).toBe(before);
  });

  it('one election replaces a leader that dies', async () => {
    for (const seed of SEEDS) {
      const { cluster, members, leader, followers } = await startedInOrder(seed);
      const before = termAt(leader);
      for (const { disk } of members) disk.syncMs = syncMs;
      leader.bootstrapFlags = null;
      leader.kill();
      // The election timeout, the candidate's sync, the voter's, and that of the first entry.
      await cluster.until(2100 + 3 * syncMs);
      expect(await put(cluster, followers[0])).toHaveProperty('header');
      expect(termAt(followers[0])).toBe(before + 1);
    }
  });
});

describe('when only the leader has a slow disk', () => {
  it('the leader steps down once, and writes at a follower all succeed quickly', async () => {
    const { cluster, leader, followers } = await started(1);
    const before = termAt(leader);
    leader.disk.syncMs = 1300;
    const results = await load(cluster, followers[0], 40);
    expect(failures(results)).toEqual([]);
    expect(Math.max(...(results as number[]))).toBeLessThan(100);
    expect(runningOn(leader).replica.isLeader).toBe(false);
    expect(termAt(followers[0])).toBe(before + 1);
  });

  it('the leader stays if a follower is down, because any quorum needs its disk', async () => {
    const { cluster, leader, followers } = await started(1);
    const before = termAt(leader);
    followers[1].bootstrapFlags = null;
    followers[1].kill();
    leader.disk.syncMs = 2000;
    expect(failures(await load(cluster, followers[0], 30))).toEqual([]);
    expect(termAt(followers[0])).toBe(before);
  });

  it('the leader steps down if its disk hangs and a follower needs a snapshot', async () => {
    const { cluster, leader, followers } = await started(1, { snapshotCatchupEntries: 5 });
    const [current, lagging] = followers;
    cluster.downtimes.set(lagging, 60_000);
    lagging.kill();
    await load(cluster, current, 1200, 5);
    leader.disk.stallUntil(cluster.timeline.nowMs + 60_000);
    lagging.boot();
    expect(await put(cluster, current)).toHaveProperty('header');
    expect(runningOn(current).replica.isLeader).toBe(true);
  });

  it("writes succeed if the leader's disk hangs and its link to one follower is down", async () => {
    const { cluster, leader, followers } = await started(1);
    const [near, far] = followers;
    cluster.network.change(leader.number, far.number, { isCut: true }, 60_000);
    leader.disk.stallUntil(cluster.timeline.nowMs + 60_000);
    expect(await put(cluster, near)).toHaveProperty('header');
    expect(await put(cluster, far)).toHaveProperty('header');
  });

  // The worst case of giving way: the followers need the former leader's vote.
  it('the cluster resumes serving even if the followers cannot reach each other', async () => {
    const { cluster, leader, followers } = await started(1);
    const [one, other] = followers;
    cluster.network.link(one.number, other.number).isCut = true;
    cluster.network.link(other.number, one.number).isCut = true;
    leader.disk.syncMs = 1300;
    await load(cluster, one, 10);
    const next = followers.find((machine) => runningOn(machine).replica.isLeader);
    expect(failures(await load(cluster, next ?? one, 20))).toEqual([]);
  });
});

it('a candidate with a fast disk waits for the only other voter, whose disk is slow', async () => {
  for (const seed of SEEDS) {
    const { cluster, leader, followers } = await startedInOrder(seed);
    const before = termAt(leader);
    followers[1].disk.syncMs = 2500;
    leader.bootstrapFlags = null;
    leader.kill();
    await cluster.until(2100 + 2 * 2500);
    expect(await put(cluster, followers[0])).toHaveProperty('header');
    expect(termAt(followers[0])).toBe(before + 1);
  }
});

describe('a member', () => {
  async function reasonsOf(fault: (three: Awaited<ReturnType<typeof started>>) => Machine) {
    const three = await started(1);
    const { cluster, leader } = three;
    const at = fault(three);
    const { replica, proc, api } = runningOn(at);
    const warn = vi.fn();
    const log = new AvailabilityLog(replica, { ...cluster.log, warn }, 1000);
    log.isPublished = true;
    log.tick(cluster.timeline.nowMs);
    proc.clock.every(100, () => log.tick(proc.clock.monotonic()));
    await load(cluster, leader, 1, 50);
    proc.run(() => {
      Promise.resolve(api.services.kv.range(rangeRequest('k', {}), LOCAL_CALLER)).catch(() => {});
    });
    await load(cluster, leader, 25);
    return warn.mock.calls.map(([, fields]) => fields['waiting-for']);
  }

  it('logs no reason for waiting while it serves normally', async () => {
    expect(await reasonsOf(({ followers }) => followers[0])).toEqual([]);
  });

  it('logs that it waits for a WAL sync when its disk hangs, even if it receives only reads', async () => {
    const reasons = await reasonsOf(({ cluster, followers: [follower] }) => {
      follower.disk.stallUntil(cluster.timeline.nowMs + 60_000);
      return follower;
    });
    expect(reasons).toEqual(['its disk to sync the WAL']);
  });

  it('logs that it waits for the leader when it can receive from the leader but not send to it', async () => {
    const reasons = await reasonsOf(({ cluster, leader, followers: [follower] }) => {
      cluster.network.link(follower.number, leader.number).isCut = true;
      return follower;
    });
    expect(reasons).toEqual(['entries or a snapshot from the leader']);
  });

  it('logs that its process did not run after its event loop was blocked', async () => {
    const reasons = await reasonsOf(({ followers: [follower] }) => {
      runningOn(follower).proc.block(6000);
      return follower;
    });
    expect(reasons).toEqual(['its process to run']);
  });
});
