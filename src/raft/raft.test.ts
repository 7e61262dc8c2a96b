import { describe, expect, test } from 'vitest';
import type { Random } from '../base/ports.ts';
import type { MemberId } from '../base/types.ts';
import { EMPTY_CONF_STATE } from './membership.ts';
import type { Entry } from './messages.ts';
import { Raft, type RaftOptions, type RestoredState } from './raft.ts';

const ONE = 1n as MemberId;
const TWO = 2n as MemberId;
const THREE = 3n as MemberId;
const random: Random = { below: () => 0, u64: () => 0n };

function restoredWith(voters: readonly MemberId[], more: Partial<RestoredState> = {}) {
  return {
    hardState: { term: 0, vote: null, commit: 0 },
    snapshot: { index: 0, term: 0, confState: EMPTY_CONF_STATE },
    confState: { ...EMPTY_CONF_STATE, voters },
    entries: [],
    applied: 0,
    ...more,
  };
}

function raftOf(voters: readonly MemberId[], more: Partial<RaftOptions> = {}): Raft {
  return new Raft({
    id: ONE,
    electionTicks: 10,
    heartbeatTicks: 1,
    preVote: true,
    checkQuorum: true,
    random,
    appendBytesMax: 1000,
    appendsInflightMax: 8,
    applyBytesMax: 1000,
    decodeConfChange: () => null,
    restored: restoredWith(voters),
    ...more,
  });
}

function bytes(text: string): Uint8Array {
  return Buffer.from(text);
}

function texts(entries: readonly Entry[]): readonly string[] {
  return entries.map((entry) => Buffer.from(entry.data).toString());
}

/** A lone leader with its first entry applied. */
function loneLeader(more: Partial<RaftOptions> = {}): Raft {
  const raft = raftOf([ONE], more);
  expect(raft.campaign()).toBe(true);
  raft.takeReady();
  raft.persisted();
  raft.takeReady();
  raft.persisted();
  for (const entry of raft.takeReady().apply) raft.applied(entry.index);
  return raft;
}

/** A leader of three whose own entries are durable. */
function leaderOfThree(more: Partial<RaftOptions> = {}): Raft {
  const raft = raftOf([ONE, TWO, THREE], { preVote: false, ...more });
  raft.campaign();
  raft.takeReady();
  raft.persisted();
  raft.step({ type: 'vote-resp', from: TWO, to: ONE, term: 1, reject: false });
  raft.takeReady();
  raft.persisted();
  return raft;
}

