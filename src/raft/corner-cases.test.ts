// Inputs that arrive in an unusual role or exactly at a limit, which the scenarios do not have.

import { describe, expect, test } from 'vitest';
import { limits } from '../base/limits.ts';
import { EMPTY_BYTES, type MemberId } from '../base/types.ts';
import { decodeConfChangeV2, encodeConfChangeV2 } from '../codec/raftpb.ts';
import { AFTER_PERSIST_MAX } from './core.ts';
import { changeMembership, EMPTY_CONF_STATE } from './membership.ts';
import type { ConfChangeV2, ConfState, Entry, Message } from './messages.ts';
import { Raft, type RaftOptions } from './raft.ts';
import { isIdle } from './ready.ts';
import { stampOf, withStamp } from './stamps.ts';

const [ONE, TWO, THREE, FOUR] = [1n, 2n, 3n, 4n] as [MemberId, MemberId, MemberId, MemberId];
const THREE_VOTERS = { ...EMPTY_CONF_STATE, voters: [ONE, TWO, THREE] };
const JOINT = { ...THREE_VOTERS, votersOutgoing: [ONE, TWO] };
const context = EMPTY_BYTES;

type Options = Partial<RaftOptions> & { config?: Partial<ConfState> };

/** A follower in term 1 that knows no leader. */
function member({ config, ...options }: Options = {}): Raft {
  return new Raft({
    id: ONE,
    electionTicks: 10,
    heartbeatTicks: 1,
    preVote: false,
    checkQuorum: true,
    random: { below: () => 0, u64: () => 0n },
    appendBytesMax: 100,
    appendsInflightMax: 8,
    applyBytesMax: 1000,
    decodeConfChange: ({ type, data }) =>
      type === 'conf-change' ? null : decodeConfChangeV2(data),
    restored: {
      hardState: { term: 1, vote: null, commit: 0 },
      snapshot: { index: 0, term: 0, confState: EMPTY_CONF_STATE },
      confState: { ...THREE_VOTERS, ...config },
      entries: [],
      applied: 0,
    },
    ...options,
  });
}

/** Writes and applies all that is ready, and returns the messages. */
function drain(raft: Raft): Message[] {
  const sent: Message[] = [];
  for (;;) {
    const ready = raft.takeReady();
    sent.push(...ready.send, ...(ready.persist?.thenSend ?? []));
    if (ready.persist !== null) raft.persisted();
    for (const { index } of ready.apply) raft.applied(index);
    if (isIdle(ready)) return sent;
  }
}

/** Steps a message from member 2 in the current term, unless `fields` say otherwise. */
function hear(raft: Raft, type: Message['type'], fields: object = {}): string | null {
  const zeros = { index: 0, logTerm: 0, commit: 0, rejectHint: 0, reject: false, entries: [] };
  const envelope = { type, from: TWO, to: ONE, term: raft.term, context };
  return raft.step({ ...zeros, ...envelope, ...fields } as Message);
}

function follower(options: Options = {}): Raft {
  const raft = member(options);
  hear(raft, 'heartbeat');
  drain(raft);
  return raft;
}

/** The leader of term 2, whose first entry nobody has acknowledged yet. */
function elected(options: Options = {}): Raft {
  const raft = member(options);
  raft.campaign();
  drain(raft);
  hear(raft, 'vote-resp');
  drain(raft);
  return raft;
}

function leader(options: Options = {}): Raft {
  const raft = elected(options);
  for (const from of [TWO, THREE]) hear(raft, 'app-resp', { from, index: 1 });
  drain(raft);
  return raft;
}

function entry(index: number, term: number, bytes = 1): Entry {
  return { type: 'normal', term, index, data: Buffer.alloc(bytes) };
}

function snapshotAt(index: number, term = 1, confState = THREE_VOTERS) {
  return { snapshot: { metadata: { index, term, confState }, data: EMPTY_BYTES } };
}

function ticks(raft: Raft, count: number): void {
  for (let i = 0; i < count; i++) raft.tick();
}

const progressOf = (raft: Raft, id: MemberId) => raft.status().progress.find((p) => p.id === id);

