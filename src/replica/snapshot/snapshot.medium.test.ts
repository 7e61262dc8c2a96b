import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import type { FakeAuth } from '../../../test/support/auth.ts';
import {
  DIR,
  FOLLOWER,
  Follower,
  piecesOf,
  type Sent,
  startLeader,
  stateOf,
} from '../../../test/support/follower.ts';
import type { LoneReplica } from '../../../test/support/lone-replica.ts';
import { crc32c } from '../../base/crc32c.ts';
import { EtcdError } from '../../base/errors.ts';
import { keyFromText, type LeaseId, type MemberId, type RowKey } from '../../base/types.ts';
import { BboltWriter } from '../../bbolt/writer.ts';
import { AlarmAction, AlarmType } from '../../codec/gen/etcdserverpb.ts';
import { decodeKeyValue } from '../../codec/key-value.ts';
import { decodeMessage } from '../../codec/raftpb.ts';
import { FROM_KEY } from '../../mvcc/key-range.ts';
import { readOptions } from '../../mvcc/range.ts';
import { EMPTY_CONF_STATE } from '../../raft/membership.ts';
import type { ConfState, Message, Snapshot, SnapshotMetadata } from '../../raft/messages.ts';
import type { SnapMessage } from '../../raft/peers.ts';
import { MemoryEngine } from '../../storage/memory-engine.ts';
import { RowTable } from '../../storage/rows.ts';
import type { CommandOf, ProposalKind } from '../apply/entry.ts';
import {
  type Member,
  Members,
  membershipStoreJson,
  parseMembershipStore,
} from '../apply/members.ts';
import { positionRows } from '../apply/position.ts';
import { loadPeerSnapshot, reconcileMembers, Snapshots } from './snapshot.ts';

const LEASE = 0x77n as LeaseId;
const never = new AbortController().signal;
const ALL_ROWS = { from: '"' as RowKey, to: '\xff' as RowKey, limit: 1_000_000 };

async function busyLeader(): Promise<LoneReplica> {
  const leader = await startLeader();
  const { replica } = leader;
  const done = async (...proposals: Promise<unknown>[]): Promise<unknown> =>
    leader.whileRunning(Promise.all(proposals));
  await done(replica.propose('leaseGrant', { id: LEASE, ttl: 60 }));
  for (let i = 0; i < 300; i += 100) {
    await done(
      ...Array.from({ length: 100 }, (_, n) => leader.put(`key${1000 + i + n}`, 'x'.repeat(i))),
    );
  }
  await done(leader.put('leased', 'v', LEASE), leader.put('large', 'y'.repeat(400_000)));
  await done(leader.put('key1005', 'again'));
  await done(replica.propose('compaction', { revision: 120, physical: false }));
  const range = { key: keyFromText('key101'), rangeEnd: keyFromText('key102'), prevKv: false };
  await done(replica.propose('deleteRange', range));
  await done(replica.propose('clusterVersionSet', { ver: '3.7.0' }));
  // Advance through the compaction's pauses.
  for (let i = 0; i < 50; i++) await leader.clock.advance(10);
  return leader;
}

/** Returns each key with a checksum, which is faster to compare than its value. */
function pairsOf({ replica }: LoneReplica): readonly string[] {
  const found = replica.view().store.range(readOptions(keyFromText('\0'), FROM_KEY));
  if (found instanceof EtcdError) throw found;
  return found.kvs.map((kv) => `${crc32c(kv)} ${decodeKeyValue(kv).key}`);
}

async function rowsOf({ engine }: LoneReplica): Promise<readonly string[]> {
  return (await engine.scan(ALL_ROWS)).map(({ key, value }) => `${key} ${crc32c(value)}`);
}

