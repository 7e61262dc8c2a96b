/** Table-driven election tests, for every role and several cluster sizes. */

import { describe, expect, test } from 'vitest';
import type { Random } from '../base/ports.ts';
import { EMPTY_BYTES, type MemberId } from '../base/types.ts';
import { EMPTY_CONF_STATE } from './membership.ts';
import type { ConfState, Entry, EntryType, Message } from './messages.ts';
import { Raft, type RaftOptions, type StateName } from './raft.ts';

const [ONE, TWO, THREE] = [1n as MemberId, 2n as MemberId, 3n as MemberId];
const ELECTION_TICKS = 10;
const states = ['follower', 'pre-candidate', 'candidate', 'leader'] as const;

function voters(size: number): readonly MemberId[] {
  return Array.from({ length: size }, (_, at) => BigInt(at + 1) as MemberId);
}

function drawing(number: number): Random {
  return { below: () => number, u64: () => 0n };
}

/** Member 1 of a group at term 1 with an empty log. */
function memberOne(size: number, more: Partial<RaftOptions> = {}): Raft {
  const raft = new Raft({
    id: ONE,
    electionTicks: ELECTION_TICKS,
    heartbeatTicks: 1,
    preVote: false,
    checkQuorum: false,
    random: drawing(0),
    appendBytesMax: 1000,
    appendsInflightMax: 8,
    applyBytesMax: 1000,
    decodeConfChange: () => null,
    restored: {
      hardState: { term: 1, vote: null, commit: 0 },
      snapshot: { index: 0, term: 0, confState: EMPTY_CONF_STATE },
      confState: { ...EMPTY_CONF_STATE, voters: voters(size) },
      entries: [],
      applied: 0,
    },
    ...more,
  });
  raft.takeReady();
  return raft;
}

/** Completes all pending writes, and returns the messages sent. */
function settle(raft: Raft): readonly Message[] {
  const sent: Message[] = [];
  while (raft.hasReady()) {
    const { send, persist } = raft.takeReady();
    sent.push(...send);
    if (persist === null) continue;
    sent.push(...persist.thenSend);
    raft.persisted();
  }
  return sent;
}

function voteOf(from: MemberId, term: number, reject = false): Message {
  return { type: 'vote-resp', from, to: ONE, term, reject };
}

/** Member 1 of three in a state, at term 2 if it campaigned and at term 1 otherwise. */
function memberIn(state: StateName): Raft {
  const raft = memberOne(3, { preVote: state === 'pre-candidate' });
  if (state !== 'follower') raft.campaign();
  settle(raft);
  if (state === 'leader') raft.step(voteOf(TWO, 2));
  settle(raft);
  expect(raft.state).toBe(state);
  return raft;
}

describe('vote counting', () => {
  test.each<[number, number, number, StateName]>([
    // size, others that grant, others that reject, state
    [1, 0, 0, 'leader'],
    [2, 0, 0, 'candidate'],
    [2, 1, 0, 'leader'],
    [2, 0, 1, 'follower'],
    [3, 1, 0, 'leader'],
    [3, 0, 1, 'candidate'],
    [3, 0, 2, 'follower'],
    [4, 1, 1, 'candidate'],
    [4, 2, 0, 'leader'],
    [4, 1, 2, 'follower'],
    [5, 1, 2, 'candidate'],
    [5, 2, 2, 'leader'],
    [5, 1, 3, 'follower'],
    [7, 3, 0, 'leader'],
    [7, 2, 3, 'candidate'],
    [7, 0, 4, 'follower'],
  ])(
    'with %i voters, %i grants and %i rejections leaves the member a %s',
    (size, granted, rejected, state) => {
      const raft = memberOne(size);
      raft.campaign();
      const asked = settle(raft).filter((message) => message.type === 'vote');
      expect(asked.map((message) => message.to)).toEqual(voters(size).slice(1));
      const others = voters(size).slice(1);
      for (const id of others.slice(0, granted)) raft.step(voteOf(id, 2));
      for (const id of others.slice(granted, granted + rejected)) raft.step(voteOf(id, 2, true));
      expect([raft.state, raft.term]).toEqual([state, 2]);
    },
  );

  test('counts only the first response of each voter', () => {
    const raft = memberOne(5);
    raft.campaign();
    settle(raft);
    for (let i = 0; i < 3; i++) raft.step(voteOf(TWO, 2));
    raft.step(voteOf(THREE, 2, true));
    raft.step(voteOf(THREE, 2));
    expect(raft.state).toBe('candidate');
  });
});

