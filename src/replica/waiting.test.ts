import { beforeEach, describe, expect, it } from 'vitest';
import { must } from '../base/assert.ts';
import { bytesFromU64 } from '../base/bytes.ts';
import { errors } from '../base/errors.ts';
import type { MemberId } from '../base/types.ts';
import { type LostProposal, lostProposalError, Proposals } from './proposals.ts';
import { ReadBarriers } from './read-barriers.ts';
import { RequestIds, Waiters } from './waiting.ts';

describe('Waiters', () => {
  it('times out each waiter at its own deadline', async () => {
    const waiters = new Waiters<string>();
    const late = waiters.add('late', 0, 100);
    const soon = waiters.add('soon', 50, 10);
    const kept = waiters.add('kept', 0, 20);
    const seen: unknown[] = [];
    const verdict = (what: string, sinceMs: number) => {
      seen.push([what, sinceMs]);
      return errors.timeout;
    };
    waiters.resolve('kept', undefined);
    await kept;
    waiters.expire(59, verdict);
    expect(seen).toEqual([]);
    waiters.expire(60, verdict);
    await expect(soon).rejects.toBe(errors.timeout);
    waiters.expire(99, verdict);
    expect(seen).toEqual([['soon', 50]]);
    waiters.expire(100, verdict);
    await expect(late).rejects.toBe(errors.timeout);
    expect(waiters.size).toBe(0);
  });
});

const data = Buffer.from('an entry');

function fakeRaft(state: 'leader' | 'follower', term: number) {
  const taken: Uint8Array[] = [];
  const propose = (bytes: Uint8Array): boolean => taken.push(bytes) > 0;
  const proposeMembership = (_kind: string, bytes: Uint8Array): boolean => propose(bytes);
  return { state, term, isTransferring: false, taken, propose, proposeMembership };
}

describe('a proposal with onlyInTerm', () => {
  it('is accepted by the leader of that term', async () => {
    const proposals = new Proposals(3, 100);
    const outcome = proposals.add(1n, { kind: 'normal', data, onlyInTerm: 3 }, 0, 10);
    const raft = fakeRaft('leader', 3);
    proposals.submitTo(raft, false);
    expect(raft.taken).toEqual([data]);
    proposals.outcomes.resolve(1n, 'done');
    await expect(outcome).resolves.toBe('done');
  });

  it.each([
    ['forwarded by a follower', fakeRaft('follower', 3)],
    ['appended in a later term', fakeRaft('leader', 5)],
  ])('fails with leaderChanged instead of being %s', async (_how, raft) => {
    const proposals = new Proposals(3, 100);
    const outcome = proposals.add(1n, { kind: 'normal', data, onlyInTerm: 3 }, 0, 10);
    const other = proposals.add(2n, { kind: 'normal', data }, 0, 10);
    proposals.submitTo(raft, false);
    expect(raft.taken).toHaveLength(1);
    expect(proposals.unaccepted).toBe(0);
    await expect(outcome).rejects.toBe(errors.leaderChanged);
    proposals.outcomes.resolve(2n, 'done');
    await expect(other).resolves.toBe('done');
  });
});