async function expectSame(follower: LoneReplica, leader: LoneReplica): Promise<void> {
  const [ours, theirs] = [follower.state, leader.state];
  expect(ours.appliedIndex).toBe(theirs.appliedIndex);
  expect(ours.appliedTerm).toBe(theirs.appliedTerm);
  expect(ours.clusterVersion).toBe(theirs.clusterVersion);
  expect(ours.members.list()).toEqual(theirs.members.list());
  expect(ours.members.removed()).toEqual(theirs.members.removed());
  expect(ours.alarms.list()).toEqual(theirs.alarms.list());
  expect(ours.lessor.leases()).toEqual(theirs.lessor.leases());
  expect([...(ours.lessor.get(LEASE)?.keys ?? [])]).toEqual([keyFromText('leased')]);
  expect([...(ours.lessor.get(LEASE)?.keys ?? [])]).toEqual(['leased']);
  expect(pairsOf(follower)).toEqual(pairsOf(leader));
  const hash = (side: LoneReplica) => side.whileRunning(side.state.store.hashKv(0));
  expect(await hash(follower)).toEqual(await hash(leader));
  expect(follower.rows.liveBytes).toBe(leader.rows.liveBytes);
  expect(follower.replica.confState).toEqual(leader.replica.confState);
}

describe('a member that receives a snapshot', () => {
  it('installs it and keeps it across a restart', async () => {
    const leader = await busyLeader();
    const alarm = { memberId: FOLLOWER, alarm: AlarmType.NOSPACE, action: AlarmAction.ACTIVATE };
    await leader.whileRunning(leader.replica.propose('alarm', alarm));
    const follower = await Follower.start(leader);
    const { lone } = follower;
    await follower.receive(await stateOf(leader));
    await follower.settle();
    expect(lone.fatal).toEqual([]);
    await expectSame(lone, leader);
    expect(await lone.disk.list(DIR)).toEqual([]);
    expect(lone.started.wal.lastIndex).toBe(leader.replica.applied);
    await lone.close();
    lone.crash(() => true);
    await follower.open();
    await expectSame(lone, leader);
    await lone.close();
    await leader.close();
  });

  it('reports its commit index to a leader that believes its log is empty', async () => {
    const leader = await busyLeader();
    const follower = await Follower.start(leader);
    const sent = await stateOf(leader);
    await follower.receive(sent);
    await follower.settle();
    const { from, to, term, snapshot } = sent.message;
    const acknowledged = async (commit: number): Promise<number[]> => {
      const indexes: number[] = [];
      follower.wire.send = (messages: readonly Message[] = []) => {
        for (const one of messages) if (one.type === 'app-resp') indexes.push(one.index);
      };
      const context = new Uint8Array();
      follower.wire.events?.message({ type: 'heartbeat', from, to, term, commit, context });
      await follower.settle();
      return indexes;
    };
    expect(await acknowledged(0)).toEqual([snapshot.metadata.index]);
    expect(await acknowledged(snapshot.metadata.index)).toEqual([]);
    await follower.lone.close();
    await leader.close();
  });

  it('installs a newer snapshot and ignores a stale one', async () => {
    const leader = await busyLeader();
    const first = await stateOf(leader);
    const follower = await Follower.start(leader);
    await follower.receive(first);
    await follower.settle();
    await leader.whileRunning(leader.put('later'));
    await follower.receive(await stateOf(leader));
    await follower.settle();
    await expectSame(follower.lone, leader);
    await follower.receive(first);
    await follower.settle();
    await expectSame(follower.lone, leader);
    expect(follower.lone.fatal).toEqual([]);
    await follower.lone.close();
    await leader.close();
  });

  it('accepts a file with an outdated term row, as etcd 3.4 sends', async () => {
    const leader = await busyLeader();
    const { message, body } = await stateOf(leader);
    const { snapshot } = message;
    const term = snapshot.metadata.term + 1;
    const metadata = { ...snapshot.metadata, term };
    const follower = await Follower.start(leader);
    await follower.receive({
      message: { ...message, term, snapshot: { ...snapshot, metadata } },
      body,
    });
    await follower.settle();
    expect(follower.lone.fatal).toEqual([]);
    expect(follower.lone.replica.applied).toBe(metadata.index);
    expect(follower.lone.state.appliedTerm).toBe(term);
    expect(pairsOf(follower.lone)).toEqual(pairsOf(leader));
    await follower.lone.close();
    await leader.close();
  });

  it('invalidates the tokens of a user that was deleted and recreated', async () => {
    const leader = await busyLeader();
    const propose = <C extends ProposalKind>(kind: C, value: CommandOf<C>) =>
      leader.whileRunning(leader.replica.propose(kind, value, leader.state.auth.root));
    const add = (name: string, password: string) => {
      const hashedPassword = Buffer.from(password).toString('base64');
      return propose('authUserAdd', { name, password: '', options: null, hashedPassword });
    };
    await add('root', 'secret');
    await propose('authUserGrantRole', { user: 'root', role: 'root' });
    await add('one', 'first');
    await propose('authEnable', {});
    const follower = await Follower.start(leader);
    await follower.receive(await stateOf(leader));
    await follower.settle();
    const { tokens } = follower.options.auth as FakeAuth;
    const token = tokens.assign('one', 1, 'token', 7);
    expect(tokens.info(token, 1)).toMatchObject({ user: 'one' });
    await propose('authUserDelete', { name: 'one' });
    await add('one', 'second');
    await follower.receive(await stateOf(leader));
    await follower.settle();
    expect(tokens.info(token, 1)).toBeNull();
    await follower.lone.close();
    await leader.close();
  });

  it('delivers the missed events to existing watchers', async () => {
    const leader = await busyLeader();
    const follower = await Follower.start(leader);
    await follower.receive(await stateOf(leader));
    await follower.settle();
    const seen: string[] = [];
    const sink = {
      deliver: (_: unknown, events: readonly { readonly key: string }[]) => {
        for (const event of events) seen.push(event.key);
        return true;
      },
      compacted: () => expect.unreachable('nothing was compacted'),
      failed: () => expect.unreachable('nothing has failed'),
    };
    const { hub } = follower.lone.state;
    hub.watch(keyFromText('w'), keyFromText('x'), 0, sink);
    for (const key of ['w1', 'w2', 'x', 'w3']) await leader.whileRunning(leader.put(key));
    await follower.receive(await stateOf(leader));
    await follower.settle();
    expect(seen).toEqual(['w1', 'w2', 'w3']);
    await follower.lone.close();
    await leader.close();
  });
});