describe('proposals at a follower', () => {
  const forwarded = (raft: Raft) =>
    drain(raft).flatMap((message) => (message.type === 'prop' ? [message.entries] : []));

  test.each([
    [
      [26, 26, 26, 27, 1],
      [2, 1, 2],
    ],
    [
      [200, 1, 200],
      [1, 1, 1],
    ],
  ])(
    'are forwarded in size-limited batches (bytes per proposal: %j, proposals per batch: %j)',
    (sizes, counts) => {
      const raft = follower();
      for (const size of sizes) raft.propose(new Uint8Array(size));
      expect(raft.hasReady()).toBe(true);
      const sent = drain(raft);
      expect(sent).toMatchObject(counts.map(() => ({ type: 'prop', from: ONE, to: TWO })));
      expect(sent.map((message) => 'entries' in message && message.entries.length)).toEqual(counts);
    },
  );

  test('are forwarded with the current term if they are restricted to that term, and otherwise with term 0', () => {
    const raft = follower();
    raft.propose(context);
    raft.propose(context, true);
    raft.proposeMembership('conf-change', context);
    raft.proposeMembership('conf-change', context, true);
    expect(forwarded(raft)[0]?.map(({ term }) => term)).toEqual([0, 1, 0, 1]);
  });

  test('that are restricted to one term are dropped if that term ends before they are sent', () => {
    const raft = follower();
    raft.propose(context, true);
    hear(raft, 'heartbeat', { from: THREE, term: 2 });
    expect(forwarded(raft)).toEqual([]);
    raft.propose(context, true);
    raft.propose(context);
    hear(raft, 'heartbeat', { term: 3 });
    expect(forwarded(raft)).toMatchObject([[{ term: 0 }]]);
  });

  test('are dropped if the follower loses its leader before sending them', () => {
    const raft = follower();
    raft.propose(context);
    hear(raft, 'vote-resp', { term: 2 });
    expect(forwarded(raft)).toEqual([]);
  });

  test('that come from a peer are forwarded only if they carry no term and a leader is known', () => {
    const raft = follower();
    hear(raft, 'prop', { from: THREE, entries: [entry(0, 1)] });
    expect(forwarded(raft)).toEqual([]);
    hear(raft, 'prop', { from: THREE, entries: [entry(0, 1), entry(0, 0)] });
    expect(forwarded(raft)).toEqual([[entry(0, 0)]]);
    const leaderless = member();
    hear(leaderless, 'prop', { entries: [entry(0, 0)] });
    leaderless.transferLeadership(TWO);
    expect(drain(leaderless)).toEqual([]);
  });
});

