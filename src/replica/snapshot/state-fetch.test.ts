// A member with a WAL and no backend fetches state from peers that the test plays.

import { describe, expect, it } from 'vitest';
import {
  FOLLOWER,
  Follower,
  piecesOf,
  type Sent,
  startLeader,
  stateOf,
} from '../../../test/support/follower.ts';
import { Gate } from '../../../test/support/gate.ts';
import { putEntry } from '../../../test/support/log-tail.ts';
import { SilentPeers } from '../../../test/support/lone-replica.ts';
import { must } from '../../base/assert.ts';
import { limits } from '../../base/limits.ts';
import { EMPTY_BYTES, type MemberId } from '../../base/types.ts';
import type { Message } from '../../raft/messages.ts';
import { MemoryEngine } from '../../storage/memory-engine.ts';
import { RowTable } from '../../storage/rows.ts';
import { Wal } from '../../wal/wal.ts';
import { openState } from '../apply/open-state.ts';
import { storedPosition } from '../apply/position.ts';
import { withHash } from '../apply/state-hash.ts';
import { hasMarker } from '../data-loss/markers.ts';
import { requestedIndex } from './snapshot-request.ts';
import { fetchState } from './state-fetch.ts';

const [A, B, C, STRANGER] = [1n, 2n, 3n, 9n] as [MemberId, MemberId, MemberId, MemberId];
const entry = (index: number) => ({ ...putEntry(`k${index}`, 'v'), term: 2, index });

/** The WAL has four entries of term 2. The member needs those up to 3, or a snapshot from 2 on. */
async function fetching({ active = [A, B], distrusted = [] as MemberId[], logTerm = 2 } = {}) {
  const leader = await startLeader();
  const { lone, options } = await Follower.start(leader);
  await lone.close();
  const { clock, disk } = lone;
  const open = () => Wal.open(disk, 'data/member/wal', { clock });
  const { wal } = await open();
  await wal.append({
    entries: [1, 2, 3, 4].map((index) => ({ ...entry(index), term: logTerm })),
    hardState: { term: 2, vote: null, commit: 3 },
    mustSync: true,
  });
  await wal.close();
  const engine = new MemoryEngine();
  const state = await openState(options, await RowTable.open(engine, {}));
  const sent: Message[] = [];
  const peers = Object.assign(new SilentPeers(), {
    send: (messages: readonly Message[]) => sent.push(...messages),
    activeSinceMs: (id: MemberId) => (active.includes(id) ? 0 : null),
  });
  const stop = new AbortController();
  const result: { value: unknown } = { value: 'pending' };
  const settled = (value: unknown) => (result.value = value);
  fetchState({
    ...options,
    engine,
    state,
    peers,
    signal: stop.signal,
    recovered: await open(),
    index: 3,
    snapshotIndex: () => 2,
    members: new Set([A, B, C]),
    distrusted: new Set(distrusted),
  }).then(settled, settled);
  await clock.settle();
  const events = must(peers.events, 'the fetch has begun');
  const deliver = (type: Message['type'], fields: object = {}) => {
    const zeros = { index: 0, logTerm: 0, commit: 0, entries: [], context: EMPTY_BYTES };
    events.message({ ...zeros, type, from: A, to: FOLLOWER, term: 2, ...fields } as Message);
  };
  const advance = async (ms: number) => {
    await clock.advance(ms);
    return sent.splice(0);
  };
  const hear = (type: Message['type'], fields: object = {}) => {
    deliver(type, fields);
    return advance(10);
  };
  const offer = ({ message, body }: Sent, from = A, pieces = piecesOf(body)) =>
    events.snapshot({ ...message, from }, pieces);
  return {
    leader,
    lone,
    options,
    engine,
    state,
    events,
    stop,
    result,
    open,
    deliver,
    advance,
    hear,
    offer,
  };
}

describe("a member that rebuilds its backend from the leader's log", () => {
  it('requests entries by rejecting an append, and applies them up to the required index', async () => {
    const { lone, engine, state, result, hear } = await fetching();
    const response = { type: 'app-resp', from: FOLLOWER, to: A, term: 2, logTerm: 0 };
    expect(await hear('app', { index: 4 })).toEqual([
      { ...response, index: 4, reject: true, rejectHint: 0 },
    ]);
    expect(await hear('app', { entries: [1, 2].map(entry) })).toEqual([
      { ...response, index: 2, reject: false, rejectHint: 0 },
    ]);
    expect(await hear('app', { index: 3 })).toMatchObject([{ reject: true, rejectHint: 2 }]);
    expect(result.value).toBe('pending');
    expect(await hear('app', { index: 1, entries: [2, 3, 4].map(entry) })).toMatchObject([
      { index: 3 },
    ]);
    expect(result.value).toEqual({ state, donor: A, hash: null });
    expect([storedPosition((key) => engine.get(key)).index, lone.clock.timerCount]).toEqual([3, 0]);
  });

  it.each([
    ['of another term', { term: 3 }],
    ['of a distrusted peer', { from: B }],
    ['of a non-member', { from: STRANGER }],
  ])('ignores the entries %s', async (_, fields) => {
    const { state, hear } = await fetching({ distrusted: [B] });
    expect([await hear('app', { entries: [entry(1)], ...fields }), state.appliedIndex]).toEqual([
      [],
      0,
    ]);
  });

  it('stops rejecting appends once a heartbeat commits entries that the member lacks', async () => {
    const { hear } = await fetching();
    expect(await hear('heartbeat')).toMatchObject([{ type: 'heartbeat-resp' }]);
    expect(await hear('app', { index: 4 })).toHaveLength(1);
    await hear('heartbeat', { commit: 1 });
    expect(await hear('app', { index: 4 })).toEqual([]);
  });
});

