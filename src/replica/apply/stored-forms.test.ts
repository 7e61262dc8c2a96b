// The exact forms in which the replica stores and sends its state. etcd and earlier releases read them.

import { describe, expect, it } from 'vitest';
import { LoneReplica } from '../../../test/support/lone-replica.ts';
import { MemoryRows } from '../../../test/support/memory-rows.ts';
import { allBuckets, buckets, metaRows, rowKey } from '../../base/buckets.ts';
import { crc32c } from '../../base/crc32c.ts';
import { errors } from '../../base/errors.ts';
import type { RowWrite } from '../../base/ports.ts';
import { hexId, type LeaseId, type MemberId, type RowKey } from '../../base/types.ts';
import { WriteSums } from '../../base/write-sums.ts';
import { configFromOptions } from '../../config/options.ts';
import { MemoryDisk } from '../../platform/memory-disk.ts';
import { EMPTY_CONF_STATE } from '../../raft/membership.ts';
import type { ConfChange } from '../../raft/messages.ts';
import { MemoryEngine } from '../../storage/memory-engine.ts';
import { makeMemberDirs, RESTORING_DIR } from '../bootstrap/bootstrap.ts';
import { clearMarker, hasMarker, setMarker } from '../data-loss/markers.ts';
import { lostWalError } from '../data-loss/policy.ts';
import { LeavingVoters, leavingVoterRows, withLeavingVoters } from '../leaving-voters.ts';
import { requestedIndex, snapshotRequest } from '../snapshot/snapshot-request.ts';
import { hasV2Data, V2BucketReader, writeV2Bucket } from '../snapshot/v2-bucket.ts';
import {
  compareIds,
  Members,
  memberJson,
  memberOf,
  membershipStoreJson,
  parseMembershipStore,
} from './members.ts';
import {
  downgradeJson,
  downgradeRow,
  positionRows,
  receivedRow,
  storedDowngrade,
  storedPosition,
} from './position.ts';
import { digestOf, digestRow, parseDigest, resumeSums } from './state-digest.ts';
import { hashDatabase, hashIn, withHash } from './state-hash.ts';

const [A, B, C] = [0xan, 0xbn, 0xcn] as [MemberId, MemberId, MemberId];
const text = (bytes: Uint8Array | null | undefined) => Buffer.from(bytes ?? []).toString();
const row = (key: string, value: string) => ({ key: key as RowKey, value: Buffer.from(value) });
const getIn = (rows: readonly RowWrite[]) => (key: RowKey) =>
  rows.find((r) => r.key === key)?.value ?? null;

async function engineWith(rows: readonly RowWrite[]): Promise<MemoryEngine> {
  const engine = new MemoryEngine();
  await engine.write(rows);
  return engine;
}

describe('the stored Raft position', () => {
  const joint = {
    voters: [A, B],
    learners: [C],
    votersOutgoing: [A],
    learnersNext: [B],
    autoLeave: true,
  };

  it.each([
    [{ ...EMPTY_CONF_STATE, voters: [A] }, '{"voters":[10],"auto_leave":false}'],
    [
      joint,
      '{"voters":[10,11],"learners":[12],"voters_outgoing":[10],"learners_next":[11],"auto_leave":true}',
    ],
  ])("stores its configuration in etcd's JSON format (case %#)", (confState, json) => {
    const position = { index: 200, term: 130, confState };
    const get = getIn(positionRows(position));
    expect(text(get(metaRows.confState))).toBe(json);
    expect(storedPosition(get)).toEqual(position);
    expect(Buffer.from(get(metaRows.term) ?? []).toString('hex')).toBe('0000000000000082');
  });

  it('includes the index of a received snapshot, under the backend key !receivedIndex', () => {
    expect(receivedRow(200)).toEqual({
      key: '!receivedIndex',
      value: Buffer.from('00000000000000c8', 'hex'),
    });
  });

  it('of an empty backend has no members', () => {
    const confState = {
      voters: [],
      learners: [],
      votersOutgoing: [],
      learnersNext: [],
      autoLeave: false,
    };
    expect(storedPosition(() => null)).toEqual({ index: 0, term: 0, confState });
  });
});

it("the downgrade status is stored in etcd's JSON format, with defaults for missing fields", () => {
  const enabled = { enabled: true, targetVersion: '3.6.0' };
  const json = '{"target-version":"3.6.0","enabled":true}';
  const read = (value: string) => storedDowngrade(getIn([row('edowngrade', value)]));
  expect([downgradeRow, downgradeJson(enabled), read(json)]).toEqual(['edowngrade', json, enabled]);
  for (const value of ['', '{}'])
    expect(read(value)).toEqual({ enabled: false, targetVersion: '' });
  expect(() => read('{"target-version":3}')).toThrow('a downgrade has a target');
});