describe('a leader', () => {
  test('appends forwarded proposals unless they are restricted to another term', () => {
    const raft = leader();
    hear(raft, 'prop', { entries: [entry(0, 0, 1), entry(0, 1, 2), entry(0, 2, 3)] });
    expect(raft.takeReady().persist?.entries).toEqual([entry(2, 2, 1), entry(3, 2, 3)]);
  });

  test('accepts proposals up to exactly the uncommitted byte limit, and empty ones beyond it', () => {
    const raft = leader({ uncommittedBytesMax: 10 });
    const propose = (sizes: number[]) => sizes.map((size) => raft.propose(new Uint8Array(size)));
    expect(propose([4, 3, 3, 1])).toEqual([true, true, true, false]);
    for (const index of [2, 3]) {
      hear(raft, 'app-resp', { index });
      drain(raft);
    }
    expect(propose([8, 7])).toEqual([false, true]);
    const over = leader({ uncommittedBytesMax: 10 });
    expect([11, 0].map((size) => over.propose(new Uint8Array(size)))).toEqual([true, true]);
  });

  test('replaces a conf change that cannot be decoded with an empty entry', () => {
    const raft = leader();
    raft.proposeMembership('conf-change', Uint8Array.of(1));
    expect(raft.entryAt(2)).toEqual({ ...entry(2, 2), data: EMPTY_BYTES });
  });

  test('does not enter a joint configuration for an empty list of changes', () => {
    const change: ConfChangeV2 = { transition: 'joint-explicit', changes: [], context };
    const raft = leader();
    raft.proposeMembership('conf-change-v2', encodeConfChangeV2(change));
    expect(raft.entryAt(2)?.type).toBe('normal');
    expect(changeMembership(JOINT, change)).toEqual({
      ok: false,
      reason: 'config is already joint',
    });
  });

  test('ignores a second confirmMembership() call until the entry of the first is applied', () => {
    const raft = leader();
    raft.confirmMembership();
    raft.confirmMembership();
    expect([raft.lastIndex, raft.entryAt(2)?.type]).toEqual([2, 'conf-change-v2']);
    hear(raft, 'app-resp', { index: 2 });
    drain(raft);
    raft.confirmMembership();
    expect(raft.lastIndex).toBe(3);
  });

  test('ignores confirmMembership() during a leadership transfer or joint change, as a follower always does', () => {
    const transferring = leader();
    expect(transferring.isTransferring).toBe(false);
    transferring.transferLeadership(TWO);
    expect(transferring.isTransferring).toBe(true);
    for (const raft of [transferring, leader({ config: JOINT }), follower()]) {
      const { lastIndex } = raft;
      raft.confirmMembership();
      expect(raft.lastIndex).toBe(lastIndex);
    }
  });

  test('transfers leadership only when the transferee has the whole log', () => {
    const raft = leader();
    raft.propose(context);
    raft.propose(context);
    hear(raft, 'transfer-leader', { term: 0 });
    const handsOver = () => drain(raft).some(({ type }) => type === 'timeout-now');
    expect(handsOver()).toBe(false);
    hear(raft, 'app-resp', { index: 2 });
    expect(handsOver()).toBe(false);
    hear(raft, 'app-resp', { index: 3 });
    expect(handsOver()).toBe(true);
  });

  test('sends a new commit index at once, without entries', () => {
    const raft = leader();
    raft.propose(context);
    drain(raft);
    hear(raft, 'app-resp', { index: 2 });
    expect(drain(raft)).toMatchObject([TWO, THREE].map((to) => ({ to, entries: [], commit: 2 })));
  });

  test('sends the new commit index when its own disk write completes the quorum', () => {
    const raft = leader();
    raft.propose(context);
    raft.takeReady();
    hear(raft, 'app-resp', { index: 2 });
    raft.takeReady();
    raft.persisted();
    expect(raft.takeReady().send).toMatchObject([{ commit: 2 }, { commit: 2 }]);
  });

  test('stops sending when the bytes in flight reach the limit', () => {
    const raft = leader({ appendsInflightBytesMax: 200 });
    for (let i = 0; i < 3; i++) raft.propose(new Uint8Array(76));
    expect(drain(raft).filter(({ to }) => to === TWO)).toHaveLength(2);
    expect(progressOf(raft, TWO)).toMatchObject({ inflight: 2, paused: true, pendingSnapshot: 0 });
  });

  test('keeps probing after an acknowledgement that is older than its match index', () => {
    const raft = leader();
    raft.unreachable(TWO);
    hear(raft, 'app-resp', { index: 0 });
    expect(progressOf(raft, TWO)?.state).toBe('probe');
    hear(raft, 'app-resp', { index: 1 });
    expect(progressOf(raft, TWO)?.state).toBe('replicate');
  });

  test('keeps waiting for a snapshot if its receiver is reported as unreachable', () => {
    const raft = elected();
    hear(raft, 'app-resp', { index: 1 });
    drain(raft);
    raft.compactLog(1);
    raft.compactLog(0);
    hear(raft, 'heartbeat-resp', { from: THREE });
    raft.unreachable(THREE);
    expect(progressOf(raft, THREE)).toMatchObject({ state: 'snapshot', pendingSnapshot: 1 });
    expect([raft.firstIndex, raft.termAt(1)]).toEqual([2, 2]);
  });

  test('ignores reports about a member that it does not know', () => {
    const raft = leader();
    const before = raft.status();
    raft.unreachable(FOUR);
    raft.snapshotSent(FOUR, true);
    expect(raft.status()).toEqual(before);
  });

  test('confirms reads in order, also beyond 255 of them, up to the default limit', () => {
    const raft = leader();
    const request = (count: number) => {
      for (let i = 0; i < count; i++) raft.requestRead(context);
      const [heartbeat] = raft.takeReady().send;
      return { context: heartbeat?.type === 'heartbeat' && heartbeat.context };
    };
    const rounds = [request(300), request(2), request(5)];
    expect(rounds[0]?.context).toEqual(Uint8Array.of(44, 1, 0, 0, 0, 0, 0, 0));
    expect(raft.status().readsPending).toBe(307);
    const confirmed = rounds.map((round) => {
      hear(raft, 'heartbeat-resp', round);
      return raft.takeReady().reads.length;
    });
    expect(confirmed).toEqual([300, 2, 5]);
    request(limits.readsPendingMax);
    expect(raft.requestRead(context)).toBe(false);
  });

  test.each(['postponed', 'unconfirmed', 'confirmed'])(
    'drops %s reads when its term ends',
    (kind) => {
      const raft = kind === 'postponed' ? elected() : leader();
      raft.requestRead(context);
      const count = { context: Uint8Array.of(1, 0, 0, 0, 0, 0, 0, 0) };
      if (kind === 'confirmed') hear(raft, 'heartbeat-resp', count);
      hear(raft, 'heartbeat', { term: 3 });
      expect(raft.status().readsPending).toBe(0);
      raft.campaign();
      drain(raft);
      hear(raft, 'vote-resp');
      drain(raft);
      hear(raft, 'app-resp', { index: raft.lastIndex });
      drain(raft);
      raft.requestRead(context);
      expect(raft.takeReady().send[0]).toMatchObject({ type: 'heartbeat', ...count });
    },
  );

  test('starts its own match index at its last durable entry', () => {
    const raft = follower();
    hear(raft, 'app', { entries: [entry(1, 1)] });
    drain(raft);
    raft.campaign();
    drain(raft);
    hear(raft, 'vote-resp');
    expect(raft.status().progress.map(({ match }) => match)).toEqual([1, 0, 0]);
  });

  test('with a stalled disk stays leader while the others commit nothing without it', () => {
    const raft = leader({ checkQuorum: false });
    raft.propose(context);
    raft.takeReady();
    ticks(raft, 10);
    expect(raft.isDiskStalled).toBe(false);
    ticks(raft, 30);
    expect([raft.isDiskStalled, raft.state]).toEqual([true, 'leader']);
  });

  test('with a stalled disk hands over to a voter, not to a learner with a longer log', () => {
    const successors: MemberId[] = [];
    const onGaveWay = (id: MemberId) => successors.push(id);
    const raft = leader({ checkQuorum: false, config: { learners: [FOUR] }, onGaveWay });
    raft.propose(context);
    raft.propose(context);
    raft.takeReady();
    for (const from of [TWO, THREE]) hear(raft, 'app-resp', { from, index: 2 });
    hear(raft, 'app-resp', { from: FOUR, index: 3 });
    ticks(raft, 11);
    expect(successors).toEqual([TWO]);
  });

  test('with a hung disk hands over if the others need its snapshot to form a quorum', () => {
    const raft = elected({ checkQuorum: false });
    hear(raft, 'app-resp', { index: 1 });
    drain(raft);
    raft.compactLog(1);
    hear(raft, 'heartbeat-resp', { from: THREE });
    raft.propose(context);
    raft.takeReady();
    hear(raft, 'app-resp', { index: 2 });
    ticks(raft, 59);
    expect(raft.state).toBe('leader');
    raft.tick();
    expect(raft.state).toBe('follower');
    expect(raft.takeReady().send.at(-1)).toMatchObject({ type: 'timeout-now', to: TWO });
  });

  test('with a hung disk stays leader if its followers also stop acknowledging, one entry later', () => {
    const raft = leader();
    raft.propose(context);
    raft.takeReady();
    for (const from of [TWO, THREE]) hear(raft, 'app-resp', { from, index: 2 });
    raft.propose(context);
    for (let i = 0; i < 200; i++) {
      for (const from of [TWO, THREE]) hear(raft, 'heartbeat-resp', { from });
      raft.tick();
    }
    expect(raft.state).toBe('leader');
  });

  test.each([
    ['steps down if one of the two acknowledges no entries', false, 'follower'],
    ['stays leader while one of the two receives a snapshot', true, 'leader'],
  ])(
    'that is newly elected and reaches only two of four followers %s',
    (_, needsSnapshot, state) => {
      const confState = { ...EMPTY_CONF_STATE, voters: [ONE, TWO, THREE, FOUR, 5n as MemberId] };
      const hardState = { term: 1, vote: null, commit: 5 };
      const snapshot = { index: 5, term: 1, confState };
      const raft = elected({
        restored: { hardState, snapshot, confState, entries: [], applied: 5 },
      });
      hear(raft, 'vote-resp', { from: THREE });
      drain(raft);
      hear(raft, 'app-resp', { index: 6 });
      if (needsSnapshot) hear(raft, 'app-resp', { from: THREE, index: 5, reject: true });
      for (let i = 0; i < 110; i++) {
        expect(raft.state).toBe('leader');
        for (const from of [TWO, THREE]) hear(raft, 'heartbeat-resp', { from });
        raft.tick();
        drain(raft);
      }
      expect(raft.state).toBe(state);
    },
  );

  test('sends no heartbeat in the tick in which it loses its quorum', () => {
    const raft = elected();
    ticks(raft, 9);
    drain(raft);
    raft.tick();
    expect([raft.state, drain(raft)]).toEqual(['follower', []]);
    ticks(raft, 5);
    expect(raft.isQuorumOverdue).toBe(false);
  });
});