describe('a forwarded proposal whose term has ended', () => {
  function forwarded(isBound: boolean) {
    const proposals = new Proposals(3, 100);
    const outcome = proposals.add(1n, { kind: 'normal', data }, 0, 7000);
    proposals.submitTo(fakeRaft('follower', 3), isBound);
    return { proposals, outcome, next: fakeRaft('follower', 4) };
  }

  it('is retried ahead of later proposals once the log proves it lost', () => {
    const { proposals, next } = forwarded(true);
    const later = Buffer.from('later');
    void proposals.add(2n, { kind: 'normal', data: later }, 0, 7000);
    proposals.submitTo(next, true);
    expect(next.taken).toEqual([]);
    proposals.reachedTerm(4, 1000);
    proposals.submitTo(next, true);
    expect(next.taken).toEqual([data, later]);
  });

  it('is not retried if it was applied, even while its result is pending', () => {
    const { proposals, next } = forwarded(true);
    proposals.applied(1n);
    proposals.reachedTerm(4, 1000);
    proposals.submitTo(next, true);
    expect(next.taken).toEqual([]);
  });

  it.each([
    ['the former leader may pass it on', false],
    ['a snapshot may contain it', true],
  ])('fails with an unknown outcome if %s', async (_why, isBound) => {
    const { proposals, outcome, next } = forwarded(isBound);
    if (isBound) proposals.snapshotInstalled();
    proposals.reachedTerm(4, 1000);
    proposals.submitTo(next, true);
    expect(next.taken).toEqual([]);
    proposals.outcomes.expire(1099, (id) => proposals.withdraw(id) ?? errors.timeout);
    expect(proposals.outcomes.size).toBe(1);
    proposals.outcomes.expire(1100, (id) => proposals.withdraw(id) ?? errors.timeout);
    await expect(outcome).rejects.toBe(errors.timeoutDueToLeaderFail);
  });
});

it('a conf change is not proposed after an election until an entry of the new term is applied', () => {
  const proposals = new Proposals(3, 100);
  const raft = fakeRaft('follower', 4);
  void proposals.add(1n, { kind: 'conf-change', data }, 0, 7000);
  proposals.submitTo(raft, true);
  expect(raft.taken).toEqual([]);
  proposals.reachedTerm(4, 0);
  proposals.submitTo(raft, true);
  expect(raft.taken).toEqual([data]);
});

let told: string[];
let reads: ReadBarriers;
let nextId: bigint;
let nowMs: number;

beforeEach(() => {
  told = [];
  nextId = 10n;
  nowMs = 0;
  reads = new ReadBarriers({ next: () => nextId++ }, 1200, {
    readIndexRetried: (id, ms) => told.push(`retried ${id} after ${ms}`),
    readIndexTimedOut: () => told.push('timed out'),
    readIndexOutdated: (id) => told.push(`outdated ${id}`),
    readIndexFailed: () => told.push('failed'),
  });
});

/** Advances the time to `ms`, with a turn every 100 ms. */
function until(ms: number): void {
  while (nowMs < ms) {
    nowMs += 100;
    reads.open(nowMs);
    reads.expire(nowMs);
  }
}

describe('ReadBarriers', () => {
  it('retries ReadIndex every 500 ms until the timeout, and reports each retry', async () => {
    const read = reads.join(nowMs);
    reads.open(nowMs);
    until(400);
    expect(told).toEqual([]);
    until(500);
    expect(told).toEqual(['retried 10 after 500']);
    until(1000);
    expect(told).toEqual(['retried 10 after 500', 'retried 11 after 500']);
    until(1200);
    expect(told.at(-1)).toBe('timed out');
    await expect(read).rejects.toBe(errors.timeout);
  });

  it('accepts the response to the original ReadIndex request or to any retry, and reports late responses', async () => {
    const read = reads.join(nowMs);
    reads.open(nowMs);
    until(500);
    reads.confirm(bytesFromU64(10n), 3, nowMs);
    reads.release(3);
    await read;
    told.length = 0;
    reads.confirm(bytesFromU64(11n), 3, nowMs);
    expect(told).toEqual(['outdated 11']);
  });

  it('reports no ReadIndex timeout if only apply is slow', async () => {
    const read = reads.join(nowMs);
    reads.open(nowMs);
    reads.confirm(bytesFromU64(10n), 9, nowMs);
    until(1200);
    await expect(read).rejects.toBe(errors.timeout);
    expect(told).toEqual([]);
  });

  it('retries immediately after a leader change, with one request for all reads', async () => {
    const waiting = [1, 2, 3].map(() => {
      const read = reads.join(nowMs);
      reads.open(nowMs);
      return read;
    });
    expect(reads.open(nowMs)).toBeNull();
    reads.leaderChanged();
    reads.confirm(must(reads.open(nowMs), 'a request is due'), 3, nowMs);
    reads.release(3);
    await Promise.all(waiting);
    expect(told).toEqual(['failed']);
  });

  it('does not confirm a read by the response to an earlier request', async () => {
    const first = reads.join(nowMs);
    const context = must(reads.open(nowMs), 'a request is due');
    const second = reads.join(nowMs);
    reads.open(nowMs);
    reads.confirm(context, 3, nowMs);
    reads.release(3);
    await first;
    until(1200);
    await expect(second).rejects.toBe(errors.timeout);
  });

  it('retries twice a second, however many reads wait', () => {
    for (; nowMs <= 1000; nowMs++) {
      void reads.join(nowMs);
      reads.open(nowMs);
    }
    expect(told).toHaveLength(2);
  });
});