describe('voters that a joint change is removing', () => {
  const removed = { removed: () => new Set([A, B, C]) };
  const stored = row('!leavingVoters', '{"a":["url"]}');

  it('are loaded from the backend, and completed from the outgoing voters of the Raft configuration', () => {
    const leaving = new LeavingVoters(getIn([stored]), removed, {
      ...EMPTY_CONF_STATE,
      votersOutgoing: [B],
    });
    expect(leaving.list).toEqual([
      { id: A, peerUrls: ['url'] },
      { id: B, peerUrls: [] },
    ]);
    expect([leaving.has(B), leaving.has(C), leaving.takeRows()]).toEqual([true, false, []]);
  });

  it('are written to the backend once after each update of their list', () => {
    const leaving = new LeavingVoters(() => null, removed, EMPTY_CONF_STATE);
    const lists = [[], [{ id: A, peerUrls: ['url'] }], [{ id: A, peerUrls: ['url'] }], []];
    const written = lists.map((list) => {
      leaving.set(list);
      return [...leaving.takeRows(), ...leaving.takeRows()];
    });
    expect(written).toEqual([[], [stored], [stored], [{ key: stored.key, value: null }]]);
  });

  it('round-trip through the data of a snapshot, with or without a backend hash', async () => {
    const plain = Buffer.from('{"Root":1}');
    const data = await withLeavingVoters(plain, (await engineWith([stored])).snapshot());
    expect(JSON.parse(text(data))).toEqual({
      LeavingVoters: stored.value.toString('base64'),
      Root: 1,
    });
    for (const sent of [data, withHash(data, 123)])
      expect(leavingVoterRows(sent)).toEqual([stored]);
    expect(leavingVoterRows(Buffer.from(`{"Root":${data}}`))).toEqual([]);
    const other = await engineWith([row('!leavingVoters2', '{}')]);
    expect(await withLeavingVoters(plain, other.snapshot())).toBe(plain);
  });
});

describe('the hash of a backend', () => {
  it('covers bucket names, keys and values, except the consistent index, term and storage version', async () => {
    const { consistentIndex, term, storageVersion, confState, finishedCompactRev } = metaRows;
    const keys = [
      consistentIndex,
      term,
      storageVersion,
      confState,
      finishedCompactRev,
      'kkey',
      'vnode',
    ];
    const engine = await engineWith(keys.map((key) => row(key, '=')));
    const contents: Record<string, string> = { key: 'key=', meta: 'confState=finishedCompactRev=' };
    const all = allBuckets.map(({ name }) => name + (contents[name] ?? '')).join('');
    let closes = 0;
    const snapshot = () => Object.assign(engine.snapshot(), { close: async () => void closes++ });
    expect(await hashDatabase({ snapshot } as never, async () => {})).toBe(
      crc32c(Buffer.from(all)),
    );
    expect(closes).toBe(1);
  });

  it('is the first field of the data of a snapshot', () => {
    const data = withHash(Buffer.from('{"Root":1}'), 4_000_000_000);
    expect([text(data), hashIn(data)]).toEqual([
      '{"BackendHash":4000000000,"Root":1}',
      4_000_000_000,
    ]);
    expect(hashIn(Buffer.from('{"a":{"BackendHash":1,"b":2}}'))).toBeNull();
  });
});

describe('the state digest', () => {
  it('records the applied index, totals and members, and is rejected if its text was altered', async () => {
    const lone = await LoneReplica.start();
    await lone.whileRunning(lone.replica.propose('leaseGrant', { id: 1n as LeaseId, ttl: 60 }));
    await lone.whileRunning(lone.put('k'));
    const { state } = lone;
    const self = hexId(lone.replica.memberId);
    state.members.replace([...state.members.list(), memberOf('{"isLearner":true}', A)], new Set());
    const writes = new WriteSums();
    const digest = digestOf(state, writes);
    expect(digest).toEqual({
      index: state.appliedIndex,
      totals: {
        revision: 2,
        'compacted revision': state.store.compactRevision,
        'number of keys': 1,
        'number of leases': 1,
        'auth revision': state.auth.revision,
        'member list': `a (learner),${self}`,
      },
      memberIds: ['a', self],
      since: 0,
      sums: writes.sums,
    });
    expect(digestRow(state)).toBeNull();
    const stored = digestRow({
      ...state,
      appliedIndex: state.appliedIndex,
      rows: { writes },
    } as never);
    const line = JSON.stringify(digest);
    expect(stored).toEqual(row('!digest', `${line}\n${crc32c(Buffer.from(line)).toString(16)}\n`));
    expect(parseDigest(`${stored?.value}more`)).toEqual(digest);
    for (const other of [` ${stored?.value}`, '', '\n0']) expect(parseDigest(other)).toBeNull();
    await lone.close();
  });

  it.each([
    [7, 3, 9],
    [8, 8, 0],
  ])(
    'stored at index 7 makes a backend opened at index %d checksum its writes from index %d on',
    (index, since, keys) => {
      const writes = new WriteSums();
      const line = JSON.stringify({ index: 7, since: 3, sums: { ...writes.sums, keys: 9 } });
      const digest = row('!digest', `${line}\n${crc32c(Buffer.from(line)).toString(16)}\n`);
      const position = positionRows({ index, term: 2, confState: EMPTY_CONF_STATE });
      resumeSums({ writes, get: getIn([digest, ...position]) } as never);
      expect(writes).toMatchObject({ since, sums: { keys } });
    },
  );
});