describe('installing a snapshot', () => {
  it('restarts HashKV and compaction waits that are in flight', async () => {
    const leader = await busyLeader();
    const follower = await Follower.start(leader);
    const { lone } = follower;
    await follower.receive(await stateOf(leader));
    await follower.settle();
    const { store } = lone.state;
    for (const key of ['later', 'last']) await leader.whileRunning(leader.put(key));
    const { revision } = leader.state.store;
    await leader.whileRunning(leader.replica.propose('compaction', { revision, physical: true }));
    // Advance through the compaction's pauses.
    while (leader.state.store.compactionPending) await leader.clock.advance(10);
    const later = await stateOf(leader);
    // The compaction stays pending, because no entry is applied that would start it.
    expect(store.compact(store.revision)).toBeNull();
    const compacted = lone.replica.whenCompacted();
    // Start the hash just before the commit, so that it is still running.
    const begin = lone.engine.beginReplacement.bind(lone.engine);
    const hash = new Promise((resolve) => {
      lone.engine.beginReplacement = async (rows) => {
        const replacement = await begin(rows);
        const commit = (switched: () => void): Promise<void> => {
          resolve(lone.replica.hashKv(0));
          return replacement.commit(switched);
        };
        return { ...replacement, commit };
      };
    });
    await follower.receive(later);
    await follower.settle();
    expect(lone.state.store).not.toBe(store);
    await compacted;
    expect(await lone.whileRunning(hash)).toEqual(
      await leader.whileRunning(leader.replica.hashKv(0)),
    );
    expect(lone.fatal).toEqual([]);
    await lone.close();
    await leader.close();
  });
});

