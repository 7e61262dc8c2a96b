import { beforeEach, describe, expect, it } from 'vitest';
import { FakeCluster, memberId, recordedLog } from '../../test/support/fake-cluster.ts';
import { errors } from '../base/errors.ts';
import {
  type ChangeMembers,
  createJointChanges,
  MemberChanges,
  type MemberStep,
} from './member-changes.ts';

let cluster: FakeCluster;
let asked: string[];
let knows: (url: string) => Promise<boolean>;
let lines: Record<string, unknown>[];

beforeEach(async () => {
  cluster = await FakeCluster.of(3, 1);
  asked = [];
  knows = () => Promise.resolve(true);
});

function joint(strict = true): ChangeMembers {
  const { log, lines: recorded } = recordedLog();
  lines = recorded;
  const clock = { now: () => 1_700_000_000_000, monotonic: () => 60_000 };
  return createJointChanges({
    replica: cluster,
    changes: new MemberChanges({ replica: cluster, strict, clock, log }),
    peers: {
      async version(url) {
        asked.push(url);
        const own = { server: '3.7.1', cluster: '3.7.0' };
        // Members without support omit the field.
        return (await knows(url)) ? { ...own, jointChanges: true } : own;
      },
    },
    requestTimeoutMs: 7000,
    log,
  });
}

const add = (port: number, isLearner = false): MemberStep => {
  return { add: [`http://127.0.0.1:${port}`], isLearner };
};
const remove = (id: number): MemberStep => ({ remove: memberId(id) });
const promote = (id: number): MemberStep => ({ promote: memberId(id) });
const disconnect = (...ids: number[]): void => {
  for (const id of ids) cluster.active.delete(memberId(id));
};

describe('joint membership changes', () => {
  it('are proposed as one log entry, and apply atomically', async () => {
    const members = await joint()([remove(3), promote(4), add(5000)]);
    expect(cluster.joint).toEqual(['conf-change-v2 auto']);
    expect(members.filter(({ isLearner }) => isLearner)).toEqual([]);
    const urls = members.flatMap(({ peerUrls }) => peerUrls).sort();
    const kept = [1, 2, 4].map((id) => `http://127.0.0.1:${10_000 + id}`);
    expect(urls).toEqual([...kept, 'http://127.0.0.1:5000'].sort());
    expect(lines.at(-1)).toMatchObject({
      msg: 'applied a joint configuration change through raft',
      'local-member-id': '1',
    });
  });

  it('require every member to support joint consensus', async () => {
    await joint()([remove(3), promote(4)]);
    expect(asked.sort()).toEqual([2, 3, 4].map((id) => `http://127.0.0.1:${10_000 + id}`));
    cluster = await FakeCluster.of(3, 1);
    knows = async (url) => !url.endsWith('10003');
    await expect(joint()([remove(3), promote(4)])).rejects.toBe(errors.notCapable);
    knows = (url) => (url.endsWith('10002') ? Promise.reject(new Error('down')) : knowsAll());
    await expect(joint(false)([remove(3), promote(4)])).rejects.toBe(errors.notCapable);
    expect(lines).toMatchObject([{ level: 'warn', 'remote-member-id': '2', error: 'down' }]);
    expect(cluster.joint).toEqual([]);
  });

  it('propose nothing for an empty list', async () => {
    expect(await joint()([])).toHaveLength(4);
    expect(cluster.joint).toEqual([]);
  });

  it('require a quorum of the new voters to be started and connected', async () => {
    await expect(joint()([add(5000), add(5001), add(5002), add(5003)])).rejects.toBe(
      errors.memberNotEnoughStarted,
    );
    await joint()([add(5000), add(5001)]);
    cluster = await FakeCluster.of(3, 1);
    disconnect(2);
    await expect(joint()([add(5000), add(5001)])).rejects.toBe(errors.unhealthy);
    // A member that is down can be removed.
    await joint()([remove(2), promote(4)]);
    expect(cluster.joint).toHaveLength(1);
  });

  it('count neither removed nor unstarted voters towards that quorum', async () => {
    disconnect(2);
    await expect(joint()([remove(3), add(5000)])).rejects.toBe(errors.unhealthy);
    cluster = await FakeCluster.of(2);
    cluster.add({ id: memberId(3), name: '' });
    await expect(joint()([remove(2)])).rejects.toBe(errors.memberNotEnoughStarted);
  });

  it('never remove all voters', async () => {
    const all = [remove(1), remove(2), remove(3)];
    await expect(joint()(all)).rejects.toBe(errors.memberNotEnoughStarted);
  });

  it('may replace a majority of voters only with running members, even without --strict-reconfig-check', async () => {
    const steps = [add(5000), remove(1), remove(2)];
    await expect(joint(false)(steps)).rejects.toBe(errors.memberNotEnoughStarted);
    expect(cluster.joint).toEqual([]);
    expect(await joint(false)([...steps, promote(4)])).toHaveLength(3);
  });

  it('report a timeout only if the running members could have completed them', async () => {
    cluster.whenMembersSettled = () => Promise.reject(errors.timeout);
    await expect(joint()([remove(3), promote(4)])).rejects.toBe(errors.timeout);
    expect(await joint(false)([remove(2), add(5000), add(5001)])).toHaveLength(4);
  });

  it('validate each step before proposing', async () => {
    await expect(joint()([remove(3), { add: [] }])).rejects.toBe(errors.memberBadUrls);
    await expect(joint()([remove(3), promote(9)])).rejects.toBe(errors.memberNotFound);
    cluster.match.set(memberId(4), 10);
    await expect(joint()([remove(3), promote(4)])).rejects.toBe(errors.learnerNotReady);
    cluster.lead = memberId(2);
    await expect(joint()([remove(3), promote(4)])).rejects.toBe(errors.notLeader);
    expect(asked).toEqual([]);
  });

  it('fail as a whole if the entry is rejected on apply', async () => {
    await expect(joint()([remove(3), remove(9)])).rejects.toBe(errors.memberNotFound);
    const clash = [remove(3), add(10_002)];
    await expect(joint()(clash)).rejects.toBe(errors.peerUrlExist);
    expect(cluster.members.list()).toHaveLength(4);
    // An added member may reuse the URL of a removed one.
    await joint()([remove(3), add(10_003)]);
  });
});

function knowsAll(): Promise<boolean> {
  return Promise.resolve(true);
}
