// Tests the small parts that the replica's loop calls, with fakes for what they act on.

import { describe, expect, it } from 'vitest';
import { DEAF } from '../../test/support/deaf.ts';
import { settle } from '../../test/support/gate.ts';
import { HandClock } from '../../test/support/hand-clock.ts';
import { MemoryRows } from '../../test/support/memory-rows.ts';
import { errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { keyFromText, type LeaseId, type MemberId } from '../base/types.ts';
import { Lessor } from '../lease/lessor.ts';
import type { CompactionProgress } from '../mvcc/compaction.ts';
import { EMPTY_CONF_STATE } from '../raft/membership.ts';
import { CompactionRunner } from './apply/compaction-runner.ts';
import { FirstElection } from './first-election.ts';
import { LeaseClock, LeaseKeeper } from './lease/lease-keeper.ts';
import { PeerList } from './peer-list.ts';

const ids = (...list: number[]) => list.map((id) => BigInt(id) as MemberId);

describe('the first election', () => {
  /**
   * Calls `maybeAdvanceTicks` as member 2 once for each situation, and returns how often it has
   * ticked Raft and campaigned.
   */
  function advanced(...situations: { voters?: number[]; active?: number[]; raft?: object }[]) {
    const election = new FirstElection(10);
    const calls = { ticks: 0, campaigns: 0 };
    for (const { voters = [2, 3, 4], active = [3], raft } of situations) {
      const usual = { id: 2n, lead: null, term: 1, lastIndex: voters.length };
      const methods = { tick: () => calls.ticks++, campaign: () => calls.campaigns++ };
      const peers = { activeSinceMs: (id: MemberId) => (active.includes(Number(id)) ? 0 : null) };
      election.maybeAdvanceTicks(
        { ...usual, ...methods, ...raft } as never,
        peers as never,
        ids(...voters),
      );
    }
    return [calls.ticks, calls.campaigns];
  }

  it.each([
    [
      'is started at once, and only once, by the member with the lowest ID in a new cluster',
      [{}, {}],
      [8, 1],
    ],
    ['is started at once by the lower ID in a cluster of two', [{ voters: [2, 3] }], [8, 1]],
    [
      'gets a shorter timeout, but no immediate campaign, if another voter has a lower ID',
      [{ voters: [1, 2, 3] }],
      [8, 0],
    ],
    [
      'gets a shorter timeout, but no immediate campaign, after term 1',
      [{ raft: { term: 2 } }],
      [8, 0],
    ],
    [
      'gets a shorter timeout, but no immediate campaign, if the log has grown since bootstrap',
      [{ raft: { lastIndex: 4 } }],
      [8, 0],
    ],
    ['is not sped up for a single voter', [{ voters: [2] }], [0, 0]],
    ['is not sped up if only half of the voters are connected', [{ voters: [2, 3, 4, 5] }], [0, 0]],
    ['is sped up once a quorum is connected', [{ active: [] }, {}], [8, 1]],
    ['is not sped up once a leader has been known', [{ raft: { lead: 3n } }, {}], [0, 0]],
  ])('%s', (_, situations, expected) => {
    expect(advanced(...situations)).toEqual(expected);
  });
});

it('the lease clock counts only part of a long stall, and does not advance while it is stopped', () => {
  let [nowMs, isStopped] = [1000, false];
  const clock = new LeaseClock({ monotonic: () => nowMs }, 300, () => isStopped);
  const readAfter = (ms: number) => {
    nowMs += ms;
    return clock.monotonic();
  };
  expect([readAfter(100), readAfter(5000)]).toEqual([1100, 1400]);
  isStopped = true;
  expect(readAfter(100)).toBe(1400);
  isStopped = false;
  expect(readAfter(50)).toBe(1450);
});

describe('the lease keeper', () => {
  /** The leases of 1 s expire at 2 s, because a promotion adds the election timeout. */
  function keeping(count: number) {
    let nowMs = 0;
    const lessor = new Lessor({ rows: new MemoryRows(), minTtlSeconds: 1 });
    for (let id = 1; id <= count; id++) lessor.grant(BigInt(id) as LeaseId, 1);
    const calls: { resolve(): void; reject(): void }[] = [];
    const revoke = () => new Promise<void>((resolve, reject) => calls.push({ resolve, reject }));
    const keeper = new LeaseKeeper({ monotonic: () => nowMs }, 1000, revoke);
    keeper.promote(lessor, 2);
    const callsAt = (ms: number) => {
      nowMs = ms;
      keeper.revokeExpired();
      return calls.length;
    };
    return { keeper, lessor, calls, callsAt };
  }

  it('revokes a lease 250 ms after it expires, and retries 750 ms after a failure', async () => {
    const { keeper, lessor, calls, callsAt } = keeping(1);
    expect(callsAt(2249)).toBe(0);
    keeper.promote(lessor, 2);
    expect(callsAt(2250)).toBe(1);
    calls[0]?.reject();
    await settle();
    expect([callsAt(2999), callsAt(3000)]).toEqual([1, 2]);
  });

  it('restarts lease TTLs in a new term, and revokes no lease once it is demoted', () => {
    const { keeper, lessor, callsAt } = keeping(1);
    callsAt(1000);
    keeper.promote(lessor, 3);
    expect(callsAt(3249)).toBe(0);
    keeper.demote();
    expect([lessor.isPrimary, callsAt(9000)]).toEqual([false, 0]);
  });

  it('at its concurrency limit starts the next revocation at once after a success, but defers it after a failure', async () => {
    const slots = 16;
    const { calls, callsAt } = keeping(slots + 5);
    expect(callsAt(2250)).toBe(slots);
    calls[0]?.resolve();
    calls[1]?.reject();
    await settle();
    expect([calls.length, callsAt(2250)]).toEqual([slots + 1, slots + 2]);
  });

  it('starts two revocations for each millisecond that the oldest has waited, up to its limit', () => {
    const { lessor, callsAt } = keeping(0);
    for (let id = 1n; id <= 3000; id++) lessor.grant(id as LeaseId, 2);
    const counts = [2250, 2255, 2350, 9000].map((ms) => callsAt(ms));
    expect(counts).toEqual([16, 16, 200, limits.leaseRevokesInflightMax]);
  });

  it('starts fewer revocations of leases with many keys', () => {
    const { lessor, callsAt } = keeping(100);
    for (const id of lessor.leases()) {
      for (let i = 0; i < 320; i++) lessor.attach(id, keyFromText(`${id}/${i}`));
    }
    expect([2250, 2300, 2470].map((ms) => callsAt(ms))).toEqual([16, 16, 40]);
  });
});

describe('the peer list', () => {
  function newPeerList() {
    const clock = new HandClock();
    const calls = { members: [] as unknown[], removals: 0 };
    const setMembers = (members: readonly { id: MemberId }[], gone: ReadonlySet<MemberId>) => {
      calls.members = [members.map(({ id }) => id), [...gone]];
    };
    const peerList = new PeerList(
      1n as MemberId,
      { setMembers },
      { clock, onRemoved: () => calls.removals++ },
    );
    /** Member 2 is current. Of the leaving voters, the URLs of member 4 are unknown. */
    const update = ({ removed = ids(), leaving = ids(), votersOutgoing = ids() }) =>
      peerList.update({
        members: { removed: () => new Set(removed), list: () => [{ id: 2n }] },
        leaving: {
          has: (id: MemberId) => leaving.includes(id),
          list: leaving.map((id) => ({ id, peerUrls: id === 4n ? [] : ['url'] })),
        },
        confState: { ...EMPTY_CONF_STATE, votersOutgoing },
      } as never);
    const settled = () =>
      peerList.whenSettled(100).then(
        () => 'settled',
        (error) => error,
      );
    return { peerList, clock, calls, update, settled };
  }

  it('keeps the addresses of voters that a joint change is still removing, and drops other removed members', () => {
    const { calls, update } = newPeerList();
    update({ removed: ids(3, 4, 5), leaving: ids(3, 4) });
    expect(calls.members).toEqual([ids(2, 3), ids(5)]);
  });

  it.each([{ votersOutgoing: ids(2) }, { leaving: ids(3) }])(
    'blocks callers that wait for a stable membership while voters are being removed (state: %o)',
    async (state) => {
      const { peerList, clock, update, settled } = newPeerList();
      expect(await settled()).toBe('settled');
      update(state);
      const first = settled();
      await clock.advance(50);
      const second = settled();
      update(state);
      peerList.expire(100);
      update({});
      expect([await first, await second]).toEqual([errors.timeout, 'settled']);
    },
  );

  it('rejects waiting callers once it is stopped', async () => {
    const { peerList, update, settled } = newPeerList();
    update({ leaving: ids(3) });
    const before = settled();
    peerList.stop();
    expect([await before, await settled()]).toEqual([errors.stopped, errors.stopped]);
  });

  it('reports the removal of the local member once, after a delay of one second', async () => {
    const { peerList, clock, calls, update, settled } = newPeerList();
    update({ removed: ids(1), leaving: ids(1) });
    const before = settled();
    peerList.expire(0);
    update({ removed: ids(1), leaving: ids(3) });
    expect([await before, await settled()]).toEqual(['settled', 'settled']);
    await clock.advance(500);
    peerList.removed();
    const removals = [999, 1000, 5000].map((nowMs) => {
      peerList.expire(nowMs);
      return calls.removals;
    });
    expect(removals).toEqual([0, 1, 1]);
  });
});

describe('the compaction runner', () => {
  function newRunner(observer = DEAF.compactions) {
    const clock = new HandClock();
    const stop = new AbortController();
    const failures: unknown[] = [];
    const runs: {
      signal: AbortSignal;
      progress: CompactionProgress;
      resolve(): void;
      reject(error: unknown): void;
    }[] = [];
    const store = {
      compactionPending: true,
      runCompaction: (_: unknown, signal: AbortSignal, progress: CompactionProgress) =>
        new Promise<void>((resolve, reject) => runs.push({ signal, progress, resolve, reject })),
    };
    const failed = (error: unknown) => failures.push(error);
    const runner = new CompactionRunner({
      clock,
      pauseMs: 10,
      stopping: stop.signal,
      observer,
      failed,
    });
    const start = () => runner.start(store as never);
    start();
    return { runner, clock, stop, store, runs, failures, start };
  }

  it('runs one compaction at a time, and starts the next if one is pending', async () => {
    const { store, runs, start } = newRunner();
    start();
    runs[0]?.resolve();
    await settle();
    store.compactionPending = false;
    runs[1]?.resolve();
    await settle();
    expect(runs).toHaveLength(2);
  });

  it('resumes an aborted compaction only when started again, and never after shutdown', async () => {
    const { runner, stop, runs, start } = newRunner();
    const stopped = runner.stop();
    runs[0]?.resolve();
    await stopped;
    expect(runs.map(({ signal }) => signal.aborted)).toEqual([true]);
    start();
    stop.abort('stopped');
    runs[1]?.resolve();
    await settle();
    start();
    expect(runs.slice(1).map(({ signal }) => signal.reason)).toEqual(['stopped']);
  });

  it('retries ten seconds after a corruption error, and reports other errors', async () => {
    const { clock, runs, failures, start } = newRunner();
    runs[0]?.reject({ kind: 'corrupt' });
    await settle();
    await clock.advance(9999);
    expect(runs).toHaveLength(1);
    await clock.advance(1);
    runs[1]?.reject('full');
    await settle();
    expect([runs.length, failures]).toEqual([2, ['full']]);
    start();
    expect(runs).toHaveLength(3);
  });

  it('reports the durations of the index phase, each batch and the backend phase', () => {
    const times: number[] = [];
    const note = (ms: number) => times.push(ms);
    const { clock, runs } = newRunner({
      began() {},
      indexTrimmed: note,
      batchCompacted: note,
      finished: (_, ms) => note(ms),
    });
    clock.stall(100);
    clock.msPerLook = 7;
    const progress = runs[0]?.progress;
    progress?.began(5);
    progress?.indexTrimmed();
    progress?.batchCompacted();
    progress?.finished({} as never);
    expect(times).toEqual([7, 7, 14]);
  });
});