describe('a single voter', () => {
  test('elects itself in two writes: its vote, then the entry that opens the term', () => {
    const raft = raftOf([ONE]);
    expect(raft.campaign()).toBe(true);
    const vote = raft.takeReady();
    expect(vote.persist?.hardState).toEqual({ term: 1, vote: ONE, commit: 0 });
    expect(vote.role?.state).toBe('candidate');
    raft.persisted();
    const opening = raft.takeReady();
    expect(opening.role).toEqual({ state: 'leader', lead: ONE, term: 1 });
    expect(opening.persist?.entries.length).toBe(1);
    expect(opening.persist?.hardState).toBeNull();
    expect(opening.apply).toEqual([]);
    raft.persisted();
    expect(raft.takeReady().apply.length).toBe(1);
  });

  test('commits a batch with exactly one write', () => {
    const raft = loneLeader();
    expect(raft.propose(bytes('a'))).toBe(true);
    expect(raft.propose(bytes('b'))).toBe(true);
    expect(raft.propose(bytes('c'))).toBe(true);
    const first = raft.takeReady();
    expect(texts(first.persist?.entries ?? [])).toEqual(['a', 'b', 'c']);
    expect(first.persist?.mustSync).toBe(true);
    expect(first.apply).toEqual([]);
    raft.persisted();
    const second = raft.takeReady();
    expect(texts(second.apply)).toEqual(['a', 'b', 'c']);
    expect(second.persist).toBeNull();
    raft.applied(4);
    expect(raft.hasReady()).toBe(false);
  });

  test('batches proposals made during a write into the next write', () => {
    const raft = loneLeader();
    raft.propose(bytes('a'));
    raft.takeReady();
    raft.propose(bytes('b'));
    raft.propose(bytes('c'));
    expect(raft.takeReady().persist).toBeNull();
    raft.persisted();
    const next = raft.takeReady();
    expect(texts(next.apply)).toEqual(['a']);
    expect(texts(next.persist?.entries ?? [])).toEqual(['b', 'c']);
    expect(next.persist?.hardState?.commit).toBe(2);
  });

  test('persists a change of only the commit index after the next tick, without fsync', () => {
    const raft = loneLeader();
    expect(raft.takeReady().persist).toBeNull();
    raft.tick();
    expect(raft.takeReady().persist).toEqual({
      hardState: { term: 1, vote: ONE, commit: 1 },
      entries: [],
      snapshot: null,
      mustSync: false,
      thenSend: [],
    });
    raft.persisted();
    raft.tick();
    expect(raft.takeReady().persist).toBeNull();
  });

  test('returns committed entries in size-limited batches, one at a time', () => {
    const raft = loneLeader({ applyBytesMax: 60 });
    for (const text of ['a', 'b', 'c']) raft.propose(bytes(text));
    raft.takeReady();
    raft.persisted();
    expect(texts(raft.takeReady().apply)).toEqual(['a', 'b']);
    expect(raft.takeReady().apply).toEqual([]);
    raft.applied(3);
    expect(raft.hasReady()).toBe(true);
    expect(texts(raft.takeReady().apply)).toEqual(['c']);
  });

  test('postpones ReadIndex until it has committed in its term', () => {
    const entries: Entry[] = [{ type: 'normal', term: 1, index: 1, data: bytes('a') }];
    const restored = restoredWith([ONE], {
      hardState: { term: 1, vote: ONE, commit: 0 },
      entries,
    });
    const raft = raftOf([ONE], { restored });
    raft.campaign();
    raft.takeReady();
    raft.persisted();
    expect(raft.requestRead(bytes('r'))).toBe(true);
    expect(raft.takeReady().reads).toEqual([]);
    raft.persisted();
    expect(raft.takeReady().reads).toEqual([{ context: bytes('r'), index: 2 }]);
    expect(raft.requestRead(bytes('s'))).toBe(true);
    expect(raft.takeReady().reads).toEqual([{ context: bytes('s'), index: 2 }]);
  });

  test('does not step down on a stalled disk', () => {
    const raft = loneLeader();
    raft.propose(bytes('a'));
    raft.takeReady();
    for (let i = 0; i < 50; i++) raft.tick();
    expect(raft.state).toBe('leader');
  });

  test('drops proposals beyond the uncommitted size limit, except the first', () => {
    const raft = loneLeader({ uncommittedBytesMax: 4 });
    expect(raft.propose(bytes('12345'))).toBe(true);
    expect(raft.propose(bytes('6'))).toBe(false);
    raft.takeReady();
    raft.persisted();
    raft.takeReady();
    raft.applied(2);
    expect(raft.propose(bytes('6'))).toBe(true);
  });
});

describe('a restarted Raft node', () => {
  const entries: Entry[] = [
    { type: 'normal', term: 1, index: 1, data: bytes('a') },
    { type: 'normal', term: 1, index: 2, data: bytes('b') },
  ];

  test('raises a stale commit index to the applied index', () => {
    const restored = restoredWith([ONE], {
      hardState: { term: 1, vote: ONE, commit: 0 },
      entries,
      applied: 1,
    });
    const raft = raftOf([ONE], { restored });
    expect(raft.commit).toBe(1);
    expect(raft.takeReady().apply).toEqual([]);
  });

  test('returns committed but unapplied entries immediately', () => {
    const restored = restoredWith([ONE], {
      hardState: { term: 1, vote: ONE, commit: 2 },
      entries,
      applied: 1,
    });
    expect(texts(raftOf([ONE], { restored }).takeReady().apply)).toEqual(['b']);
  });

  test('rejects a log that ends before the applied index', () => {
    const restored = restoredWith([ONE], { entries, applied: 3 });
    expect(() => raftOf([ONE], { restored })).toThrow('what is applied is in the log');
  });
});

