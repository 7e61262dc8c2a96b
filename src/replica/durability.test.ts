import { describe, expect, it } from 'vitest';
import { FOLLOWER, Follower, startLeader, stateOf } from '../../test/support/follower.ts';
import { Gate } from '../../test/support/gate.ts';
import { LoneReplica, TICK_MS } from '../../test/support/lone-replica.ts';
import { must } from '../base/assert.ts';
import { limits } from '../base/limits.ts';
import { keyFromText } from '../base/types.ts';
import { MemoryEngine } from '../storage/memory-engine.ts';
import { storedPosition } from './apply/position.ts';

const SMALL = {
  raftLogBytesMax: 1_000_000,
  raftLogBytesAloneMax: 500_000,
  walBytesPerSnapshotMax: 2_000_000,
  walBytesPerSnapshotAloneMax: 1_000_000,
  stepKeysMax: 20,
};
Object.assign(limits, SMALL);

it('a member installs a snapshot received during a flush, and recovers it after a restart', async () => {
  const leader = await startLeader();
  const first = await stateOf(leader);
  const { index, term } = first.message.snapshot.metadata;
  for (let i = 0; i < 20; i++) await leader.whileRunning(leader.put(`key${i}`));
  const second = await stateOf(leader);

  const follower = new Follower(leader);
  const { lone } = follower;
  const gate = new Gate();
  let isHeld = false;
  lone.engine = new MemoryEngine({
    commit: async (land) => {
      if (isHeld) {
        isHeld = false;
        await gate.pass();
      }
      land();
    },
  });
  follower.settings = { snapshotCount: 5 };
  await follower.open();
  await follower.receive(first);
  await follower.settle();
  isHeld = true;
  const entries = Array.from({ length: 10 }, (_, i) =>
    must(leader.started.raft.entryAt(index + 1 + i), 'an entry of the leader'),
  );
  must(follower.wire.events, 'started').message({
    type: 'app',
    from: leader.replica.memberId,
    to: FOLLOWER,
    term,
    index,
    logTerm: term,
    commit: index + entries.length,
    entries,
  });
  await follower.settle();
  expect(lone.replica.applied).toBe(index + entries.length);
  expect(gate.count).toBe(1);

  await follower.receive(second);
  await follower.settle();
  expect(lone.replica.applied).toBe(index + entries.length);
  await gate.open();
  await follower.settle();
  expect(lone.replica.applied).toBe(leader.replica.applied);
  await lone.close();
  lone.crash(() => true);
  await follower.open();
  expect(lone.replica.applied).toBe(leader.replica.applied);
  expect(lone.value('key19')).not.toBeNull();
  expect(lone.fatal).toEqual([]);
  await lone.close();
  await leader.close();
});

it('does not resolve flush() with a flush that was already running', async () => {
  const lone = await LoneReplica.start();
  const gate = new Gate();
  const write = lone.engine.write.bind(lone.engine);
  await lone.whileRunning(lone.replica.flush());
  await lone.whileRunning(lone.put('first'));
  lone.engine.write = (batch) => gate.pass().then(() => write(batch));
  const first = lone.replica.flush();
  await lone.whileRunning(lone.put('second'));
  expect(gate.count).toBe(1);
  const { applied } = lone.replica;
  const flushed = lone.replica.flush().then(() => storedPosition((key) => lone.engine.get(key)));
  await gate.openUntilQuiet();
  await first;
  expect((await flushed).index, 'the durable index after the second flush').toBe(applied);
  lone.engine.write = write;
  await lone.close();
});

it('an idle member stops when WAL preallocation fails', async () => {
  const lone = await LoneReplica.start();
  let hasFailed = false;
  lone.disk.setFault((operation) => {
    if (operation !== 'allocate') return;
    hasFailed = true;
    throw new Error('EIO');
  });
  // Write until the WAL preallocates its next segment, which it does between appends.
  const value = 'v'.repeat(limits.walLoopSyncBytesMax / 2);
  for (let bytes = 0; !hasFailed && bytes < limits.walReserveBytes; bytes += value.length) {
    await lone.whileRunning(lone.put('key', value));
  }
  await lone.clock.advance(TICK_MS);
  expect(lone.fatal.map(String)).toEqual(['Error: EIO']);
});