describe('an unusable snapshot', () => {
  const metaRow = (name: string, value: number): [string, Buffer] => {
    const bytes = Buffer.alloc(8);
    bytes.writeBigUInt64BE(BigInt(value));
    return [name, bytes];
  };

  /** A file with these buckets and a position. */
  function fileOf(
    metadata: SnapshotMetadata,
    contents: Record<string, [string, Buffer][]>,
  ): Buffer {
    const { index, term } = metadata;
    const all: Record<string, [string, Buffer][]> = {
      key: [],
      lease: [],
      members: [],
      meta: [metaRow('consistent_index', index), metaRow('term', term)],
      ...contents,
    };
    const write = (writer: BboltWriter): ReturnType<BboltWriter['finish']> => {
      for (const [name, items] of Object.entries(all).sort(([a], [b]) => (a < b ? -1 : 1))) {
        if (name.startsWith('-')) continue;
        if (Object.hasOwn(contents, `-${name}`)) continue;
        writer.bucket(name);
        for (const [key, value] of items) writer.put(key, value);
      }
      return writer.finish();
    };
    const totals = write(new BboltWriter(null));
    const pages: Buffer[] = [];
    write(new BboltWriter({ totals, write: (bytes) => pages.push(Buffer.from(bytes)) }));
    return Buffer.concat(pages);
  }

  const revision = (main: number): string =>
    Buffer.from(`${main.toString(16).padStart(16, '0')}5f0000000000000000`, 'hex').toString(
      'latin1',
    );

  const broken: Record<string, { make: (sent: Sent) => Sent; reason: RegExp }> = {
    'is truncated': {
      make: ({ message, body }) => ({ message, body: body.subarray(0, body.length - 4096) }),
      reason: /it ends after \d+ bytes/,
    },
    'is empty': {
      make: ({ message }) => ({ message, body: Buffer.alloc(0) }),
      reason: /not a bbolt file/,
    },
    'is no bbolt file': {
      make: ({ message, body }) => ({ message, body: Buffer.alloc(body.length, 'garbage') }),
      reason: /not a bbolt file/,
    },
    'has a page of garbage': {
      make: ({ message, body }) => {
        const damaged = Buffer.from(body);
        damaged.fill(0xa5, 3 * 4096, 4 * 4096);
        return { message, body: damaged };
      },
      reason: /page 3/,
    },
    'has the wrong applied index': {
      make: ({ message, body }) => {
        const { snapshot } = message;
        const metadata = { ...snapshot.metadata, index: snapshot.metadata.index + 1 };
        return { message: { ...message, snapshot: { ...snapshot, metadata } }, body };
      },
      reason: /its applied index is \d+/,
    },
    'has a later term than it says': {
      make: ({ message, body }) => {
        const { snapshot } = message;
        const metadata = { ...snapshot.metadata, term: snapshot.metadata.term - 1 };
        return { message: { ...message, snapshot: { ...snapshot, metadata } }, body };
      },
      reason: /its last entry has term \d+, not \d+/,
    },
    'lacks a bucket': {
      make: ({ message }) => ({
        message,
        body: fileOf(message.snapshot.metadata, { '-lease': [] }),
      }),
      reason: /it has no bucket lease/,
    },
    'has other members than the configuration': {
      make: ({ message }) => ({
        message: { ...message, snapshot: { ...message.snapshot, data: Buffer.alloc(0) } },
        body: fileOf(message.snapshot.metadata, {}),
      }),
      reason: /its members are \[\], but Raft expects \[[0-9a-f]+ 5a6c8ce0aa5376d1\]/,
    },
    'has no applied index': {
      make: ({ message }) => ({ message, body: fileOf(message.snapshot.metadata, { meta: [] }) }),
      reason: /its applied index is 0/,
    },
    'has records that are not named by revisions': {
      make: ({ message }) => ({
        message,
        body: fileOf(message.snapshot.metadata, { key: [['foo', Buffer.from('bar')]] }),
      }),
      reason: /named by a revision/,
    },
    'has malformed key-value records': {
      make: ({ message }) => ({
        message,
        body: fileOf(message.snapshot.metadata, { key: [[revision(2), Buffer.alloc(40, 0xff)]] }),
      }),
      reason: /./,
    },
    'has malformed leases': {
      make: ({ message }) => ({
        message,
        body: fileOf(message.snapshot.metadata, { lease: [['12345678', Buffer.alloc(9, 0xff)]] }),
      }),
      reason: /./,
    },
  };

  for (const [name, { make, reason }] of Object.entries(broken)) {
    it(`is rejected and cleaned up if it ${name}`, async () => {
      const leader = await busyLeader();
      const follower = await Follower.start(leader);
      const { lone } = follower;
      await follower.receive(await stateOf(leader));
      await follower.settle();
      await leader.whileRunning(leader.put('later'));
      const good = await stateOf(leader);
      await lone.whileRunning(lone.replica.flush());
      const before = await rowsOf(lone);
      const { applied } = lone.replica;
      await expect(follower.receive(make(good))).rejects.toThrow(reason);
      await follower.settle();
      expect(lone.replica.applied).toBe(applied);
      expect(await rowsOf(lone)).toEqual(before);
      expect(await lone.disk.list(DIR)).toEqual([]);
      expect(lone.fatal).toEqual([]);
      await follower.receive(good);
      await follower.settle();
      await expectSame(lone, leader);
      await lone.close();
      await leader.close();
    });
  }

  it('is cleaned up if the sender disconnects or the transfer is aborted', async () => {
    const leader = await busyLeader();
    const follower = await Follower.start(leader);
    const { message, body } = await stateOf(leader);
    const stop = new AbortController();
    async function* cutOff() {
      yield body.subarray(0, 5000);
      throw new Error('socket hang up');
    }
    async function* stuck() {
      yield body.subarray(0, 5000);
      stop.abort(new Error('the member stops'));
      await new Promise(() => undefined);
    }
    const { options, lone } = follower;
    const { state } = lone;
    await expect(loadPeerSnapshot(options, state, message, cutOff(), never)).rejects.toThrow(
      'cannot be used: socket hang up',
    );
    const stopped = loadPeerSnapshot(options, state, message, stuck(), stop.signal);
    await expect(stopped).rejects.toThrow('the member stops');
    expect(await follower.lone.disk.list(DIR)).toEqual([]);
    const received = await loadPeerSnapshot(options, state, message, piecesOf(body), never);
    await received.replacement.discard();
    expect(follower.lone.replica.applied).toBe(0);
    await follower.lone.close();
    await leader.close();
  });
});