it('a snapshot request is encoded as a heartbeat response with term 1', () => {
  const request = snapshotRequest(A, B, 120);
  expect(request).toEqual({
    type: 'heartbeat-resp',
    from: A,
    to: B,
    term: 1,
    context: Buffer.from('snapshot 120'),
  });
  expect(requestedIndex(request)).toBe(120);
  const contexts = [' snapshot 1', 'snapshot 1 ', 'snapshot x'].map((t) => ({
    context: Buffer.from(t),
  }));
  for (const other of [{ term: 2 }, { type: 'heartbeat' }, ...contexts]) {
    expect(requestedIndex({ ...request, ...other } as never)).toBeNull();
  }
});

describe('the v2 bucket of a snapshot file', () => {
  const position = { index: 9, term: 2, confState: EMPTY_CONF_STATE };

  async function read(...values: (string | Uint8Array)[]) {
    const reader = new V2BucketReader();
    const parts = async function* () {
      yield { name: 'key' };
      yield { name: 'v2store', items: values.map((value) => ({ value })) };
    };
    const passed = await Array.fromAsync(reader.collect(parts() as never), ({ name }) => name);
    expect([passed, reader.isFound]).toEqual([['key', 'v2store'], values.length > 0]);
    return reader;
  }

  it('is needed only if the v2 store has nodes', async () => {
    const has = async (...keys: string[]) =>
      hasV2Data((await engineWith(keys.map((key) => row(key, 'x')))).snapshot());
    expect([await has('vm', 'vo'), await has('vn/key')]).toEqual([false, true]);
    await read();
  });

  it('records its Raft term and index, and is not restored at a different index', async () => {
    const items = new Map<string, Uint8Array>();
    const writer = {
      bucket: (name: string) => expect(name).toBe('v2store'),
      put: items.set.bind(items),
    };
    const engine = await engineWith([row('u', 'no'), row('vn\xe9', 'value'), row('w', 'no')]);
    for await (const _ of writeV2Bucket(writer as never, engine.snapshot(), position));
    expect([...items].map(([key, value]) => [key, Buffer.from(value).toString('latin1')])).toEqual([
      ['\0\0\0\0', '1 2 9'],
      ['\0\0\0\x01', '\0\0\0\x03vn\xe9value'],
    ]);
    const reader = await read(...items.values());
    const rows = new MemoryRows();
    expect([reader.stage(rows, { ...position, index: 10 }), rows.size]).toEqual([false, 0]);
    expect([reader.stage(rows, position), text(rows.get('vn\xe9' as RowKey))]).toEqual([
      true,
      'value',
    ]);
  });

  it.each([
    [['10 2 9'], 'the v2 data has an unknown format; upgrade etcd-node, or pass --skip-v2'],
    ...['\0\0', '\0\0\0\x02vn', '\0\0\0\x02kvalue'].map((item): [string[], string] => [
      ['1 2 9', item],
      'the v2 data is damaged; pass --skip-v2 to restore the rest',
    ]),
  ])('is rejected if it is damaged or in an unknown format (items: %j)', async (items, message) => {
    const reader = await read(...items);
    expect(() => reader.stage(new MemoryRows(), position)).toThrow(message);
  });
});