describe('a campaign', () => {
  test('asks only voters', () => {
    const raft = member({ config: { learners: [FOUR] } });
    raft.campaign();
    expect(drain(raft).map(({ to }) => to)).toEqual([TWO, THREE]);
  });

  test('that the member cannot start is reported once for each reason and term', () => {
    const reports: string[] = [];
    const onCampaignRefused = (reason: string, term: number) => reports.push(`${term} ${reason}`);
    const learner = member({ config: { voters: [TWO], learners: [ONE] }, onCampaignRefused });
    for (const term of [1, 1, 2]) {
      hear(learner, 'heartbeat', { term });
      learner.campaign();
    }
    ticks(learner, 30);
    expect(learner.isQuorumOverdue).toBe(false);
    const installing = follower({ onCampaignRefused });
    hear(installing, 'snap', snapshotAt(5));
    expect([installing.snapshotPending, installing.campaign()]).toEqual([true, false]);
    expect(reports).toEqual([
      '1 the member is not a voter',
      '2 the member is not a voter',
      '1 a snapshot is being installed',
    ]);
  });

  test('that was delayed by a snapshot install begins on the first tick after the install', () => {
    const raft = follower();
    hear(raft, 'snap', snapshotAt(5));
    ticks(raft, 12);
    drain(raft);
    raft.tick();
    expect(raft.state).toBe('candidate');
  });

  test('by pre-vote is repeated only after another election timeout', () => {
    const raft = member({ preVote: true });
    ticks(raft, 19);
    expect(drain(raft)).toHaveLength(2);
  });

  test('is lost if a majority rejects it, even before its own vote is durable', () => {
    const raft = member();
    raft.campaign();
    raft.takeReady();
    hear(raft, 'vote-resp', { reject: true });
    hear(raft, 'vote-resp', { from: THREE, reject: true });
    expect(raft.state).toBe('follower');
  });

  test.each([
    ['CampaignTransfer', 2],
    ['CampaignElection', 1],
    ['Campaign', 1],
  ])(
    "overrides the leader lease only for a leadership transfer (context: %s, follower's term: %d)",
    (text, term) => {
      const raft = follower();
      hear(raft, 'vote', { from: THREE, term: 2, context: Buffer.from(text) });
      expect(raft.term).toBe(term);
    },
  );

  test("gets a voter's commit index in the response only if the vote request carried a commit index", () => {
    const raft = member();
    hear(raft, 'vote');
    hear(raft, 'vote', { committed: { index: 0, term: 0 } });
    hear(raft, 'vote', { committed: undefined });
    expect(drain(raft).map((message) => 'committed' in message)).toEqual([false, true, false]);
  });

  test("does not depose a leader by reporting a higher commit index, even if the leader's quorum check is overdue", () => {
    const raft = elected();
    raft.propose(context);
    raft.takeReady();
    ticks(raft, 10);
    expect(raft.isQuorumOverdue).toBe(true);
    hear(raft, 'pre-vote', { term: 3, committed: { index: 1, term: 2 } });
    expect([raft.state, raft.commit]).toEqual(['leader', 0]);
  });
});

