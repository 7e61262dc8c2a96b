/** MemberReplace and MemberRemove in simulated time, with a crash at each of their steps. */

import { describe, expect, it } from 'vitest';
import { must } from '../../../src/base/assert.ts';
import { errors } from '../../../src/base/errors.ts';
import { putRequest } from '../../../src/client/kv/txn.ts';
import { methodOf } from '../../../src/client/rpc.ts';
import { Membership } from '../../../src/codec/gen/methods.ts';
import { remoteCaller } from '../../../src/kit/simulation/connection.ts';
import type { Machine } from '../../../src/kit/simulation/machine.ts';
import { seededRandom } from '../../../src/platform/random.ts';
import { LOCAL_CALLER } from '../../../src/server/calls/access.ts';
import type { Cluster } from './cluster.ts';
import { Operator } from './operator.ts';
import { call } from './read-methods.ts';
import { outcomeOf, runningOn, started } from './three-members.ts';

const SEED = Number(process.env['SEED'] ?? 1);
const SETTINGS = { strictReconfigCheck: true, extScrubInterval: 0 };
const memberReplace = methodOf(Membership.MemberReplace);

const idOf = ({ memberId }: Machine) => must(memberId, 'the member has run');
const leaderOf = (cluster: Cluster) => must(cluster.leader, 'there is a leader');
const put = (cluster: Cluster, at: Machine) =>
  outcomeOf(cluster, at, ({ kv }) => kv.put(putRequest('k', 'v', {}), LOCAL_CALLER));

async function addLearner(cluster: Cluster, number: number): Promise<Machine> {
  const learner = must(cluster.machines[number], 'a machine is spare');
  const request = { peerUrls: [learner.peerUrl], isLearner: true };
  await cluster.until(2000);
  await outcomeOf(cluster, leaderOf(cluster), (services) => services.cluster.memberAdd(request));
  await cluster.until(200);
  new Operator(cluster, seededRandom(1n), true).startMembers(runningOn(leaderOf(cluster)));
  await cluster.until(2000);
  return learner;
}

async function withLearner(size = 3) {
  const site = await started(SEED, SETTINGS, size);
  return { ...site, learner: await addLearner(site.cluster, size) };
}

/** Returns a function that requests the replacement, and follows a transfer of the leadership. */
function replacing(cluster: Cluster, old: Machine, learner: Machine) {
  const request = { voterId: idOf(old), learnerId: idOf(learner) };
  const attempt = async (): Promise<unknown> => {
    await cluster.until(10_000, () => Boolean(cluster.leader));
    const running = runningOn(leaderOf(cluster));
    return outcomeOf(
      cluster,
      leaderOf(cluster),
      () =>
        new Promise((resolve, reject) => {
          running.proc.onExit(() => resolve('lost'));
          call(running, memberReplace, request, remoteCaller({})).then(
            () => resolve('done'),
            reject,
          );
        }),
    );
  };
  return () => attempt().then((outcome) => (outcome === errors.notLeader ? attempt() : outcome));
}

/** Returns the voters, on which all running members must agree. */
function votersOf({ running }: Cluster) {
  const [first, ...others] = running.map(({ replica }) => replica.confState);
  expect(first?.votersOutgoing).toEqual([]);
  for (const other of others) expect(other).toEqual(first);
  return new Set(first?.voters);
}