describe('a snapshot from etcd 3.4.23', () => {
  const fixture = (path: string): Buffer =>
    readFileSync(new URL(`../../../test/fixtures/${path}`, import.meta.url));

  async function emptyFollower(): Promise<Follower> {
    return Follower.start(await startLeader());
  }

  /** Builds the snapshot message for a file saved from a single member. */
  function messageFor(metadata: SnapshotMetadata, data: Uint8Array): SnapMessage {
    return {
      type: 'snap',
      from: 1n as MemberId,
      to: FOLLOWER,
      term: 9,
      snapshot: { metadata, data },
    };
  }

  const alone = (id: bigint): ConfState => ({
    voters: [id as MemberId],
    learners: [],
    votersOutgoing: [],
    learnersNext: [],
    autoLeave: false,
  });

  it('loads from a captured peer request', async () => {
    const request = fixture('peer/post-raft-snapshot-body.bin');
    const length = Number(request.readBigUInt64BE(0));
    const message = decodeMessage(request.subarray(8, 8 + length));
    if (message?.type !== 'snap') throw new Error('not a snapshot');
    const { lone, options } = await emptyFollower();
    const body = request.subarray(8 + length);
    const { state } = await loadPeerSnapshot(options, lone.state, message, piecesOf(body), never);
    expect(state.appliedIndex).toBe(21);
    expect(state.appliedTerm).toBe(2);
    expect(state.clusterVersion).toBe('3.4.0');
    expect(state.members.list().map(({ name, id }) => `${name}=${id.toString(16)}`)).toEqual([
      'm3=32bcf7f20105f8d3',
      'm2=5a6c8ce0aa5376d1',
      'm1=76289e71d0434b15',
      '=cd979d17443ea5e5',
    ]);
    lone.crash(() => true);
  });

  it('has the same HashKV as in etcd', async () => {
    const { lone, options } = await emptyFollower();
    const body = fixture('bbolt/snapshot-3keys.db');
    const metadata = { index: 7, term: 2, confState: alone(0x93c4a4ed5e77f1c2n) };
    const message = messageFor(metadata, Buffer.alloc(0));
    const { state } = await loadPeerSnapshot(options, lone.state, message, piecesOf(body), never);
    const { store, members } = state;
    expect(await lone.whileRunning(store.hashKv(0))).toMatchObject({
      hash: 1789617539,
      hashRevision: 4,
    });
    expect(members.list()).toMatchObject([{ name: 'n1', clientUrls: ['http://127.0.0.1:21379'] }]);
    lone.crash(() => true);
  });
});

