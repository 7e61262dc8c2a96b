// When `Durability` writes, and in which order, over a fake WAL and state machine.

import { describe, expect, it } from 'vitest';
import { Gate, settle } from '../../test/support/gate.ts';
import { HandClock } from '../../test/support/hand-clock.ts';
import { errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { RowWrite } from '../base/ports.ts';
import { WriteSums } from '../base/write-sums.ts';
import { EMPTY_CONF_STATE } from '../raft/membership.ts';
import type { HardState } from '../raft/messages.ts';
import { Durability } from './durability.ts';

const APPEND = { hardState: null, entries: [], snapshot: null, mustSync: true, thenSend: [] };

/** The state starts at index 10, which is flushed and has a snapshot record. */
function setUp({
  isSingleMember = false,
  writes = null as WriteSums | null,
  recordsDigests = true,
} = {}) {
  const clock = new HandClock();
  clock.stall(5000);
  const events: string[] = [];
  const gates = new Map<string, Gate>();
  const step = async (name: string, ...details: unknown[]) => {
    events.push([name, ...details].join(' '));
    await gates.get(name)?.pass();
  };
  const newState = (appliedIndex: number) => ({
    appliedIndex,
    get position() {
      return { index: this.appliedIndex, term: 2, confState: EMPTY_CONF_STATE };
    },
    isApplying: false,
    rows: {
      stagedRows: 0,
      stagedBytes: 0,
      writes,
      async flush(_: unknown, local: RowWrite[]) {
        Object.assign(this, { stagedRows: 0, stagedBytes: 0 });
        await step('flush', ...local.map(({ key }) => key));
      },
    },
    store: { isCheckpointDue: false, checkpointRows: () => [], whenHashed: async () => {} },
    leaving: { takeRows: () => [] },
    members: { list: () => [] },
    lessor: {},
    auth: {},
    inherit: () => events.push('inherit'),
    v2: {
      backlog: {
        isAllowed: false,
        steps: 0,
        get isEmpty() {
          return this.steps === 0;
        },
        allow() {
          this.isAllowed = true;
        },
        step() {
          if (--this.steps < 0) throw new Error('no row');
          clock.stall(1);
        },
      },
    },
  });
  const state = newState(10);
  const wal = {
    failure: null,
    bytesSinceSnapshot: 0,
    append: () => step('append'),
    saveSnapshot({ index }: { index: number }, hardState?: HardState) {
      this.bytesSinceSnapshot = 0;
      return step('record', index, ...(hardState ? [`commit ${hardState.commit}`] : []));
    },
    release: (index: number) => step('release', index),
  };
  const flushSeconds: number[] = [];
  const durability = new Durability({
    clock,
    raft: { durableIndex: 1000, isSingleMember },
    wal: wal as never,
    state: state as never,
    snapshotIndex: 10,
    snapshotEntries: 100,
    observer: { rowsFlushed: (seconds) => flushSeconds.push(seconds), snapshotSaved() {} },
    compaction: { stop: () => step('stop compaction') },
    failed: (error) => events.push(`failed: ${error}`),
    recordDigest: recordsDigests ? () => events.push('digest') : undefined,
  });
  const take = async () => {
    await settle();
    return events.splice(0);
  };
  const advance = (ms: number) => {
    clock.stall(ms);
    durability.advance();
    return take();
  };
  const hold = (name: string) => {
    const gate = new Gate();
    gates.set(name, gate);
    return () => {
      gates.delete(name);
      return gate.open();
    };
  };
  return { durability, clock, state, wal, events, flushSeconds, newState, take, advance, hold };
}

describe('a backend flush', () => {
  it('begins after a second, but only if an entry was applied or a row was staged', async () => {
    const { state, advance } = setUp();
    state.appliedIndex++;
    expect([await advance(999), await advance(1), await advance(5000)]).toEqual([
      [],
      ['flush'],
      [],
    ]);
    state.rows.stagedRows = 1;
    expect(await advance(0)).toEqual(['flush']);
  });

  it.each([
    ['stagedRows', limits.stagedRowsFlush],
    ['stagedBytes', limits.stagedBytesFlush],
  ] as const)('begins when %s reaches its limit', async (name, limit) => {
    const { state, advance } = setUp();
    state.appliedIndex++;
    state.rows[name] = limit - 1;
    expect(await advance(0)).toEqual([]);
    state.rows[name]++;
    expect(await advance(0)).toEqual(['flush']);
  });

  it('begins early if a key index checkpoint is due, but never while an entry is being applied', async () => {
    const { state, advance } = setUp();
    state.store.isCheckpointDue = true;
    expect([await advance(limits.checkpointIntervalMs - 1), await advance(1)]).toEqual([
      [],
      ['flush'],
    ]);
    state.isApplying = true;
    expect(await advance(5000)).toEqual([]);
  });

  it('stores the state digest and reports its own duration', async () => {
    const { durability, clock, flushSeconds, take, hold } = setUp({ writes: new WriteSums() });
    const release = hold('flush');
    void durability.flush();
    expect(await take()).toEqual(['digest', 'flush !digest']);
    clock.stall(250);
    await release();
    expect([await take(), flushSeconds]).toEqual([['digest'], [0.25]]);
    await setUp({ writes: new WriteSums(), recordsDigests: false }).durability.flush();
  });

  it('waits until the pending v2 store changes are staged, a few milliseconds at a time', async () => {
    const { durability, clock, state, take } = setUp();
    const { backlog } = state.v2;
    const deferred: (() => void)[] = [];
    Object.assign(clock, { defer: (fn: () => void) => deferred.push(fn) });
    backlog.steps = limits.turnMsMax + 1;
    void durability.flush();
    durability.advance();
    expect([backlog.isAllowed, deferred.length]).toEqual([true, 1]);
    deferred.pop()?.();
    expect([backlog.steps, await take()]).toEqual([1, []]);
    deferred.pop()?.();
    expect(await take()).toEqual(['flush']);
    backlog.steps = -1;
    durability.advance();
    deferred.pop()?.();
    expect(await take()).toEqual(['failed: Error: no row']);
    durability.advance();
    durability.abandon();
    deferred.pop()?.();
    expect(await take()).toEqual([]);
  });
});

describe('a WAL snapshot record', () => {
  it('is written when over --snapshot-count entries have followed the previous record', async () => {
    const { state, advance } = setUp();
    state.appliedIndex = 110;
    expect(await advance(0)).toEqual([]);
    state.appliedIndex = 111;
    expect(await advance(0)).toEqual(['flush', 'record 111', 'release 111']);
    state.appliedIndex = 211;
    expect(await advance(0)).toEqual([]);
  });

  it.each([
    [true, limits.walBytesPerSnapshotAloneMax],
    [false, limits.walBytesPerSnapshotMax],
  ])(
    'is written once the WAL grows beyond its byte limit (single member: %s)',
    async (isSingleMember, bytesMax) => {
      const { state, wal, advance } = setUp({ isSingleMember });
      state.appliedIndex++;
      wal.bytesSinceSnapshot = bytesMax;
      expect(await advance(0)).toEqual([]);
      wal.bytesSinceSnapshot++;
      expect(await advance(0)).toEqual(['flush', 'record 11', 'release 11']);
    },
  );

  it('delays only the caller that requested it, and is written between appends', async () => {
    const { durability, events, take, hold } = setUp();
    const [endAppend, endRecord] = [hold('append'), hold('record')];
    void durability.append(APPEND);
    void durability.flush().then(() => events.push('first flushed'));
    void durability.flush(true).then(() => events.push('recorded'));
    void durability.flush();
    expect((await take()).sort()).toEqual(['append', 'first flushed', 'flush', 'flush']);
    await endAppend();
    void durability.append(APPEND);
    expect(await take()).toEqual(['record 10']);
    await endRecord();
    expect((await take()).sort()).toEqual(['append', 'recorded', 'release 10']);
  });

  it('that is written automatically does not delay the flush() call that triggered it', async () => {
    const { durability, state, events, take, hold } = setUp();
    const endRecord = hold('record');
    state.appliedIndex = 200;
    await durability.flush();
    void durability.flush().then(() => events.push('flushed'));
    await take();
    await endRecord();
    expect(await take()).toEqual(['release 200', 'flush', 'flushed']);
  });
});

it('installing a snapshot stops the compaction, replaces the state machine and then writes the WAL', async () => {
  const { durability, newState, take, advance } = setUp();
  const { replaced } = durability;
  const state = newState(500);
  const replacement = { commit: async (switched: () => void) => switched() };
  const hardState = { term: 2, vote: null, commit: 502 };
  await durability.install({ ...APPEND, hardState }, { state, replacement } as never);
  expect(await take()).toEqual([
    'stop compaction',
    'inherit',
    'record 500 commit 500',
    'append',
    'release 500',
  ]);
  expect([replaced.aborted, durability.replaced.aborted, state.v2.backlog.isAllowed]).toEqual([
    true,
    false,
    true,
  ]);
  expect(await advance(5000)).toEqual([]);
});

describe('closing the storage of a replica', () => {
  it.each(['append', 'release'])(
    'waits for the WAL %s in flight, and rejects later flushes',
    async (name) => {
      const { durability, state, events, take, hold } = setUp();
      const release = hold(name);
      if (name === 'append') void durability.append(APPEND);
      else state.appliedIndex = 200;
      void durability.close().then(() => events.push('closed'));
      expect(await take()).toEqual(expect.arrayContaining(['flush']));
      expect(events).toEqual([]);
      await release();
      expect(await take()).toEqual(['closed']);
      await expect(durability.flush()).rejects.toBe(errors.stopped);
    },
  );

  it('after a failure flushes nothing, and rejects pending flush() calls', async () => {
    const { durability, state, advance } = setUp();
    state.isApplying = true;
    const flushed = durability.flush();
    durability.abandon();
    await expect(flushed).rejects.toBe(errors.stopped);
    Object.assign(state, { isApplying: false, appliedIndex: 11 });
    await durability.close();
    expect(await advance(5000)).toEqual([]);
  });
});