describe.each([
  { replaced: 'the leader', at: 0, steps: 9 },
  { replaced: 'a follower', at: 1, steps: 6 },
])('the replacement of $replaced ends with the old or the new voters', ({ at, steps }) => {
  it.each([0, 1, 2, 3])('if member %d loses power at any step', async (victimAt) => {
    for (let step = 0; step <= steps; step++) {
      const { cluster, leader, followers, learner } = await withLearner();
      const all = [leader, ...followers, learner];
      const old = must(all[at], 'it exists');
      const victim = must(all[victimAt], 'it exists');
      const before = new Set(all.filter((one) => one !== learner).map(idOf));
      const after = new Set(all.filter((one) => one !== old).map(idOf));
      // A step is a new term, or the first append or commit of an entry.
      const rafts = all.map((one) => runningOn(one).started.raft);
      const highest = (field: 'term' | 'lastIndex' | 'commit') =>
        Math.max(...rafts.map((raft) => raft[field]));
      const progress = () => highest('term') + highest('lastIndex') + highest('commit');
      const target = progress() + step;
      let hasCrashed = false;
      const crashWhenDue = (): void => {
        hasCrashed = progress() >= target;
        if (hasCrashed) victim.losePower();
        else cluster.timeline.after(0.1, crashWhenDue);
      };
      cluster.downtimes.set(victim, 4000);
      cluster.timeline.after(0.1, crashWhenDue);
      const replace = replacing(cluster, old, learner);
      const outcome = await replace();
      await cluster.until(12_000);
      expect(hasCrashed, `step ${step}`).toBe(true);
      expect(outcome === 'done' ? [after] : [before, after]).toContainEqual(votersOf(cluster));

      expect(await replace(), `step ${step}`).toBe('done');
      await cluster.until(3000);
      expect(votersOf(cluster)).toEqual(after);
      expect(await put(cluster, learner)).toHaveProperty('header');
    }
  });
});

it.each([1, 2, 3, 5])(
  'the leader of %d voters is replaced without an election timeout',
  async (size) => {
    const { cluster, leader, learner } = await withLearner(size);
    const beganMs = cluster.timeline.nowMs;
    expect(await replacing(cluster, leader, learner)()).toBe('done');
    expect(await put(cluster, learner)).toHaveProperty('header');
    expect(cluster.timeline.nowMs - beganMs).toBeLessThan(cluster.config.electionTimeout / 2);
  },
);

it('a learner that lags replaces nobody, even if it has nine tenths of the log', async () => {
  const { cluster, leader, members, learner } = await withLearner();
  for (let i = 0; i < 20; i++) await put(cluster, leader);
  cluster.network.isIgnored = ({ type, to }) => type === 'app' && to === idOf(learner);
  await put(cluster, leader);
  expect(String(await replacing(cluster, leader, learner)())).toMatch(
    /has only \d+ of \d+ entries/,
  );
  expect(leaderOf(cluster).name).toBe(leader.name);
  expect(votersOf(cluster)).toEqual(new Set(members.map(idOf)));
});

it.each([
  { program: "Go's etcd", entries: 0 },
  { program: 'etcd-node', entries: 3 },
])(
  'a later member that runs $program applies $entries joint entries',
  async ({ program, entries }) => {
    const { cluster, leader, learner } = await withLearner();
    expect(await replacing(cluster, leader, learner)()).toBe('done');
    await cluster.until(3000);
    for (const machine of cluster.machines) machine.kill();
    await cluster.until(15_000);
    const voters = votersOf(cluster);
    cluster.network.checksProposalTerms = (id) => voters.has(id) || program === 'etcd-node';
    const types: string[] = [];
    cluster.judge.onApplied = ({ type }) => types.push(type);
    const later = await addLearner(cluster, 4);
    expect(runningOn(later).replica.confState.learners).toEqual([idOf(later)]);
    expect(types.filter((type) => type === 'conf-change-v2')).toHaveLength(entries);
  },
);

describe.each(['leader', 'follower'])(
  'the %s of two voters remembers the removal of the other',
  (role) => {
    it.each([
      { asked: 'survivor', flushMs: 800 },
      // The removed member cannot know when the survivor's flush has ended, and allows 500 ms.
      { asked: 'removed member', flushMs: 300 },
    ])('if it loses power as soon as the $asked has responded', async ({ asked, flushMs }) => {
      const { cluster, leader, followers } = await started(SEED, SETTINGS, 2);
      const [survivor, removed] =
        role === 'leader' ? [leader, followers[0]] : [followers[0], leader];
      await cluster.until(3000);
      // This write is flushed at once, so the next periodic flush is a second away.
      await put(cluster, survivor);
      await cluster.until(200);
      survivor.disk.flushMs = flushMs;
      const outcome = await outcomeOf(
        cluster,
        asked === 'survivor' ? survivor : removed,
        (services) => services.cluster.memberRemove({ id: idOf(removed) }),
      );
      expect(outcome).toHaveProperty('header');
      cluster.downtimes.set(survivor, 3000);
      survivor.losePower();
      await cluster.until(6000);
      expect(await put(cluster, survivor)).toHaveProperty('header');
    });
  },
);