describe('the election timeout', () => {
  test.each([0, 1, 5, ELECTION_TICKS - 1])('includes a jitter of %i ticks', (drawn) => {
    const raft = memberOne(3, { random: drawing(drawn) });
    for (const term of [2, 3, 4]) {
      for (let tick = 1; tick < ELECTION_TICKS + drawn; tick++) raft.tick();
      expect(raft.term).toBe(term - 1);
      raft.tick();
      expect([raft.term, raft.state]).toEqual([term, 'candidate']);
    }
  });

  test('has a jitter below electionTicks', () => {
    const asked: number[] = [];
    const random: Random = { below: (n) => asked.push(n) * 0, u64: () => 0n };
    memberOne(3, { random }).campaign();
    expect(new Set(asked)).toEqual(new Set([ELECTION_TICKS]));
    expect(asked.length).toBeGreaterThan(1);
  });

  test.each(['app', 'heartbeat', 'vote'] as const)('is reset by a %s message', (type) => {
    const raft = memberOne(3);
    for (let tick = 1; tick < ELECTION_TICKS; tick++) raft.tick();
    const head = { from: TWO, to: ONE, term: 1, index: 0, logTerm: 0, context: EMPTY_BYTES };
    raft.step({ ...head, type, entries: [], commit: 0 });
    for (let tick = 1; tick < ELECTION_TICKS; tick++) raft.tick();
    expect(raft.state).toBe('follower');
    raft.tick();
    expect(raft.state).toBe('candidate');
  });
});

describe('Raft state transitions:', () => {
  const log = { index: 5, logTerm: 3, context: EMPTY_BYTES } as const;

  test.each(states)('a %s grants a vote for a higher term and steps down', (state) => {
    const raft = memberIn(state);
    raft.step({ type: 'vote', from: TWO, to: ONE, term: 7, ...log });
    expect([raft.state, raft.term, raft.vote, raft.lead]).toEqual(['follower', 7, TWO, null]);
    expect(settle(raft)).toMatchObject([{ type: 'vote-resp', term: 7, reject: false }]);
  });

  test.each(states)('a %s grants a pre-vote for a higher term and keeps its state', (state) => {
    const raft = memberIn(state);
    const before = [raft.state, raft.term, raft.vote, raft.lead];
    raft.step({ type: 'pre-vote', from: TWO, to: ONE, term: 7, ...log });
    expect([raft.state, raft.term, raft.vote, raft.lead]).toEqual(before);
    expect(settle(raft)).toMatchObject([{ type: 'pre-vote-resp', term: 7, reject: false }]);
  });

  test.each(states)('a %s follows the leader of a later term', (state) => {
    const raft = memberIn(state);
    const append = { index: 0, logTerm: 0, entries: [], commit: 0 } as const;
    raft.step({ type: 'app', from: TWO, to: ONE, term: 7, ...append });
    expect([raft.state, raft.term, raft.lead]).toEqual(['follower', 7, TWO]);
  });

  test.each(['pre-candidate', 'candidate'] as const)(
    'a %s becomes a follower on a heartbeat of its own term',
    (state) => {
      const raft = memberIn(state);
      const { term } = raft;
      raft.step({ type: 'heartbeat', from: TWO, to: ONE, term, commit: 0, context: EMPTY_BYTES });
      expect([raft.state, raft.term, raft.lead]).toEqual(['follower', term, TWO]);
    },
  );

  test.each(states)('a %s ignores responses from a stale term', (state) => {
    const raft = memberIn(state);
    const before = raft.status();
    raft.step(voteOf(TWO, 0));
    raft.step({ type: 'heartbeat-resp', from: TWO, to: ONE, term: 0, context: EMPTY_BYTES });
    expect(raft.status()).toEqual(before);
    expect(settle(raft)).toEqual([]);
  });
});