describe('a follower', () => {
  test.each([
    'app-resp',
    'vote-resp',
    'pre-vote-resp',
    'heartbeat-resp',
    'read-index-resp',
  ] as const)('ignores a %s message from a non-member, even with a later term', (type) => {
    const raft = follower();
    hear(raft, type, { from: FOUR, term: 9, reject: true });
    expect(raft.term).toBe(1);
  });

  test.each(['app', 'heartbeat'] as const)(
    'responds to a stale %s message with its current term',
    (type) => {
      const raft = follower();
      hear(raft, 'heartbeat', { term: 2 });
      drain(raft);
      hear(raft, type, { from: THREE, term: 1 });
      expect(drain(raft)).toMatchObject([{ type: 'app-resp', to: THREE, term: 2 }]);
    },
  );

  test('forwards ReadIndex and transfer requests to the leader, and accepts ReadIndex responses', () => {
    const raft = follower();
    hear(raft, 'read-index', { from: THREE });
    hear(raft, 'transfer-leader', { from: THREE });
    hear(raft, 'read-index-resp', { index: 4 });
    expect(raft.takeReady()).toMatchObject({
      send: ['read-index', 'transfer-leader'].map((type) => ({ type, from: THREE, to: TWO })),
      reads: [{ index: 4 }],
    });
  });

  test('merges acknowledgements only if they have the same recipient and term', () => {
    const raft = follower();
    hear(raft, 'app', { entries: [entry(1, 1), entry(2, 1)] });
    hear(raft, 'app', { term: 2, entries: [entry(1, 1)] });
    hear(raft, 'heartbeat', { from: THREE, term: 1 });
    expect(drain(raft)).toMatchObject([
      { to: TWO, term: 1, index: 2 },
      { to: TWO, term: 2, index: 1 },
      { to: THREE, term: 2, index: 0 },
    ]);
  });

  test('holds an acknowledgement back until the write in flight has finished', () => {
    const raft = follower();
    hear(raft, 'app', { entries: [entry(1, 1)] });
    raft.takeReady();
    hear(raft, 'app', { entries: [entry(1, 1)] });
    expect(raft.hasReady()).toBe(false);
    raft.persisted();
    expect(raft.hasReady()).toBe(true);
  });

  test('persists a new term after the write in flight has finished', () => {
    const raft = follower();
    hear(raft, 'app', { entries: [entry(1, 1)] });
    raft.takeReady();
    hear(raft, 'vote-resp', { term: 2 });
    raft.takeReady();
    raft.persisted();
    expect(raft.hasReady()).toBe(true);
  });

  test.each([
    ['that its log has', snapshotAt(2), 2],
    ['at its commit index, whatever its term', snapshotAt(1, 0), 1],
    ['below its commit index', snapshotAt(0, 1), 1],
  ])(
    'keeps its log and acknowledges its commit index when it receives a snapshot %s',
    (_, snapshot, index) => {
      const raft = follower();
      hear(raft, 'app', { entries: [1, 2, 3].map((i) => entry(i, 1)), commit: 1 });
      drain(raft);
      hear(raft, 'snap', snapshot);
      expect([raft.snapshotPending, raft.lastIndex]).toEqual([false, 3]);
      expect(drain(raft)).toMatchObject([{ type: 'app-resp', index }]);
    },
  );

  test('writes a second snapshot that arrives during the write of the first', () => {
    const raft = follower();
    hear(raft, 'snap', snapshotAt(5));
    raft.takeReady();
    hear(raft, 'snap', snapshotAt(8));
    raft.persisted();
    expect(raft.takeReady().persist?.snapshot?.metadata.index).toBe(8);
    raft.persisted();
    raft.applied(5);
    expect(raft.appliedIndex).toBe(8);
  });

  test('sends nothing when it applies a conf change', () => {
    const raft = follower();
    raft.applyConfChange({ id: 0n, type: 'add-learner-node', nodeId: FOUR, context });
    expect(raft.hasReady()).toBe(false);
  });
});