const id = (n: bigint) => n as MemberId;
const member = (n: bigint, changes: Partial<Member> = {}): Member => ({
  id: id(n),
  name: `m${n}`,
  peerUrls: [`http://127.0.0.1:${2380n + n}`],
  clientUrls: [`http://127.0.0.1:${12380n + n}`],
  isLearner: false,
  ...changes,
});

async function rowsWith(members: readonly Member[], removed: readonly bigint[]): Promise<RowTable> {
  const rows = await RowTable.open(new MemoryEngine());
  const table = await Members.open(rows, { learnersMax: 1 });
  table.replace(members, new Set(removed.map(id)));
  return rows;
}

function snapshotOf(
  voters: readonly bigint[],
  learners: readonly bigint[],
  data: Uint8Array,
): Snapshot {
  const confState = {
    voters: voters.map(id),
    learners: learners.map(id),
    votersOutgoing: [],
    learnersNext: [],
    autoLeave: false,
  };
  return { metadata: { index: 5, term: 1, confState }, data };
}

const NOTHING = Buffer.alloc(0);

it("reconcileMembers keeps a snapshot's member table if it matches the Raft configuration", async () => {
  const members = [member(1n), member(2n, { isLearner: true })];
  const rows = await rowsWith(members, [9n]);
  await reconcileMembers(rows, snapshotOf([1n], [2n], NOTHING));
  const table = await Members.open(rows, { learnersMax: 1 });
  expect(table.list()).toEqual(members);
  expect([...table.removed()]).toEqual([9n]);
});

it("reconcileMembers takes learner flags from the snapshot's Raft configuration", async () => {
  const rows = await rowsWith([member(1n), member(2n, { isLearner: true })], []);
  await reconcileMembers(rows, snapshotOf([1n, 2n], [], NOTHING));
  expect((await Members.view(rows)).list()).toEqual([member(1n), member(2n)]);
});

it("reconcileMembers takes members from the v2 store if the snapshot file has another cluster's members", async () => {
  const rows = await rowsWith([member(7n), member(1n, { name: 'old' })], [8n]);
  const data = membershipStoreJson({
    members: [member(1n), member(2n)],
    removed: new Set([id(9n)]),
    clusterVersion: '3.4.0',
  });
  await reconcileMembers(rows, snapshotOf([1n], [2n], data));
  const table = await Members.view(rows);
  expect(table.list()).toEqual([member(1n), member(2n, { isLearner: true })]);
  expect([...table.removed()]).toEqual([9n]);
});

