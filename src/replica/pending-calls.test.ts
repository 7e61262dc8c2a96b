// What becomes of proposals and reads whose leader changes, is unreachable or hands over.

import { describe, expect, it } from 'vitest';
import { DEAF } from '../../test/support/deaf.ts';
import { settle } from '../../test/support/gate.ts';
import { must } from '../base/assert.ts';
import { errors } from '../base/errors.ts';
import type { MemberId } from '../base/types.ts';
import { type Conditions, lostProposalError, Proposals } from './proposals.ts';
import { ReadBarriers } from './read-barriers.ts';
import { RequestIds, Waiters } from './waiting.ts';

function newCaller(more = {}) {
  return { cancelled: false, ...more };
}

/** Returns a function that tells how the promise has settled so far. */
function watched(promise: Promise<unknown>): () => Promise<unknown> {
  let outcome: unknown = 'pending';
  promise.then(
    () => (outcome = 'resolved'),
    (error) => (outcome = error),
  );
  return () => settle().then(() => outcome);
}

describe('a proposal', () => {
  function proposed(
    conditions: Conditions = {},
    rescuesWrites = true,
    kind: 'normal' | 'conf-change' = 'normal',
  ) {
    const proposals = new Proposals(3, 100, rescuesWrites);
    const outcome = watched(
      proposals.add(1n, { kind, data: Uint8Array.of(1), ...conditions }, 10, 5000),
    );
    /** Returns whether Raft got the proposal. */
    const submit = (raft = {}, isBound = false) => {
      let isTaken = false;
      const propose = () => (isTaken = true);
      const usual = { state: 'follower', term: 3, isTransferring: false } as const;
      proposals.submitTo({ ...usual, propose, proposeMembership: propose, ...raft }, isBound);
      return isTaken;
    };
    const expire = (nowMs: number) => {
      proposals.outcomes.expire(nowMs, (id) => proposals.withdraw(id) ?? errors.timeout);
      return outcome();
    };
    return { proposals, outcome, submit, expire };
  }

  it('of a cancelled caller is not submitted to Raft, unless the caller has keepsWrites set', async () => {
    const { proposals, submit, expire } = proposed({ caller: newCaller({ cancelled: true }) });
    expect(submit()).toBe(false);
    expect([await expire(10), proposals.unaccepted]).toEqual([errors.contextCanceled, 0]);
    expect(proposed({ caller: newCaller({ cancelled: true, keepsWrites: true }) }).submit()).toBe(
      true,
    );
  });

  it.each([{ state: 'follower' }, { state: 'leader', term: 4 }])(
    'with onlyInTerm: 3 fails with leaderChanged unless the member leads term 3 (Raft status: %o)',
    async (raft) => {
      const { submit, outcome } = proposed({ onlyInTerm: 3 });
      expect([submit(raft), await outcome()]).toEqual([false, errors.leaderChanged]);
    },
  );

  it('waits until a leadership transfer ends, but is dropped when behaving as etcd', async () => {
    for (const conditions of [{}, { caller: newCaller() }]) {
      const { submit } = proposed(conditions);
      expect([submit({ isTransferring: true }), submit()]).toEqual([false, true]);
    }
    const asEtcd = proposed({}, false);
    asEtcd.submit({ isTransferring: true });
    expect([await asEtcd.outcome(), asEtcd.submit()]).toEqual([errors.proposalDropped, false]);
  });

  it('that was never sent fails with timeout if the leader was unreachable, and otherwise with deadlineExceeded', async () => {
    const [queued, withheld] = [proposed(), proposed()];
    withheld.proposals.withhold(10);
    expect(await queued.expire(5010)).toBe(errors.deadlineExceeded);
    expect(await withheld.expire(5010)).toBe(errors.timeout);
  });

  it('that was lost in a leader change is retried only once, even if two new terms have begun', () => {
    for (const conditions of [{}, { caller: newCaller() }]) {
      const { proposals, submit } = proposed(conditions);
      submit({}, true);
      for (const term of [4, 5]) proposals.reachedTerm(term, 20);
      expect([submit({ term: 5 }), submit({ term: 5 })]).toEqual([true, false]);
    }
  });

  it('from the previous term blocks newer proposals while its outcome is unknown', () => {
    const { proposals, submit } = proposed();
    submit({ term: 4 }, true);
    proposals.reachedTerm(4, 20);
    void proposals.add(2n, { kind: 'normal', data: Uint8Array.of(2) }, 20, 5000);
    expect(submit({ term: 5 }, true)).toBe(false);
  });

  it('does not block later proposals once it is applied', () => {
    const { proposals, submit } = proposed();
    submit({}, true);
    proposals.applied(1n);
    void proposals.add(2n, { kind: 'normal', data: Uint8Array.of(2) }, 20, 5000);
    expect(submit({ term: 4 }, true)).toBe(true);
  });

  it('lost in an election fails after the grace period, or at its timeout when behaving as etcd', async () => {
    const [own, asEtcd] = [proposed(), proposed({}, false)];
    for (const { proposals, submit } of [own, asEtcd]) {
      submit();
      proposals.reachedTerm(4, 20);
    }
    expect([await own.expire(119), await own.expire(120)]).toEqual([
      'pending',
      errors.timeoutDueToLeaderFail,
    ]);
    expect([await asEtcd.expire(5009), await asEtcd.expire(5010)]).toEqual([
      'pending',
      errors.timeout,
    ]);
  });

  it('of a conf change does not wait for a new leader when behaving as etcd', () => {
    expect(proposed({}, false, 'conf-change').submit({ term: 4 })).toBe(true);
  });

  it.each([
    ['a leader that reached half of four', 1n, [2n], errors.timeoutDueToConnectionLost],
    ['a leader that reached three of four', 1n, [2n, 3n], errors.timeout],
    ['a follower that reached only the leader', 2n, [2n], errors.timeout],
  ])(
    'that is lost fails with a plain or "connection lost" timeout, according to the connectivity of %s',
    (_, lead, reached, error) => {
      const times = { sinceMs: 100, electedMs: 0, electionTimeoutMs: 10 };
      const members = [1n, 2n, 3n, 4n] as MemberId[];
      const activeSinceMs = (id: MemberId) => (reached.includes(id) ? 100 : null);
      const ids = { self: 1n as MemberId, lead: lead as MemberId, members };
      expect(lostProposalError({ ...times, ...ids, activeSinceMs })).toBe(error);
    },
  );
});