describe('members', () => {
  const voter = { id: A, name: 'a', peerUrls: ['p', 'q'], clientUrls: ['c'], isLearner: false };
  const learner = { id: B, name: '', peerUrls: ['l'], clientUrls: [], isLearner: true };
  const change = (type: ConfChange['type'], nodeId: MemberId | null, json = '{}'): ConfChange => ({
    id: 0n,
    type,
    nodeId,
    context: Buffer.from(json),
  });

  it('are ordered by ID, and have defaults for fields that are missing or mistyped', () => {
    expect([compareIds(A, B), compareIds(A, A), compareIds(B, A)]).toEqual([-1, 0, 1]);
    const empty = { id: A, name: '', peerUrls: [], clientUrls: [], isLearner: false };
    expect(memberOf('{"name":1,"peerURLs":"p"}', A)).toEqual(empty);
  });

  it('cannot be added as learners beyond the limit in the log entry, which defaults to the local limit', async () => {
    const rows = new MemoryRows();
    const table = await Members.open(rows, { learnersMax: 1 });
    table.replace([voter, learner], new Set([13n as MemberId]));
    const json = memberJson({ ...learner, peerUrls: ['new'] }, { learnersMax: 2 });
    expect(json).toBe('{"id":11,"peerURLs":["new"],"isLearner":true,"maxLearners":2}');
    expect(memberJson(voter, { learnersMax: 2 })).toBe(memberJson(voter));
    const added = [json, '{}', '{"maxLearners":"2"}'].map((j) =>
      table.validate(change('add-learner-node', C, j)),
    );
    expect(added).toEqual([null, errors.tooManyLearners, errors.tooManyLearners]);
    expect(table.validate(change('add-node', C))).toBeNull();
    expect(table.validate(change('add-node', C, '{"peerURLs":["q"]}'))).toBe(errors.peerUrlExist);
    const cancelled = change('remove-node', null);
    expect(table.validate(cancelled)).toBeNull();
    table.apply(cancelled);
    const view = await Members.view(rows);
    expect([view.list(), [...view.removed()]]).toEqual([[voter, learner], [13n]]);
    expect(text(rows.get(rowKey(buckets.membersRemoved, 'd')))).toBe('removed');
  });

  it('round-trip through the JSON of the v2 store', () => {
    const node = (Path: string, Value: string, Children: object | null = null) => {
      return {
        Path,
        CreatedIndex: 1,
        ModifiedIndex: 1,
        ExpireTime: '0001-01-01T00:00:00Z',
        Value,
        Children,
      };
    };
    const store = (cluster: object) => ({
      Root: node('/', '', { 0: node('/0', '', cluster), 1: node('/1', '', {}) }),
      CurrentIndex: 1,
      CurrentVersion: 2,
    });
    const membership = { members: [voter, learner], removed: new Set([C]) };
    const json = membershipStoreJson({ ...membership, clusterVersion: '3.5.0' });
    const a = node('/0/members/a', '', {
      attributes: node('/0/members/a/attributes', '{"name":"a","clientURLs":["c"]}'),
      raftAttributes: node('/0/members/a/raftAttributes', '{"peerURLs":["p","q"]}'),
    });
    const b = node('/0/members/b', '', {
      raftAttributes: node('/0/members/b/raftAttributes', '{"peerURLs":["l"],"isLearner":true}'),
    });
    expect(JSON.parse(text(json))).toEqual(
      store({
        members: node('/0/members', '', { a, b }),
        removed_members: node('/0/removed_members', '', { c: node('/0/removed_members/c', '') }),
        version: node('/0/version', '3.5.0'),
      }),
    );
    expect(parseMembershipStore(json)).toEqual(membership);
    const none = { members: [], removed: new Set<MemberId>() };
    const empty = membershipStoreJson({ ...none, clusterVersion: '' });
    expect(JSON.parse(text(empty))).toEqual(store({ members: node('/0/members', '', {}) }));
    expect(parseMembershipStore(empty)).toEqual(none);
  });
});

describe('the data directory', () => {
  const { config } = configFromOptions({ name: 'one', dataDir: 'data' });

  it('keeps the marker of a lost WAL, and its removal, through a power loss', async () => {
    const disk = new MemoryDisk();
    const directory = { disk, config };
    await makeMemberDirs(disk, config);
    for (const path of ['', 'data/member']) await disk.syncDir(path);
    for (const [change, files] of [
      [setMarker, ['snap', 'wal-lost']],
      [clearMarker, ['snap']],
    ] as const) {
      await change(directory, 'wal-lost');
      await change(directory, 'wal-lost');
      disk.crash(() => false);
      expect(await disk.list('data/member')).toEqual(files);
      expect(await hasMarker(directory, 'wal-lost')).toBe(change === setMarker);
    }
  });

  it('is rejected at startup if it has an unfinished snapshot restore and no backend', async () => {
    const disk = new MemoryDisk();
    await disk.makeDir('data/member.restoring');
    await expect(makeMemberDirs(disk, config)).rejects.toMatchObject({
      name: 'BootstrapError',
      message:
        'a snapshot restore has not finished in data; if none is running, empty that directory and any --wal-dir, and restore again',
    });
    await disk.makeDir('data/member/snap/db');
    await makeMemberDirs(disk, config);
    expect(await disk.list('data')).toEqual(['member', RESTORING_DIR]);
  });

  it('without its WAL gets an error that names the remedy', () => {
    expect(lostWalError('wal', 'it is empty').message).toMatch(
      /^the WAL in wal is truncated or lost: it is empty\. Nothing was deleted\. .*empty data directory.* --skip-wal on its data directory$/,
    );
  });
});
