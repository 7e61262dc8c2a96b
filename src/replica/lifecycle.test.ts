// What a replica leaves behind when it starts, is forced to start, fails or closes.

import { describe, expect, it } from 'vitest';
import { Follower, piecesOf, startLeader, stateOf } from '../../test/support/follower.ts';
import {
  appendToWal,
  changeEntry,
  type Payload,
  putEntry,
  removalOf,
} from '../../test/support/log-tail.ts';
import { LoneReplica, SilentPeers } from '../../test/support/lone-replica.ts';
import { errors } from '../base/errors.ts';
import { EMPTY_BYTES, type MemberId } from '../base/types.ts';
import { openReplicatedStore } from '../member/replicated-store.ts';
import type { MemoryDisk } from '../platform/memory-disk.ts';
import { encodeJointChange } from './apply/entry.ts';
import { loadPeerSnapshot } from './snapshot/snapshot.ts';

const [B, C] = [2n, 3n] as [MemberId, MemberId];
const FORCED = { settings: { forceNewCluster: true } };
const added = (id: MemberId) =>
  ({
    type: 'add-node',
    nodeId: id,
    member: { id, name: '', peerUrls: [`peer ${id}`], clientUrls: [], isLearner: false },
  }) as const;

/** Returns the paths of the files that are opened from now on and not closed. */
function openFilesOf(disk: MemoryDisk): () => string[] {
  const files = new Map<object, string>();
  const open = disk.open.bind(disk);
  disk.open = async (path, mode) => {
    const file = await open(path, mode);
    files.set(file, path);
    return { ...file, close: () => file.close().then(() => void files.delete(file)) };
  };
  return () => [...files.values()];
}

/** A single member that has applied two entries, and whose WAL has these further ones. */
async function stoppedWith(tail: (self: MemberId) => Payload[], committed = 0) {
  const lone = await LoneReplica.start();
  await lone.close();
  await appendToWal('data', tail(lone.replica.memberId), { committed, disk: lone.disk });
  lone.engine = lone.engine.restart();
  return lone;
}

describe('a start with --force-new-cluster', () => {
  const joint = {
    type: 'conf-change-v2',
    data: encodeJointChange(1n, [added(B), added(C)]),
  } as const;
  const garbage = Buffer.from([0x0a, 0xff]);

  it.each<[string, Payload[], number, number]>([
    ['a member alone', [], 2, 0],
    ['other members, which it removes by entries', [added(B), added(C)].map(changeEntry), 6, 0],
    ['a joint change, which it leaves', [joint], 6, 6],
    ['an unreadable entry', [{ type: 'conf-change', data: garbage }], 4, 4],
  ])(
    'sets the commit and snapshot indexes for a log with %s',
    async (_, tail, commit, snapshotIndex) => {
      const lone = await stoppedWith(() => tail);
      let found = {};
      await lone.open({
        ...FORCED,
        observer: {
          bootstrapped({ raft, wal }) {
            found = {
              commit: raft.commit,
              first: raft.firstIndex,
              snapshotIndex: wal.snapshotIndex,
            };
          },
        },
      });
      expect(found).toEqual({ commit, first: snapshotIndex + 1, snapshotIndex });
    },
  );

  it('reports how many entries may be uncommitted, excluding committed and skipped entries', async () => {
    const tail = [
      putEntry('a', ''),
      { type: 'conf-change', data: garbage } as const,
      putEntry('b', ''),
    ];
    const lone = await stoppedWith(() => tail, 2);
    await lone.open(FORCED);
    expect(lone.started.forced).toEqual({
      foundCommit: 4,
      uncertain: 1,
      skipped: [4],
      removed: [],
      wasMissing: false,
    });
  });

  it('restores a local member that was removed, without its name or client URLs', async () => {
    const lone = await stoppedWith((self) => [changeEntry(added(B)), removalOf(self)], 2);
    await lone.open();
    await lone.restart({ settings: { forceNewCluster: true, initialAdvertisePeerUrls: ['url'] } });
    const { memberId: id } = lone.replica;
    expect(lone.state.members.list()).toEqual([
      { id, name: '', peerUrls: ['url'], clientUrls: [], isLearner: false },
    ]);
  });
});