describe('ordering of messages and disk writes', () => {
  test('a vote is sent after it is durable', () => {
    const raft = raftOf([ONE, TWO, THREE]);
    const none = new Uint8Array(0);
    raft.step({ type: 'vote', from: TWO, to: ONE, term: 1, index: 0, logTerm: 0, context: none });
    const ready = raft.takeReady();
    expect(ready.send).toEqual([]);
    expect(ready.persist?.hardState).toEqual({ term: 1, vote: TWO, commit: 0 });
    expect(ready.persist?.thenSend.map((m) => m.type)).toEqual(['vote-resp']);
  });

  test('an acknowledgement made during a write waits for the next one', () => {
    const raft = raftOf([ONE, TWO, THREE]);
    const entry: Entry = { type: 'normal', term: 1, index: 1, data: bytes('a') };
    const head = { type: 'app', from: TWO, to: ONE, term: 1, commit: 0 } as const;
    raft.step({ ...head, index: 0, logTerm: 0, entries: [entry] });
    expect(raft.takeReady().persist?.thenSend.length).toBe(1);
    raft.step({ ...head, index: 1, logTerm: 1, entries: [{ ...entry, index: 2 }] });
    const during = raft.takeReady();
    expect(during.send).toEqual([]);
    expect(during.persist).toBeNull();
    raft.persisted();
    expect(raft.takeReady().persist?.thenSend).toMatchObject([{ type: 'app-resp', index: 2 }]);
  });

  test('an entry that is overwritten while it is being written does not count as durable', () => {
    const raft = raftOf([ONE, TWO, THREE]);
    const entry: Entry = { type: 'normal', term: 1, index: 1, data: bytes('a') };
    raft.step({
      type: 'app',
      from: TWO,
      to: ONE,
      term: 1,
      commit: 0,
      index: 0,
      logTerm: 0,
      entries: [entry],
    });
    raft.takeReady();
    raft.step({
      type: 'app',
      from: THREE,
      to: ONE,
      term: 2,
      commit: 1,
      index: 0,
      logTerm: 0,
      entries: [{ ...entry, term: 2, data: bytes('b') }],
    });
    raft.persisted();
    expect(raft.durableIndex).toBe(0);
    const ready = raft.takeReady();
    expect(ready.apply).toEqual([]);
    expect(texts(ready.persist?.entries ?? [])).toEqual(['b']);
    raft.persisted();
    expect(texts(raft.takeReady().apply)).toEqual(['b']);
  });

  test('a leader sends its appends before its own disk write finishes', () => {
    const raft = leaderOfThree();
    raft.step({
      type: 'app-resp',
      from: TWO,
      to: ONE,
      term: 1,
      index: 1,
      reject: false,
      rejectHint: 0,
      logTerm: 0,
    });
    raft.takeReady();
    raft.propose(bytes('a'));
    raft.propose(bytes('b'));
    const ready = raft.takeReady();
    expect(ready.send).toMatchObject([{ type: 'app', to: TWO, entries: [{}, {}] }]);
    expect(ready.persist?.entries.length).toBe(2);
  });
});