test('logBytes grows with appends and shrinks with trimming', () => {
  const raft = leader({ config: { voters: [ONE] } });
  raft.propose(new Uint8Array(10));
  drain(raft);
  expect(raft.logBytes).toBe(58);
  raft.trimLog(1, 1000);
  expect([raft.firstIndex, raft.logBytes]).toEqual([2, 34]);
});

test.each([
  [{ voters: [ONE] }, true, true],
  [{ voters: [ONE], learners: [TWO] }, true, false],
  [{ voters: [TWO] }, false, false],
  [{ voters: [ONE, TWO] }, false, false],
  [{ voters: [ONE], votersOutgoing: [TWO] }, false, false],
])(
  'Raft detects whether it is the only voter or member (configuration: %o, isSingleVoter=%s, isSingleMember=%s)',
  (config, voter, alone) => {
    expect(member({ config })).toMatchObject({ isSingleVoter: voter, isSingleMember: alone });
  },
);

test('a Ready is not idle if it has a write, entries to apply, reads or a role change', () => {
  const idle = { send: [], persist: null, apply: [], reads: [], role: null };
  const persist = { hardState: null, entries: [], snapshot: null, mustSync: true, thenSend: [] };
  const role = { state: 'follower', lead: null, term: 1 } as const;
  const busy = [
    { persist },
    { apply: [entry(1, 1)] },
    { reads: [{ context, index: 1 }] },
    { role },
  ];
  expect(isIdle(idle)).toBe(true);
  expect(busy.filter((part) => isIdle({ ...idle, ...part }))).toEqual([]);
  expect(member().takeReady().reads).toEqual([]);
});