describe('a linearizable read', () => {
  function newReads(followsNewLeader?: boolean) {
    const events: string[] = [];
    const observer = {
      ...DEAF,
      readIndexRetried: () => events.push('retried'),
      readIndexFailed: () => events.push('failed'),
      readIndexOutdated: () => events.push('outdated'),
    };
    const reads = new ReadBarriers(
      new RequestIds(1n as MemberId, 0),
      5000,
      observer,
      followsNewLeader,
    );
    return { reads, events, open: (nowMs: number) => must(reads.open(nowMs), 'a request is due') };
  }

  it('shares one promise with the other reads of its batch, and stays pending until its index is applied', async () => {
    const { reads, open } = newReads();
    expect(reads.oldestMs).toBe(Number.POSITIVE_INFINITY);
    const read = reads.join(7);
    expect(reads.join(8)).toBe(read);
    expect(reads.oldestMs).toBe(7);
    const outcome = watched(read);
    reads.confirm(open(8), 5, 8);
    reads.release(4);
    expect(await outcome()).toBe('pending');
    reads.rejectAll(errors.stopped);
    expect(await outcome()).toBe(errors.stopped);
  });

  it.each([
    [undefined, 'resolved'],
    [false, errors.leaderChanged],
  ])(
    'fails on a leader change only if followsNewLeader is false (followsNewLeader=%s)',
    async (follows, expected) => {
      const { reads, open } = newReads(follows);
      const [early, late] = [newCaller(), newCaller()];
      const confirmed = watched(reads.join(0, early));
      reads.confirm(open(0), 5, 0);
      const waiting = [late, { cancelled: false }, undefined].map((caller) =>
        watched(reads.join(1, caller)),
      );
      open(1);
      reads.leaderChanged();
      reads.leaderChanged();
      reads.confirm(open(2), 5, 2);
      reads.release(5);
      const outcomes = await Promise.all([confirmed, ...waiting].map((outcome) => outcome()));
      expect(outcomes).toEqual(['resolved', expected, expected, 'resolved']);
    },
  );

  it('is counted as failed on a leader change only if its ReadIndex request was already sent', () => {
    const { reads, events, open } = newReads();
    void reads.join(0);
    reads.leaderChanged();
    expect(events).toEqual([]);
    open(0);
    reads.leaderChanged();
    expect(events).toEqual(['failed']);
  });

  it('postpones its ReadIndex retry when the response to an earlier read arrives', async () => {
    const { reads, events, open } = newReads();
    void reads.join(0);
    const first = open(0);
    const outcome = watched(reads.join(100));
    const second = open(100);
    reads.confirm(first, 5, 400);
    expect(reads.open(899)).toBeNull();
    open(900);
    reads.confirm(first, 5, 900);
    reads.confirm(second, 6, 900);
    reads.release(6);
    expect([await outcome(), events]).toEqual(['resolved', ['retried', 'outdated']]);
  });
});

it('Waiters reports the start time of each waiter and of the oldest waiter', async () => {
  const waiters = new Waiters<string>();
  const outcome = watched(waiters.add('a', 7, 100));
  expect([waiters.sinceMs('a'), waiters.sinceMs('b'), waiters.oldestMs]).toEqual([7, null, 7]);
  waiters.rejectAll(errors.stopped);
  expect(await outcome()).toBe(errors.stopped);
});