describe('with slow disks,', () => {
  const context = new Uint8Array(0);
  const pass = (raft: Raft, ticks: number, eachTick = (): unknown => null): void => {
    for (let i = 0; i < ticks; i++) {
      eachTick();
      raft.tick();
    }
  };
  const respond = (raft: Raft) => () =>
    raft.step({ type: 'heartbeat-resp', from: TWO, to: ONE, term: 1, context });
  const acknowledge = (raft: Raft, from: MemberId): void => {
    const rest = { reject: false, rejectHint: 0, logTerm: 0 };
    raft.step({ type: 'app-resp', from, to: ONE, term: 1, index: raft.lastIndex, ...rest });
  };
  const grant = (raft: Raft, type: 'vote-resp' | 'pre-vote-resp', from = TWO) =>
    raft.step({ type, from, to: ONE, term: 1, reject: false });
  const sent = (raft: Raft, type: string) => raft.takeReady().send.filter((m) => m.type === type);

  /** A leader that is writing an entry which its followers have not acknowledged yet. */
  function writingLeader(): Raft {
    const raft = leaderOfThree();
    for (const id of [TWO, THREE]) acknowledge(raft, id);
    raft.propose(bytes('a'));
    raft.takeReady();
    return raft;
  }

  test('a leader hands over leadership if its followers commit without it', () => {
    const raft = writingLeader();
    for (const id of [TWO, THREE]) acknowledge(raft, id);
    raft.propose(bytes('b'));
    acknowledge(raft, THREE);
    pass(raft, 1);
    acknowledge(raft, TWO);
    raft.propose(bytes('c'));
    pass(raft, 8);
    acknowledge(raft, THREE);
    acknowledge(raft, TWO);
    // The last commit took 8 ticks, so the write has to take over 16.
    pass(raft, 7, respond(raft));
    expect(raft.state).toBe('leader');
    raft.propose(bytes('d'));
    acknowledge(raft, THREE);
    pass(raft, 1);
    expect(raft.state).toBe('follower');
    expect(sent(raft, 'timeout-now')).toMatchObject([{ to: THREE }]);
    pass(raft, 100);
    expect(raft.state).toBe('follower');
  });

  test.each([
    ['no follower has synced', [], 100],
    ['its own disk is needed for a quorum, and does not hang yet', [TWO], 59],
  ])('a leader keeps its leadership if %s', (_, synced, ticks) => {
    const raft = writingLeader();
    for (const id of synced) acknowledge(raft, id);
    pass(raft, ticks, respond(raft));
    expect(raft.state).toBe('leader');
    expect(raft.isQuorumOverdue).toBe(false);
  });

  test('a leader keeps its leadership if equally slow followers finish their syncs first', () => {
    const raft = writingLeader();
    pass(raft, 1);
    raft.propose(bytes('b'));
    pass(raft, 12, respond(raft));
    raft.persisted();
    raft.takeReady();
    pass(raft, 1);
    for (const id of [TWO, THREE]) acknowledge(raft, id);
    pass(raft, 12, respond(raft));
    expect([raft.state, raft.commit - raft.durableIndex]).toEqual(['leader', 1]);
  });

  test("a leader tolerates silent followers during its own sync, because Go's etcd is silent while it syncs", () => {
    const raft = writingLeader();
    pass(raft, 30);
    expect([raft.state, raft.isQuorumOverdue]).toEqual(['leader', true]);
    pass(raft, 1, respond(raft));
    expect([raft.state, raft.isQuorumOverdue]).toEqual(['leader', false]);
    raft.persisted();
    pass(raft, 10);
    expect(raft.state).toBe('follower');
  });

  test('an isolated leader steps down even if it keeps making short writes', () => {
    const raft = writingLeader();
    pass(raft, 20, () => {
      raft.persisted();
      raft.propose(bytes('b'));
      raft.takeReady();
    });
    expect(raft.state).toBe('follower');
  });

  test('a leadership transfer does not time out during the syncs that the transferee needs to catch up', () => {
    const raft = writingLeader();
    raft.transferLeadership(TWO);
    pass(raft, 20, respond(raft));
    raft.persisted();
    acknowledge(raft, TWO);
    expect(sent(raft, 'timeout-now')).toHaveLength(1);
    raft.persisted();
    pass(raft, 10, respond(raft));
    expect(raft.isTransferring).toBe(false);
  });

  test('a candidate extends its election timeout by twice the duration of its own sync', () => {
    const raft = raftOf([ONE, TWO, THREE], { preVote: false });
    raft.campaign();
    raft.takeReady();
    pass(raft, 9);
    raft.persisted();
    pass(raft, 16);
    expect(raft.term).toBe(1);
    pass(raft, 1);
    expect(raft.term).toBe(2);
  });

  function timedOutCandidate(): Raft {
    const raft = raftOf([ONE, TWO, THREE]);
    raft.campaign();
    grant(raft, 'pre-vote-resp');
    raft.takeReady();
    raft.persisted();
    pass(raft, 30);
    expect(raft.state).toBe('pre-candidate');
    return raft;
  }

  test('a vote that arrives after the timeout still elects the candidate', () => {
    const raft = timedOutCandidate();
    grant(raft, 'vote-resp');
    expect([raft.state, raft.term]).toEqual(['leader', 1]);
  });

  test('duplicates of votes do not elect a member twice in one term', () => {
    const raft = timedOutCandidate();
    grant(raft, 'vote-resp');
    pass(raft, 30);
    for (const id of [TWO, THREE]) grant(raft, 'vote-resp', id);
    expect(raft.state).toBe('pre-candidate');
  });
});

describe('proposals on a follower', () => {
  test('are forwarded in one message, or dropped if there is no leader', () => {
    const raft = raftOf([ONE, TWO, THREE]);
    expect(raft.propose(bytes('a'))).toBe(false);
    const none = new Uint8Array(0);
    raft.step({ type: 'heartbeat', from: TWO, to: ONE, term: 1, commit: 0, context: none });
    expect(raft.propose(bytes('a'))).toBe(true);
    expect(raft.propose(bytes('b'))).toBe(true);
    const props = raft.takeReady().send.filter((m) => m.type === 'prop');
    expect(props).toMatchObject([{ to: TWO, from: ONE, entries: [{ term: 0 }, { index: 0 }] }]);
  });
});