it('the backend is flushed between slow range deletes that were proposed together', async () => {
  const story: string[] = [];
  const observer = {
    entryApplied: ({ kind }: { readonly kind: string }) => story.push(kind),
    rowsFlushed: () => story.push('flushed'),
  };
  const lone = await LoneReplica.start({ observer });
  const keys = Array.from({ length: 3 * 3000 }, (_, i) => lone.put(`${i % 3}/${i}`));
  await lone.whileRunning(Promise.all(keys));
  await lone.whileRunning(lone.replica.flush());
  story.length = 0;
  // Applying each entry takes about fifteen passes of the replica's loop.
  lone.clock.msPerLook = 2;
  const deletes = ['0', '1', '2'].map((key) => {
    const range = { key: keyFromText(`${key}/`), rangeEnd: keyFromText(`${key}0`), prevKv: false };
    return lone.replica.propose('deleteRange', range);
  });
  await lone.whileRunning(Promise.all(deletes));
  expect(story.join(' ')).toMatch(/^(deleteRange flushed ){2}deleteRange/);
  await lone.close();
});

it('the writes of a key index checkpoint are at least checkpointIntervalMs apart', async () => {
  const flushed: number[] = [];
  const checkpointSizes = { rowsMin: 100, chunkBytes: 200 };
  const observer = { rowsFlushed: () => flushed.push(lone.clock.monotonic()) };
  const lone: LoneReplica = await LoneReplica.start({ observer, checkpointSizes });
  const puts = Array.from({ length: 500 }, (_, i) => lone.put(`key${i}`));
  await lone.whileRunning(Promise.all(puts));
  flushed.length = 0;
  for (let i = 0; i < 30; i++) await lone.clock.advance(TICK_MS);
  const pauses = flushed.slice(1).map((at, i) => at - must(flushed[i], 'the one before'));
  expect(pauses.length).toBeGreaterThan(3);
  expect(Math.min(...pauses)).toBeGreaterThanOrEqual(limits.checkpointIntervalMs);
  expect(Math.max(...pauses)).toBeLessThan(limits.flushIntervalMs);
  await lone.close();
});

describe('log compaction', () => {
  /** Measures the in-memory log after `puts` writes, and the entries that a restart reads. */
  async function kept(puts: number, valueBytes: number, start = LoneReplica.start) {
    const lone = await start({ settings: { snapshotCatchupEntries: 50 } });
    const value = 'v'.repeat(valueBytes);
    for (let i = 0; i < puts; i++) await lone.whileRunning(lone.put('a', value));
    await lone.whileRunning(lone.replica.flush());
    const { raft } = lone.started;
    const { applied } = lone.replica;
    await lone.restart();
    const read = lone.started.raft.lastIndex - lone.started.snapshotIndex;
    await lone.close();
    return { entries: applied - raft.firstIndex + 1, bytes: raft.logBytes, applied, read };
  }

  it('keeps the catch-up entries for slow followers, plus at most one batch', async () => {
    const { entries, applied, read } = await kept(400, 1);
    expect(entries).toBeGreaterThanOrEqual(50);
    expect(entries).toBeLessThanOrEqual(50 + limits.raftLogStepEntries);
    // Too few entries were applied for a snapshot record in the WAL, so a restart reads them all.
    expect(read).toBeGreaterThanOrEqual(applied);
  });

  it('runs more often with a small --snapshot-count', async () => {
    const settings = { snapshotCount: 10, snapshotCatchupEntries: 10 };
    const { entries } = await kept(40, 1, () => LoneReplica.start({ settings }));
    expect(entries).toBeGreaterThanOrEqual(10);
    expect(entries).toBeLessThanOrEqual(20);
  });

  it('bounds the log and WAL replay by bytes on a single member', async () => {
    const { entries, bytes, read } = await kept(40, 100_000);
    expect(bytes).toBeLessThanOrEqual(SMALL.raftLogBytesAloneMax);
    expect(entries).toBe(4);
    expect(read).toBeLessThan(13);
  });

  it('in a multi-member cluster keeps the log within raftLogBytesMax, and bounds WAL replay', async () => {
    const { entries, bytes, read } = await kept(40, 100_000, startLeader);
    expect(bytes).toBeLessThanOrEqual(SMALL.raftLogBytesMax);
    expect(entries).toBe(9);
    expect(read).toBeLessThan(25);
  });
});