const [SELF, OTHER, THIRD] = [1n, 2n, 3n] as MemberId[] as [MemberId, MemberId, MemberId];

function verdict(lost: Partial<LostProposal>) {
  return lostProposalError({
    sinceMs: 5000,
    electedMs: 1000,
    electionTimeoutMs: 1000,
    self: SELF,
    lead: SELF,
    members: [SELF, OTHER, THIRD],
    activeSinceMs: () => 0,
    ...lost,
  });
}

describe('the timeout error of a lost proposal', () => {
  it('is "leader failure" shortly before an election', () => {
    expect(verdict({ electedMs: 5001 })).toBe(errors.timeoutDueToLeaderFail);
    expect(verdict({ electedMs: 6999 })).toBe(errors.timeoutDueToLeaderFail);
    expect(verdict({ electedMs: 7000 })).toBe(errors.timeout);
    expect(verdict({ electedMs: 5000 })).toBe(errors.timeout);
  });

  it('is "connection lost" on a leader that was disconnected from its quorum', () => {
    const onlyOther = (id: MemberId) => (id === OTHER ? 4000 : null);
    expect(verdict({ activeSinceMs: onlyOther })).toBe(errors.timeout);
    expect(verdict({ activeSinceMs: () => 5001 })).toBe(errors.timeoutDueToConnectionLost);
    expect(verdict({ activeSinceMs: () => null })).toBe(errors.timeoutDueToConnectionLost);
  });

  it('is "connection lost" on a follower that was disconnected from the leader', () => {
    const since = (ms: number | null) => (id: MemberId) => (id === OTHER ? ms : null);
    expect(verdict({ lead: OTHER, activeSinceMs: since(5000) })).toBe(errors.timeout);
    expect(verdict({ lead: OTHER, activeSinceMs: since(5001) })).toBe(
      errors.timeoutDueToConnectionLost,
    );
    expect(verdict({ lead: OTHER, activeSinceMs: since(null) })).toBe(
      errors.timeoutDueToConnectionLost,
    );
  });

  it('is a plain timeout if there is no leader', () => {
    expect(verdict({ lead: null, activeSinceMs: () => null })).toBe(errors.timeout);
  });
});

const MEMBER = 0x7628_9e71_d043_4b15n as MemberId;
const NOW_MS = 1_700_000_000_000;

describe('request ids', () => {
  it('begin with the low bits of the member ID, followed by a timestamp', () => {
    const ids = new RequestIds(MEMBER, NOW_MS);
    const first = ids.next();
    expect(first >> 48n).toBe(0x4b15n);
    expect(first & 0xffff_ffff_ffffn).toBe(((BigInt(NOW_MS) & 0xff_ffff_ffffn) << 8n) + 1n);
    expect(ids.next()).toBe(first + 1n);
  });

  it('are not reused after a restart', () => {
    const before = new RequestIds(MEMBER, NOW_MS);
    let last = 0n;
    for (let i = 0; i < 1000; i++) last = before.next();
    // Each millisecond allows 256 IDs, which exceeds a member's request rate.
    expect(new RequestIds(MEMBER, NOW_MS + 4).next() > last).toBe(true);
  });

  it('are positive 63-bit numbers for leases', () => {
    const high = new RequestIds(0xffffn as MemberId, NOW_MS);
    expect(high.next() >= 1n << 63n).toBe(true);
    const lease = high.nextLease();
    expect(lease > 0n && lease < 1n << 63n).toBe(true);
  });
});
