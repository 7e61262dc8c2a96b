/** A member that has lost its WAL counts for no quorum until its recovery ends. */

import { describe, expect, test } from 'vitest';
import { EMPTY_BYTES, type MemberId } from '../base/types.ts';
import { EMPTY_CONF_STATE } from './membership.ts';
import type { Entry, Message } from './messages.ts';
import { Raft } from './raft.ts';

const [ONE, TWO, THREE] = [1n as MemberId, 2n as MemberId, 3n as MemberId];
const CONFIG = { ...EMPTY_CONF_STATE, voters: [ONE, TWO, THREE] };
const FROM_LEADER = { from: TWO, to: ONE, term: 2 } as const;
const READ = Buffer.from('read');

const entry = (index: number, term = 2): Entry => ({ type: 'normal', term, index, data: READ });
const heartbeat = (commit = 0): Message => ({
  type: 'heartbeat',
  ...FROM_LEADER,
  commit,
  context: READ,
});
const append = (index: number, logTerm: number, entries: Entry[], commit: number): Message => ({
  type: 'app',
  ...FROM_LEADER,
  index,
  logTerm,
  entries,
  commit,
});
const snapshot = (index: number, term: number): Message => ({
  type: 'snap',
  ...FROM_LEADER,
  snapshot: { metadata: { index, term, confState: CONFIG }, data: EMPTY_BYTES },
});

/** A member without entries knows no configuration either. */
function member(id: MemberId, entries: readonly Entry[] = [], nonce = 7n): Raft {
  return new Raft({
    id,
    electionTicks: 10,
    heartbeatTicks: 1,
    preVote: false,
    checkQuorum: true,
    random: { below: () => 0, u64: () => nonce },
    appendBytesMax: 1000,
    appendsInflightMax: 8,
    applyBytesMax: 1000,
    decodeConfChange: () => null,
    abstains: id === ONE,
    restored: {
      hardState: { term: 1, vote: null, commit: entries.length },
      snapshot: { index: 0, term: 0, confState: EMPTY_CONF_STATE },
      confState: entries.length === 0 ? EMPTY_CONF_STATE : CONFIG,
      entries,
      applied: entries.length,
    },
  });
}

/** Steps the messages, completes all writes, and returns the messages sent. */
function exchange(raft: Raft, ...messages: readonly Message[]): readonly Message[] {
  for (const message of messages) expect(raft.step(message)).toBeNull();
  const sent: Message[] = [];
  while (raft.hasReady()) {
    const { send, persist } = raft.takeReady();
    sent.push(...send, ...(persist?.thenSend ?? []));
    if (persist !== null) raft.persisted();
  }
  return sent;
}

function requestOf(raft: Raft): Extract<Message, { type: 'read-index' }> {
  exchange(raft, heartbeat());
  raft.tick();
  const [request] = exchange(raft);
  if (request?.type !== 'read-index') throw new Error('the member has requested no read');
  return request;
}

function confirmed(raft: Raft, { context } = requestOf(raft)): Raft {
  exchange(raft, { type: 'read-index-resp', ...FROM_LEADER, index: 1, context });
  return raft;
}

describe('a member that lost its WAL', () => {
  test('responds to nothing and stores nothing until a quorum has confirmed the leader', () => {
    const raft = member(ONE);
    expect(exchange(raft, heartbeat(), append(0, 0, [entry(1)], 1), snapshot(5, 2))).toEqual([]);
    expect(raft.lastIndex).toBe(0);
  });

  test('ignores the response to a leadership check that it began before a restart', () => {
    const raft = confirmed(member(ONE), requestOf(member(ONE, [], 8n)));
    expect(exchange(raft, heartbeat())).toEqual([]);
  });

  test('gets its ReadIndex response in a cluster of three only after the third member confirms the leader', () => {
    const leader = member(TWO, [entry(1, 1)]);
    const third = member(THREE, [entry(1, 1)]);
    const toThird = (sent: readonly Message[]) =>
      exchange(leader, ...exchange(third, ...sent.filter(({ to }) => to === THREE)));
    leader.campaign();
    toThird(toThird(exchange(leader)));
    expect(leader.commit).toBe(2);
    const round = exchange(leader, requestOf(member(ONE)));
    expect(round.map(({ type }) => type)).toEqual(['heartbeat', 'heartbeat']);
    expect(toThird(round)).toContainEqual(
      expect.objectContaining({ type: 'read-index-resp', to: ONE }),
    );
  });
});

describe('a member that lost its WAL and follows a quorum-confirmed leader', () => {
  test('acknowledges only committed entries until its recovery ends', () => {
    const raft = confirmed(member(ONE));
    const entries = [entry(1), entry(2), entry(3)];
    expect(exchange(raft, append(0, 0, entries, 1))).toMatchObject([{ index: 1, reject: false }]);
    expect(exchange(raft, append(3, 2, [], 2))).toMatchObject([{ index: 2, reject: false }]);
    raft.resumeVoting();
    expect(exchange(raft, append(3, 2, [], 2))).toMatchObject([{ index: 3, reject: false }]);
  });

  test('neither confirms nor requests linearizable reads', () => {
    const raft = confirmed(member(ONE));
    expect(raft.requestRead(READ)).toBe(false);
    raft.tick();
    expect(exchange(raft, heartbeat())).toMatchObject([
      { type: 'heartbeat-resp', context: EMPTY_BYTES },
    ]);
  });

  test('commits nothing on a heartbeat, because the leader may rely on the lost log', () => {
    const raft = confirmed(member(ONE));
    exchange(raft, append(0, 0, [entry(1), entry(2)], 1), heartbeat(2));
    expect(raft.commit).toBe(1);
  });
});

describe('an initial member that is recovering from a lost WAL', () => {
  const initialMember = (): Raft => confirmed(member(ONE, [entry(1, 1)]));
  const next = append(1, 1, [entry(2)], 2);

  test.each([
    ['sends them', append(0, 0, [entry(1, 1)], 2)],
    ['has counted them', heartbeat(1)],
  ])('keeps its bootstrap entries if the leader %s', (_, proof) => {
    const raft = initialMember();
    expect(exchange(raft, next)).toMatchObject([{ reject: true, rejectHint: 0 }]);
    exchange(raft, proof);
    expect(exchange(raft, next)).toMatchObject([{ reject: false, index: 2 }]);
  });

  test('rejects appends after unconfirmed bootstrap entries until a snapshot replaces those entries', () => {
    const raft = initialMember();
    expect(exchange(raft, snapshot(1, 1), next)).toMatchObject([{ reject: true }]);
    expect(exchange(raft, snapshot(2, 2))).toMatchObject([{ reject: false, index: 2 }]);
    expect(exchange(raft, append(2, 2, [entry(3)], 3))).toMatchObject([
      { reject: false, index: 3 },
    ]);
  });
});