describe('timeout-now (leadership transfer)', () => {
  const timeoutNow: Message = { type: 'timeout-now', from: TWO, to: ONE, term: 1 };

  test('a voter campaigns immediately, skipping the pre-vote', () => {
    const raft = memberOne(3, { preVote: true });
    raft.step(timeoutNow);
    expect([raft.state, raft.term]).toEqual(['candidate', 2]);
  });

  test.each([
    ['a learner', { ...EMPTY_CONF_STATE, voters: [TWO, THREE], learners: [ONE] }],
    ['a non-member', { ...EMPTY_CONF_STATE, voters: [TWO, THREE] }],
  ])('%s does not campaign', (_name, confState) => {
    const hardState = { term: 1, vote: null, commit: 0 };
    const snapshot = { index: 0, term: 0, confState: EMPTY_CONF_STATE };
    const restored = { hardState, snapshot, confState, entries: [], applied: 0 };
    const raft = memberOne(3, { restored });
    raft.step(timeoutNow);
    for (let tick = 0; tick < 3 * ELECTION_TICKS; tick++) raft.tick();
    expect([raft.state, raft.term]).toEqual(['follower', 1]);
  });

  test('a candidate ignores the timeout-now message', () => {
    const raft = memberIn('candidate');
    raft.step({ ...timeoutNow, term: 2 });
    expect([raft.state, raft.term]).toEqual(['candidate', 2]);
  });
});

test('a leader sends heartbeats at its interval, whatever else it sends', () => {
  const raft = memberOne(3, { heartbeatTicks: 3 });
  raft.campaign();
  settle(raft);
  raft.step(voteOf(TWO, 2));
  settle(raft);
  const ticks: number[] = [];
  for (let tick = 1; tick <= 9; tick++) {
    raft.tick();
    raft.propose(Buffer.from('a'));
    if (settle(raft).some((message) => message.type === 'heartbeat')) ticks.push(tick);
  }
  expect(ticks).toEqual([3, 6, 9]);
});

describe('a member after a long pause', () => {
  const LONG = 1000;
  const other = { from: TWO, to: ONE, term: 2 } as const;

  test('does not campaign immediately, but does if the leader stays silent', () => {
    const raft = memberOne(3, { checkQuorum: true });
    raft.step({ type: 'heartbeat', ...other, commit: 0, context: EMPTY_BYTES });
    raft.tick(LONG);
    expect(raft.state).toBe('follower');
    raft.tick(LONG);
    expect(raft.state).toBe('candidate');
  });

  test('stays leader while a quorum responds, and sends one heartbeat per pause', () => {
    const raft = memberOne(3, { checkQuorum: true });
    raft.campaign();
    settle(raft);
    raft.step({ type: 'vote-resp', ...other, reject: false });
    settle(raft);
    for (let i = 0; i < 10; i++) {
      raft.tick(LONG);
      expect(
        settle(raft).filter(({ type, to }) => type === 'heartbeat' && to === TWO),
      ).toHaveLength(1);
      raft.step({ type: 'heartbeat-resp', ...other, context: EMPTY_BYTES });
    }
    expect(raft.state).toBe('leader');
    for (let i = 0; i < 4; i++) raft.tick(LONG);
    expect(raft.state).toBe('follower');
  });
});

describe('a member that has lost its log', () => {
  const grants = (raft: Raft, type: 'vote' | 'pre-vote', term: number): boolean => {
    raft.step({ type, from: TWO, to: ONE, term, index: 9, logTerm: 1, context: EMPTY_BYTES });
    return settle(raft).some((message) => 'reject' in message && !message.reject);
  };

  test('neither votes nor campaigns', () => {
    const raft = memberOne(3, { abstains: true });
    expect([grants(raft, 'pre-vote', 2), grants(raft, 'vote', 2)]).toEqual([false, false]);
    raft.step({ type: 'timeout-now', from: TWO, to: ONE, term: 2 });
    for (let i = 0; i < 3 * ELECTION_TICKS; i++) raft.tick();
    expect(settle(raft)).toEqual([]);
  });

  test('votes again once it has caught up, starting with the next term', () => {
    const raft = memberOne(3, { abstains: true });
    raft.resumeVoting();
    expect([grants(raft, 'vote', 1), grants(raft, 'vote', 2)]).toEqual([false, true]);
  });
});