const TOO_LARGE = limits.raftNumberMax + 1;

test.each<[string | null, Message['type'], object]>([
  ['sender ID is the local member ID', 'heartbeat', { from: ONE }],
  ['sender ID is 0', 'heartbeat', { from: 0n }],
  ['term is out of range', 'heartbeat', { term: TOO_LARGE }],
  [null, 'heartbeat', { term: limits.raftNumberMax }],
  ['index is out of range', 'app', { index: TOO_LARGE }],
  ['entries are not consecutive', 'app', { entries: [entry(2, 1)] }],
  ['entry terms decrease', 'app', { entries: [entry(1, 1), entry(2, 0)] }],
  ['entry term exceeds the message term', 'app', { entries: [entry(1, 2)] }],
  ['too long', 'app', { entries: [entry(1, 1), entry(2, 1, 2)] }],
  ['index is out of range', 'snap', snapshotAt(TOO_LARGE)],
  ['snapshot term exceeds the message term', 'snap', snapshotAt(1, 2)],
  ['snapshot configuration is invalid', 'snap', snapshotAt(1, 1, { ...JOINT, learners: [ONE] })],
])(
  'step() returns the reason for rejecting a message, or null for a valid message (result: %s)',
  (reason, type, fields) => {
    const raft = member({ entryProblem: ({ data }) => (data.length > 1 ? 'too long' : null) });
    expect(hear(raft, type, fields)).toBe(reason);
  },
);

test('a follower queues a limited number of responses while its disk hangs', () => {
  const raft = follower();
  hear(raft, 'app', { entries: [entry(1, 1)] });
  raft.takeReady();
  for (let i = 0; i < 2 * AFTER_PERSIST_MAX; i++) hear(raft, 'app', { index: 5 + i, logTerm: 1 });
  raft.persisted();
  const sent = drain(raft);
  expect(sent).toHaveLength(AFTER_PERSIST_MAX);
  expect(sent.at(-1)).toMatchObject({ index: 4 + 2 * AFTER_PERSIST_MAX });
});

describe.each([
  { half: 'incoming', first: FOUR, second: THREE },
  { half: 'outgoing', first: THREE, second: FOUR },
])('a majority of only the $half voters of a joint configuration', ({ first, second }) => {
  const config = { voters: [ONE, TWO, FOUR], votersOutgoing: [ONE, TWO, THREE] };
  const contextOf = (sent: Message[]) =>
    sent.find((message) => message.type === 'heartbeat')?.context;

  test("does not confirm the leader's read", () => {
    const raft = leader({ config });
    raft.requestRead(Buffer.from('read'));
    const echoed = contextOf(drain(raft));
    hear(raft, 'heartbeat-resp', { from: first, context: echoed });
    expect(raft.takeReady().reads).toHaveLength(0);
    hear(raft, 'heartbeat-resp', { from: second, context: echoed });
    expect(raft.takeReady().reads).toHaveLength(1);
  });

  test("does not confirm a follower's read", () => {
    const raft = leader({ config });
    const response = expect.objectContaining({ type: 'read-index-resp', to: first });
    raft.step({ type: 'read-index', from: first, to: ONE, context: Buffer.from('read') });
    const sent = drain(raft);
    expect(sent).not.toContainEqual(response);
    for (const from of [first, second])
      hear(raft, 'heartbeat-resp', { from, context: contextOf(sent) });
    expect(drain(raft)).toContainEqual(response);
  });

  test('does not confirm a heartbeat timestamp', () => {
    const raft = leader({ config });
    raft.tick(1, 100);
    const echoed = contextOf(drain(raft));
    hear(raft, 'heartbeat-resp', { from: first, context: echoed });
    expect(raft.quorumStamp).toBe(Number.NEGATIVE_INFINITY);
    hear(raft, 'heartbeat-resp', { from: second, context: echoed });
    expect(raft.quorumStamp).toBe(100);
  });
});

