import { beforeEach, describe, expect, it } from 'vitest';
import { FakeCluster, memberId, recordedLog } from '../../test/support/fake-cluster.ts';
import { HandClock } from '../../test/support/hand-clock.ts';
import { errors } from '../base/errors.ts';
import { createLeaderTransfer, type LeaderTransfer } from './leader.ts';

let cluster: FakeCluster;
let lines: Record<string, unknown>[];
let clock: HandClock;

beforeEach(async () => {
  cluster = await FakeCluster.of(3, 1);
  clock = new HandClock();
});

function transfer(): LeaderTransfer {
  const recorded = recordedLog();
  lines = recorded.lines;
  return createLeaderTransfer({
    replica: cluster,
    clock,
    log: recorded.log,
    electionTimeoutMs: 1000,
    heartbeatMs: 100,
  });
}

describe('leadership transfer', () => {
  it('logs its start and finish', async () => {
    cluster.transfer = () => clock.advance(12);
    await transfer().moveLeader(memberId(2));
    expect(cluster.transferred).toEqual([2n]);
    expect(lines).toEqual([
      {
        level: 'info',
        msg: 'leadership transfer starting',
        'local-member-id': '1',
        'current-leader-member-id': '1',
        'transferee-member-id': '2',
      },
      {
        level: 'info',
        msg: 'leadership transfer finished',
        'local-member-id': '1',
        'old-leader-member-id': '1',
        'new-leader-member-id': '2',
        took: '12ms',
      },
    ]);
  });

  it('checks that this member is the leader, then that the transferee is a voter', async () => {
    await expect(transfer().moveLeader(memberId(4))).rejects.toBe(errors.badLeaderTransferee);
    await expect(transfer().moveLeader(memberId(9))).rejects.toBe(errors.badLeaderTransferee);
    cluster.lead = memberId(2);
    await expect(transfer().moveLeader(memberId(9))).rejects.toBe(errors.notLeader);
    cluster.lead = null;
    await expect(transfer().moveLeader(memberId(2))).rejects.toBe(errors.notLeader);
    expect(cluster.transferred).toEqual([]);
  });

  it('rejects on timeout', async () => {
    cluster.transfer = () => Promise.reject(errors.timeoutLeaderTransfer);
    await expect(transfer().moveLeader(memberId(2))).rejects.toBe(errors.timeoutLeaderTransfer);
    expect(lines.map(({ msg }) => msg)).toEqual(['leadership transfer starting']);
  });
});

describe('leadership transfer at shutdown', () => {
  it('picks the voter that has been connected longest', async () => {
    cluster.active.set(memberId(2), 500);
    cluster.active.set(memberId(3), 400);
    cluster.active.set(memberId(4), 100);
    await transfer().transferBeforeStop();
    expect(cluster.transferred).toEqual([3n]);
  });

  it('skips disconnected voters', async () => {
    cluster.active.delete(memberId(2));
    await transfer().transferBeforeStop();
    expect(cluster.transferred).toEqual([3n]);
    cluster.lead = memberId(1);
    cluster.active.delete(memberId(3));
    await expect(transfer().transferBeforeStop()).rejects.toBe(errors.unhealthy);
  });

  it('waits 100 ms after the transfer for late writes if a Go etcd member is connected', async () => {
    cluster.runsEtcd.add(memberId(3));
    let isDone = false;
    const stopping = transfer()
      .transferBeforeStop()
      .then(() => (isDone = true));
    await clock.settle();
    await clock.advance(99);
    expect([cluster.transferred, isDone]).toEqual([[2n], false]);
    await clock.advance(1);
    await stopping;

    cluster.lead = memberId(1);
    cluster.active.delete(memberId(3));
    await transfer().transferBeforeStop();
    expect(cluster.transferred).toEqual([2n, 2n]);
  });

  it('is skipped on a follower', async () => {
    cluster.lead = memberId(3);
    await transfer().transferBeforeStop();
    cluster.lead = null;
    const first = lines;
    await transfer().transferBeforeStop();
    expect([...first, ...lines]).toEqual([
      {
        level: 'info',
        msg: 'skipped leadership transfer; local server is not leader',
        'local-member-id': '1',
        'current-leader-member-id': '3',
      },
      expect.objectContaining({ 'current-leader-member-id': '0' }),
    ]);
    expect(cluster.transferred).toEqual([]);
  });

  it('is skipped for a single voter', async () => {
    cluster = await FakeCluster.of(1, 1);
    await transfer().transferBeforeStop();
    expect(lines).toMatchObject([
      { msg: 'skipped leadership transfer for single voting member cluster' },
    ]);
    expect(cluster.transferred).toEqual([]);
  });
});