describe('elections during a membership change:', () => {
  const entry = (index: number, type: EntryType = 'conf-change-v2', term = 1): Entry => {
    return { type, term, index, data: EMPTY_BYTES };
  };
  const JOINT = { ...EMPTY_CONF_STATE, voters: [ONE], votersOutgoing: [TWO], autoLeave: true };
  const LEAVE = { transition: 'auto', changes: [], context: EMPTY_BYTES } as const;
  const request = { from: TWO, to: ONE, index: 1, logTerm: 1, context: EMPTY_BYTES } as const;

  function restored(confState: ConfState, entries: readonly Entry[], applied: number): Raft {
    const snapshot = { index: 0, term: 0, confState: EMPTY_CONF_STATE };
    const hardState = { term: 1, vote: null, commit: applied };
    return memberOne(0, {
      preVote: true,
      checkQuorum: true,
      decodeConfChange: () => LEAVE,
      restored: { hardState, snapshot, confState, entries, applied },
    });
  }

  test('a pre-candidate adopts the commit index in a pre-vote rejection, and becomes a follower', () => {
    const raft = restored(JOINT, [entry(1), entry(2)], 1);
    raft.campaign();
    expect(settle(raft)).toMatchObject([{ type: 'pre-vote', committed: { index: 1, term: 1 } }]);
    const committed = { index: 2, term: 1 };
    raft.step({ type: 'pre-vote-resp', from: TWO, to: ONE, term: 1, reject: true, committed });
    expect([raft.state, raft.commit]).toEqual(['follower', 2]);
  });

  test('a learner with a longer log commits its own promotion from the commit index in a pre-vote request', () => {
    const before = { ...EMPTY_CONF_STATE, voters: [TWO], learners: [ONE] };
    const raft = restored(before, [entry(1), entry(2, 'normal')], 0);
    raft.step({ ...request, type: 'pre-vote', term: 4, committed: { index: 1, term: 1 } });
    expect([raft.term, raft.commit]).toEqual([4, 1]);
    expect(settle(raft)).toMatchObject([{ reject: true, committed: { index: 1, term: 1 } }]);
  });

  test('the commit index in a pre-vote request is ignored if the log lacks that entry or a leader is active', () => {
    const raft = restored(JOINT, [entry(1), entry(2)], 1);
    const hint = (index: number, term: number) =>
      raft.step({ ...request, type: 'pre-vote', term: 3, committed: { index, term } });
    hint(2, 2);
    hint(3, 1);
    raft.step({ type: 'heartbeat', from: TWO, to: ONE, term: 1, commit: 1, context: EMPTY_BYTES });
    hint(2, 1);
    expect([raft.term, raft.commit]).toEqual([1, 1]);
  });

  test('a restarted member treats a conf change as committed if its log has a later conf change', () => {
    const before = { ...EMPTY_CONF_STATE, voters: [ONE, TWO] };
    const raft = restored(before, [entry(1, 'normal'), entry(2), entry(3)], 1);
    expect([raft.commit, raft.campaign()]).toEqual([2, false]);
  });

  test('a leader proposes to leave the joint configuration on the first tick after an aborted leadership transfer', () => {
    const raft = restored({ ...JOINT, voters: [ONE, THREE], votersOutgoing: [ONE] }, [entry(1)], 1);
    raft.campaign();
    raft.step({ type: 'pre-vote-resp', from: THREE, to: ONE, term: 2, reject: false });
    settle(raft);
    raft.step(voteOf(THREE, 2));
    raft.transferLeadership(THREE);
    raft.applied(1);
    expect(raft.lastIndex).toBe(2);
    raft.transferLeadership(ONE);
    raft.tick();
    expect(raft.entryAt(3)?.type).toBe('conf-change-v2');
  });
});