describe('no file stays open', () => {
  it('after a start that fails to set up the peer transport', async () => {
    const lone = await stoppedWith(() => []);
    const openFiles = openFilesOf(lone.disk);
    const connect = () => {
      throw new Error('no port');
    };
    const dataDir = { disk: lone.disk, engine: lone.engine };
    await expect(openReplicatedStore({ ...lone.options, dataDir, connect })).rejects.toThrow(
      'no port',
    );
    expect(openFiles()).toEqual([]);
  });

  it('after an invalid snapshot was received into a temporary file', async () => {
    const leader = await startLeader();
    const { message } = await stateOf(leader);
    const { options, lone } = await Follower.start(leader);
    const openFiles = openFilesOf(lone.disk);
    const { signal } = new AbortController();
    const loaded = loadPeerSnapshot(
      options,
      lone.state,
      message,
      piecesOf(Buffer.alloc(20_000)),
      signal,
    );
    await expect(loaded).rejects.toMatchObject({ cause: expect.any(Error) });
    expect(openFiles()).toEqual([]);
  });

  it('and the transport is closed if the final flush of close() fails', async () => {
    const lone = new LoneReplica();
    const openFiles = openFilesOf(lone.disk);
    let closes = 0;
    await lone.open({
      peers: Object.assign(new SilentPeers(), { close: async () => void closes++ }),
    });
    lone.rows.flush = () => Promise.reject(new Error('full'));
    await expect(lone.whileRunning(lone.replica.close())).rejects.toBe(errors.stopped);
    expect([openFiles(), closes, lone.fatal]).toEqual([[], 1, [new Error('full')]]);
  });
});

it('saveSnapshotRecord() writes a WAL snapshot record, and flush() alone does not', async () => {
  const lone = await LoneReplica.start();
  const { replica } = lone;
  await lone.whileRunning(replica.flush());
  expect(replica.wal.snapshotIndex).toBe(0);
  await lone.whileRunning(replica.saveSnapshotRecord());
  expect(replica.wal.snapshotIndex).toBe(replica.applied);
});

it('an unfinished compaction resumes after a restart', async () => {
  const lone = await LoneReplica.start();
  for (let i = 0; i < 30; i++) await lone.whileRunning(lone.put('k'));
  await lone.whileRunning(lone.replica.propose('compaction', { revision: 31, physical: false }));
  await lone.restart();
  expect(lone.state.store.compactionPending).toBe(true);
  const compacted = lone.replica.whenCompacted();
  await lone.clock.advance(100);
  await compacted;
  expect(lone.state.store.compactionPending).toBe(false);
});

it("a joining member knows its peers while its log is empty, and becomes a learner from the leader's snapshot", async () => {
  const leader = await startLeader();
  const follower = new Follower(leader);
  const known: MemberId[][] = [];
  Object.assign(follower.wire, {
    setMembers: (members: { id: MemberId }[]) => known.push(members.map(({ id }) => id)),
  });
  await follower.open();
  const { replica } = follower.lone;
  expect([known[0], replica.isLearner]).toEqual([[leader.replica.memberId], false]);
  const { message } = await stateOf(leader);
  const wait = replica.whenApplied(message.snapshot.metadata.index);
  await follower.receive(await stateOf(leader));
  await follower.settle();
  await wait;
  expect([known.at(-1)?.length, replica.isLearner]).toEqual([2, true]);
});

it('a member calls onRemoved a second after it has applied its own removal', async () => {
  const lone = await stoppedWith(
    (self) => [changeEntry(added(B)), removalOf(self), { type: 'normal', data: EMPTY_BYTES }],
    3,
  );
  let removals = 0;
  const dataDir = { disk: lone.disk, engine: lone.engine };
  const { replica } = await openReplicatedStore({
    ...lone.options,
    dataDir,
    onRemoved: () => removals++,
  });
  replica.start();
  await lone.clock.settle();
  await replica.whenMembersSettled();
  await lone.clock.advance(900);
  expect(removals).toBe(0);
  await lone.clock.advance(100);
  expect(removals).toBe(1);
});