describe('heartbeat timestamps', () => {
  const heartbeatOf = (raft: Raft) => drain(raft).find((message) => message.type === 'heartbeat');

  test('record when the latest heartbeat that a quorum acknowledged was sent', () => {
    const raft = leader({ config: { learners: [FOUR] } });
    const [first, second, third] = [100, 200.5, 300].map((time) => {
      raft.tick(1, time);
      return heartbeatOf(raft)?.context;
    });
    hear(raft, 'heartbeat-resp', { from: FOUR, context: third });
    hear(raft, 'heartbeat-resp', { term: 1, context: third });
    expect(raft.quorumStamp).toBe(Number.NEGATIVE_INFINITY);
    for (const returned of [second, first]) hear(raft, 'heartbeat-resp', { context: returned });
    expect(raft.quorumStamp).toBe(200);
  });

  test('are confirmed by the same heartbeat response as pending reads', () => {
    const raft = leader();
    raft.requestRead(Buffer.from('read'));
    drain(raft);
    raft.tick(1, 100);
    hear(raft, 'heartbeat-resp', { context: heartbeatOf(raft)?.context });
    expect([raft.quorumStamp, raft.takeReady().reads.length]).toEqual([100, 1]);
  });

  test('are not parsed from other kinds of heartbeat context', () => {
    const contexts = [context, Buffer.alloc(8, 0xff), Buffer.from('recovery 123456')];
    expect(contexts.map(stampOf)).toEqual([null, null, null]);
  });
});

describe('a follower whose leader seems dead', () => {
  /** Member 2, with one entry of the leader 4. */
  function orphan(options: Options = {}, stamped = withStamp(context, 1)) {
    const config = { voters: [ONE, TWO, THREE, FOUR] };
    const raft = member({
      id: TWO,
      preVote: true,
      config,
      random: { below: () => 5, u64: () => 0n },
      ...options,
    });
    hear(raft, 'app', { from: FOUR, to: TWO, entries: [entry(1, 1)] });
    hear(raft, 'heartbeat', { from: FOUR, to: TWO, context: stamped });
    drain(raft);
    const hasForgotten = raft.forgetLeader();
    const sent = () => [...new Set(drain(raft).map(({ type }) => type))];
    const askedBy = (from: MemberId, index = 1, logTerm = 1) => {
      drain(raft);
      hear(raft, 'pre-vote', { from, to: TWO, term: 2, index, logTerm });
      return sent();
    };
    return { raft, hasForgotten, sent, askedBy };
  }

  test.each<[string, Options, Uint8Array?]>([
    ['its leader sends no stamps', {}, context],
    ['pre-vote is off', { preVote: false }],
    ['it is a learner', { config: { voters: [ONE, THREE, FOUR], learners: [TWO] } }],
    ['it is recovering', { abstains: true }],
  ])('keeps its leader and ignores pre-votes if %s', (_, options, stamped) => {
    const { raft, hasForgotten, askedBy } = orphan(options, stamped);
    expect([hasForgotten, raft.lead, askedBy(ONE)]).toEqual([false, FOUR, []]);
  });

  test('does not forget a new leader that has sent no heartbeat timestamp', () => {
    const { raft } = orphan();
    hear(raft, 'heartbeat', { from: THREE, to: TWO, term: 2 });
    expect(raft.forgetLeader()).toBe(false);
  });

  test.each([
    [ONE, 1, 1, 'pre-vote-resp', 'follower'],
    [THREE, 2, 1, 'pre-vote-resp', 'follower'],
    [THREE, 1, 1, 'pre-vote', 'pre-candidate'],
    [ONE, 0, 0, 'pre-vote', 'pre-candidate'],
  ])(
    'grants a pre-vote to a better candidate, or else campaigns itself (candidate %d, index %d, term %d: sends %s as %s)',
    (from, index, logTerm, type, state) => {
      const { raft, askedBy } = orphan();
      expect([askedBy(from, index, logTerm), raft.state]).toEqual([[type], state]);
    },
  );

  test("grants pre-votes to only one candidate until the leader's lease would have expired", () => {
    const { raft, askedBy } = orphan();
    askedBy(ONE);
    ticks(raft, 9);
    expect([askedBy(THREE), askedBy(ONE)]).toEqual([[], ['pre-vote-resp']]);
    raft.tick();
    expect(askedBy(THREE)).toEqual(['pre-vote-resp']);
  });

  test('requests pre-votes on each tick, until it hears from the leader again', () => {
    const { raft, sent } = orphan();
    expect(sent()).toEqual(['pre-vote']);
    raft.tick();
    expect(sent()).toEqual(['pre-vote']);
    hear(raft, 'heartbeat', { from: FOUR, to: TWO });
    raft.tick();
    expect([sent(), raft.lead, raft.term]).toEqual([['heartbeat-resp'], FOUR, 1]);
  });
});