describe('a member that is fetching its state from peers', () => {
  const request = { from: B, term: 3, index: 4, logTerm: 2 };

  it('grants and persists votes, but ignores a timeout-now message', async () => {
    const { open, hear } = await fetching();
    expect(await hear('timeout-now', { term: 9 })).toEqual([]);
    expect(await hear('pre-vote', request)).toMatchObject([
      { type: 'pre-vote-resp', reject: false },
    ]);
    expect(await hear('vote', request)).toMatchObject([{ type: 'vote-resp', reject: false }]);
    expect((await open()).hardState).toMatchObject({ term: 3, vote: B });
    expect(await hear('vote', { ...request, term: 4 })).toMatchObject([{ term: 4 }]);
  });

  it('votes only after the leader has been silent for an election timeout', async () => {
    const { advance, hear } = await fetching({ active: [] });
    await hear('heartbeat');
    expect(await hear('vote', request)).toEqual([]);
    await advance(1000);
    expect(await hear('vote', request)).toHaveLength(1);
  });

  it('queues a limited number of incoming messages', async () => {
    const { deliver, advance } = await fetching();
    for (let i = 0; i <= limits.messagesQueuedMax; i++) deliver('app', { index: 4 });
    expect(await advance(10)).toHaveLength(limits.messagesQueuedMax);
  });
});

describe('fetching the state from peers fails', () => {
  it.each([
    { wal: 'was rolled back', logTerm: 2, isMarked: false },
    { wal: 'has no entry from a leader', logTerm: 1, isMarked: true },
  ])('if the WAL lacks acknowledged entries, and $wal', async ({ logTerm, isMarked }) => {
    const { options, result, hear } = await fetching({ logTerm });
    await hear('heartbeat', { commit: 5 });
    expect(String(result.value)).toContain('but more was acknowledged');
    expect(await hasMarker(options, 'wal-lost')).toBe(isMarked);
  });

  it('if the member was removed', async () => {
    const { events, result, advance } = await fetching();
    events.removed();
    await advance(0);
    expect(String(result.value)).toContain(
      'the member has been permanently removed from the cluster',
    );
  });

  it('if it is aborted, and a snapshot that arrives afterwards is rejected', async () => {
    const { leader, stop, result, advance, offer } = await fetching();
    stop.abort('stopped');
    await advance(0);
    expect(result.value).toBe('stopped');
    await expect(offer(await stateOf(leader))).rejects.toBe('stopped');
  });
});

describe('a snapshot for rebuilding the backend', () => {
  it('is requested twice a second, round-robin from the connected, trusted peers', async () => {
    const requests = await (await fetching({ active: [A, B, C], distrusted: [B] })).advance(1500);
    expect(requests.map((request) => [request.to, requestedIndex(request)])).toEqual([
      [A, 2],
      [C, 2],
      [A, 2],
    ]);
    expect(await (await fetching({ active: [] })).advance(1500)).toEqual([]);
  });

  it('is refused from the wrong sender, at too low an index, or while another arrives', async () => {
    const { leader, engine, result, advance, offer } = await fetching({ distrusted: [C] });
    const { message, body } = await stateOf(leader);
    const { metadata, data } = message.snapshot;
    const at = (index: number) => ({
      body,
      message: {
        ...message,
        snapshot: { metadata: { ...metadata, index }, data: withHash(data, 77) },
      },
    });
    const sent = at(metadata.index);
    await expect(offer(sent, STRANGER)).rejects.toThrow('the sender is not a known member');
    await expect(offer(sent, C)).rejects.toThrow('its last snapshot was wrong');
    await expect(offer(at(1))).rejects.toThrow('the WAL needs a snapshot at index 2 or later');
    await expect(offer(at(2))).rejects.toThrow('cannot be used');
    const gate = new Gate();
    const slowly = async function* () {
      await gate.pass();
      yield body;
    };
    const received = offer(sent, B, slowly());
    await expect(offer(sent)).rejects.toThrow('another snapshot is being received');
    expect(await advance(1000)).toEqual([]);
    await gate.open();
    await received;
    await advance(10);
    expect(result.value).toMatchObject({
      donor: B,
      hash: 77,
      state: { appliedIndex: metadata.index },
    });
    expect(storedPosition((key) => engine.get(key))).toEqual(metadata);
  });
});

describe('a member that needs the leader to resend its log', () => {
  /** The other messages among 13 requests, with the number of requests before each. */
  async function changes(commit: number | null, to = FOLLOWER) {
    const { advance, hear } = await fetching();
    if (commit !== null) await hear('heartbeat', { commit, to });
    const sent = await advance(13 * 500);
    return sent.flatMap((message, i) => (requestedIndex(message) === null ? [[i, message]] : []));
  }

  it('asks for a leadership transfer after three failed rounds of requests, and forces an election after six', async () => {
    expect(await changes(3)).toEqual([
      [7, { type: 'transfer-leader', from: B, to: A, term: 2 }],
      [14, { type: 'heartbeat-resp', from: FOLLOWER, to: A, term: 3, context: EMPTY_BYTES }],
    ]);
  });

  it('forces no leader change if the leader can resend from the start, or if no leader is known', async () => {
    expect([await changes(0), await changes(null), await changes(3, C)]).toEqual([[], [], []]);
  });
});