it('reconcileMembers takes URLs and names from the v2 store, because an etcd 3.5 snapshot file may lack them', async () => {
  const asAdded = member(1n, { name: '', peerUrls: ['http://old:2380'], clientUrls: [] });
  const neverStarted = member(2n, { clientUrls: [] });
  const rows = await rowsWith([asAdded, neverStarted], []);
  const data = membershipStoreJson({
    members: [member(1n), { ...neverStarted, name: '' }],
    removed: new Set(),
    clusterVersion: '3.5.0',
  });
  await reconcileMembers(rows, snapshotOf([1n, 2n], [], data));
  expect((await Members.view(rows)).list()).toEqual([member(1n), neverStarted]);
});

it('reconcileMembers rejects a snapshot whose file and v2 store both have the wrong members', async () => {
  const rows = await rowsWith([member(7n)], []);
  const data = membershipStoreJson({
    members: [member(1n), member(2n)],
    removed: new Set(),
    clusterVersion: '',
  });
  const expected = 'its members are [7], but Raft expects [1]';
  await expect(reconcileMembers(rows, snapshotOf([1n], [], data))).rejects.toThrow(expected);
  await expect(reconcileMembers(rows, snapshotOf([1n], [], NOTHING))).rejects.toThrow(expected);
});

it('parseMembershipStore reads the members from a v2 store of etcd 3.4.23', () => {
  const folder = new URL('../../../test/fixtures/peer/', import.meta.url);
  const { members, removed } = parseMembershipStore(
    readFileSync(new URL('v2store-from-go-3.4.23.json', folder)),
  );
  expect(removed.size).toBe(0);
  expect(members).toContainEqual({
    id: id(0x76289e71d0434b15n),
    name: 'm1',
    peerUrls: ['http://127.0.0.1:21471'],
    clientUrls: ['http://127.0.0.1:21491'],
    isLearner: false,
  });
  expect(members).toContainEqual({
    id: id(0xcd979d17443ea5e5n),
    name: '',
    peerUrls: ['http://127.0.0.1:21474'],
    clientUrls: [],
    isLearner: false,
  });
  expect(members).toHaveLength(4);
});

it.each([
  ['of its own term', 5, true],
  ['of a later leader, whose entries it has applied meanwhile', 6, false],
])(
  'a leader sends a snapshot only if it is not from a later term (snapshot %s; sent: %s)',
  async (_whose, term, isSent) => {
    const [from, to] = [1n as MemberId, 2n as MemberId];
    const metadata = { index: 9, term: 5, confState: EMPTY_CONF_STATE };
    const message: SnapMessage = {
      type: 'snap',
      from,
      to,
      term: 5,
      snapshot: { metadata, data: NOTHING },
    };
    let closed = 0;
    const engine = new MemoryEngine();
    await engine.write(positionRows({ ...metadata, index: 10, term }));
    const snapshot = engine.snapshot.bind(engine);
    engine.snapshot = () => {
      const view = snapshot();
      const close = async (): Promise<void> => void closed++;
      return { scan: view.scan, walk: view.walk, close };
    };
    const { options, lone } = await Follower.start(await startLeader());
    const sent: SnapMessage[] = [];
    const snapshots = new Snapshots(
      { ...options, engine },
      { sendSnapshot: async (given) => sent.push(given) > 0 },
      { state: lone.state, flush: async () => {} },
      never,
    );
    expect(await snapshots.send(message)).toBe(isSent);
    expect(sent.map(({ snapshot: { metadata } }) => metadata.index)).toEqual(isSent ? [10] : []);
    expect(closed).toBe(isSent ? 0 : 1);
    await lone.close();
  },
);
