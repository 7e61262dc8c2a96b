import { getEventListeners } from 'node:events';
import { beforeEach, describe, expect, it, vi } from 'vitest';
import { MemoryRows } from '../../test/support/memory-rows.ts';
import { bucketRange, buckets, metaRows } from '../base/buckets.ts';
import { errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { keyFromText, NO_LEASE } from '../base/types.ts';
import { decodeCompactRevision, parseRecordKey } from './record.ts';
import { KvStore } from './store.ts';

const k = keyFromText;
const never = new AbortController().signal;
const noPause = () => Promise.resolve();

let rows = new MemoryRows();
let store: KvStore;

beforeEach(async () => {
  rows = new MemoryRows();
  store = await KvStore.open(rows);
});

function put(key: string): void {
  const txn = store.write();
  txn.put(k(key), Buffer.from('v'), NO_LEASE);
  txn.end();
}

function remove(key: string): void {
  const txn = store.write();
  txn.delete(k(key));
  txn.end();
}

async function entries(): Promise<string[]> {
  const page = await rows.scan({ ...bucketRange(buckets.key), limit: 10_000 });
  return page
    .map((row) => parseRecordKey(row.key))
    .map(({ main, tombstone }) => `${main}${tombstone ? 't' : ''}`);
}

const mark = (key: keyof typeof metaRows) => decodeCompactRevision(rows.get(metaRows[key]));

describe('compact revision validation', () => {
  it('accepts revision 0 once on a store that was never compacted', () => {
    expect(store.compact(-1)).toBe(errors.compacted);
    expect(store.compact(0)).toBeNull();
    expect(store.compactRevision).toBe(0);
    expect(store.compact(0)).toBe(errors.compacted);
  });

  it('rejects compacted and future revisions', () => {
    for (const key of ['a', 'b', 'c']) put(key);
    expect(store.compact(5)).toBe(errors.futureRev);
    expect(store.compact(3)).toBeNull();
    expect(store.compact(3)).toBe(errors.compacted);
    expect(store.compact(2)).toBe(errors.compacted);
    expect(store.compact(4)).toBeNull();
    expect(store.revision).toBe(4);
  });
});

describe('physical compaction', () => {
  it('deletes compacted rows in batches and records the finished revision', async () => {
    store = await KvStore.open(rows, { compactionBatchLimit: 3 });
    for (let i = 0; i < 10; i++) put('a');
    remove('a');
    put('b');
    expect(store.compact(13)).toBeNull();
    expect(mark('scheduledCompactRev')).toBe(13);
    expect(mark('finishedCompactRev')).toBeNull();
    expect(await entries()).toHaveLength(12);
    let pauses = 0;
    let waited = false;
    const waiting = store.whenCompacted(never).then(() => {
      waited = true;
    });
    await store.runCompaction(() => {
      pauses++;
      expect(waited).toBe(false);
      return Promise.resolve();
    }, never);
    await waiting;
    expect(pauses).toBe(4);
    expect(await entries()).toEqual(['13']);
    expect(mark('finishedCompactRev')).toBe(13);
    expect(store.compactionPending).toBe(false);
  });

  it('keeps the deleted keys that are put again between its steps', async () => {
    const keys = Array.from({ length: 2 * limits.stepKeysMax + 1 }, (_, i) => `k${1000 + i}`);
    const again: string[] = [];
    // The first of these keys has already been trimmed, and the other one at first not yet.
    const putAgain = async () => {
      for (const key of [keys.shift(), keys.pop()] as string[]) {
        put(key);
        again.push(key);
      }
    };
    store = await KvStore.open(rows, { yieldToLoop: putAgain });
    for (const write of [put, remove]) for (const key of keys) write(key);
    put('other');
    expect(store.compact(store.revision)).toBeNull();
    await store.runCompaction(putAgain, never);
    expect(again.length).toBeGreaterThan(6);
    expect(again.filter((key) => store.get(k(key)) === null)).toEqual([]);
    expect(await entries()).toHaveLength(again.length + 1);
  });

  it('keeps a tombstone at the compacted revision and drops it at the next one', async () => {
    put('a');
    remove('a');
    put('b');
    expect(store.compact(3)).toBeNull();
    await store.runCompaction(noPause, never);
    expect(await entries()).toEqual(['3t', '4']);
    expect(store.compact(4)).toBeNull();
    await store.runCompaction(noPause, never);
    expect(await entries()).toEqual(['4']);
  });

  it('keeps concurrent writes', async () => {
    store = await KvStore.open(rows, { compactionBatchLimit: 2 });
    for (let i = 0; i < 6; i++) put('a');
    expect(store.compact(7)).toBeNull();
    await store.runCompaction(() => {
      put('a');
      put('new');
      return Promise.resolve();
    }, never);
    const left = await entries();
    expect(left[0]).toBe('7');
    expect(left).toHaveLength(store.revision - 6);
    expect(store.at(k('a'), 7)).not.toBeNull();
  });

  it('does not pause if all rows fit in one batch', async () => {
    for (let i = 0; i < 900; i++) put('a');
    expect(store.compact(901)).toBeNull();
    await store.runCompaction(() => Promise.reject(new Error('a pause')), never);
    expect(await entries()).toEqual(['901']);
    expect(store.compactionHashes()).toMatchObject([{ revision: 901, compactRevision: -1 }]);
  });

  it('runs compactions in order, including those scheduled meanwhile', async () => {
    store = await KvStore.open(rows, { compactionBatchLimit: 2 });
    for (let i = 0; i < 10; i++) put('a');
    expect(store.compact(3)).toBeNull();
    let more = [5, 6, 8];
    await store.runCompaction(() => {
      for (const revision of more) expect(store.compact(revision)).toBeNull();
      more = [];
      return Promise.resolve();
    }, never);
    expect(await entries()).toEqual(['8', '9', '10', '11']);
    expect(mark('finishedCompactRev')).toBe(8);
    await store.whenCompacted(never);
  });

  it('resumes after an abort and after a restart', async () => {
    store = await KvStore.open(rows, { compactionBatchLimit: 2 });
    for (let i = 0; i < 10; i++) put(i % 2 === 0 ? 'a' : 'b');
    expect(store.compact(9)).toBeNull();
    const stop = new AbortController();
    await store.runCompaction(() => {
      stop.abort();
      return Promise.resolve();
    }, stop.signal);
    expect(store.compactionPending).toBe(true);
    expect(await entries()).toHaveLength(8);

    const restarted = await KvStore.open(rows);
    expect(restarted.compactRevision).toBe(9);
    expect(restarted.compactionPending).toBe(true);
    await restarted.runCompaction(noPause, never);
    expect(await entries()).toEqual(['8', '9', '10', '11']);
    // The hash would have missed what the first attempt had deleted.
    expect(restarted.compactionHashes()).toEqual([]);

    await store.runCompaction(noPause, never);
    expect(store.compactionHashes()).toEqual([]);
    expect(mark('finishedCompactRev')).toBe(9);
  });

  it('waits for a hash that began before the compaction', async () => {
    for (let i = 0; i < 300; i++) put(`k${i % 10}`);
    const undisturbed = await store.hashKv(0);
    let compacting: Promise<void> | null = null;
    let hashing: Promise<unknown> | null = null;
    store = await KvStore.open(rows, {
      yieldToLoop: () => {
        if (hashing !== null && store.compactRevision < 200) {
          expect(store.compact(200)).toBeNull();
          compacting = store.runCompaction(noPause, never);
        }
        return Promise.resolve();
      },
    });
    hashing = store.hashKv(0);
    expect(await hashing).toEqual(undisturbed);
    expect(compacting).not.toBeNull();
    await compacting;
    expect(await entries()).toHaveLength(111);
  });
});

describe('a compaction with slow or corrupt reads', () => {
  const unhurried = ['12', '13t'];

  function fill(): void {
    for (let i = 0; i < 8; i++) put(i % 2 === 0 ? 'a' : 'gone');
    remove('gone');
    put('b');
    put('a');
    remove('b');
    expect(store.compact(13)).toBeNull();
  }

  function putLarge(): void {
    const txn = store.write();
    txn.put(k('large'), Buffer.alloc(3 << 20), NO_LEASE);
    txn.end();
  }

  it('computes a hash if all reads succeed', async () => {
    fill();
    await store.runCompaction(noPause, never);
    expect(await entries()).toEqual(unhurried);
    expect(store.compactionHashes()).toHaveLength(1);
  });

  it('reads no row if it need not hash', async () => {
    store = await KvStore.open(rows, { hashesCompactions: false });
    fill();
    const reads = (['walk', 'scan', 'get'] as const).map((name) => vi.spyOn(rows, name));
    await store.runCompaction(noPause, never);
    expect(reads.flatMap(({ mock }) => mock.calls)).toEqual([]);
    expect(await entries()).toEqual(unhurried);
    expect(store.compactionHashes()).toEqual([]);
  });

  it('skips computing its hash if a read stalls while writes accumulate', async () => {
    fill();
    rows.walk = async function* () {
      putLarge();
      yield await new Promise<never>(() => {});
    };
    await store.runCompaction(noPause, never);
    expect(await entries()).toEqual([...unhurried, '14']);
    expect(store.compactionHashes()).toEqual([]);
  });

  it('skips the pauses between batches while it lags behind new writes', async () => {
    store = await KvStore.open(rows, { compactionBatchLimit: 2 });
    fill();
    for (let i = 0; i < 3; i++) putLarge();
    await store.runCompaction(() => Promise.reject(new Error('a pause')), never);
    expect(await entries()).toEqual([...unhurried, '14', '15', '16']);
  });

  /** Compacts 40 000 rows while `count` are written in each event loop iteration. */
  async function compactBesideWrites(count: number) {
    const overwrite = (times: number): void => {
      for (let i = 0; i < times; i++) put('a');
    };
    let deleted = 0;
    const deleteRow = rows.delete.bind(rows);
    rows.delete = (key) => {
      deleted++;
      deleteRow(key);
    };
    const deletedPerIteration: number[] = [];
    let isCompacting = false;
    store = await KvStore.open(rows, {
      yieldToLoop: async () => {
        if (!isCompacting) return;
        deletedPerIteration.push(deleted);
        deleted = 0;
        overwrite(count);
      },
    });
    overwrite(40_000);
    const compacted = store.revision;
    expect(store.compact(compacted)).toBeNull();
    putLarge();
    isCompacting = true;
    await store.runCompaction(noPause, never);
    return { written: store.revision - compacted, longestRun: Math.max(...deletedPerIteration) };
  }

  it('keeps up with 2000 concurrent writes per turn', async () => {
    expect((await compactBesideWrites(2000)).written).toBeLessThan(30_000);
  });

  it.each([
    [100, 500],
    [6000, 5000],
  ])('with %i concurrent writes per turn, yields after %i deletions', async (count, longestRun) => {
    expect(await compactBesideWrites(count)).toMatchObject({ longestRun });
  });

  it.each([0, 1, 5, 11])(
    'deletes the remaining rows if corruption follows %i intact rows',
    async (intact) => {
      fill();
      const walk = rows.walk.bind(rows);
      rows.walk = async function* (range) {
        for await (const step of walk(range)) if (intact > 0) yield step.part(0, intact);
        throw Object.assign(new Error('a bad value'), { kind: 'corrupt' });
      };
      await store.runCompaction(noPause, never);
      expect(await entries()).toEqual(unhurried);
      expect(store.compactionHashes()).toEqual([]);
    },
  );

  it('fails on a read error other than corruption', async () => {
    fill();
    rows.walk = async function* () {
      yield await Promise.reject(new Error('too many open files'));
    };
    await expect(store.runCompaction(noPause, never)).rejects.toThrow('too many open files');
    expect(store.compactionPending).toBe(true);
  });
});

describe('whenCompacted', () => {
  it('resolves immediately if no compaction is pending', async () => {
    await store.whenCompacted(never);
  });

  it('rejects when its signal aborts', async () => {
    put('a');
    expect(store.compact(2)).toBeNull();
    const caller = new AbortController();
    const waiting = store.whenCompacted(caller.signal);
    caller.abort(new Error('gone'));
    await expect(waiting).rejects.toThrow('gone');
    await expect(store.whenCompacted(caller.signal)).rejects.toThrow('gone');
    await store.runCompaction(noPause, never);
  });
});

it('a store with a compact revision above all rows opens at that revision', async () => {
  put('a');
  expect(store.compact(2)).toBeNull();
  const bumped = new MemoryRows();
  bumped.put(
    metaRows.scheduledCompactRev,
    Buffer.from(rows.get(metaRows.scheduledCompactRev) ?? []),
  );
  const opened = await KvStore.open(bumped);
  expect(opened.revision).toBe(2);
  expect(opened.compactRevision).toBe(2);
});

it('compaction reports each phase to its observer, resolves whenCompacted, and leaks no abort listener', async () => {
  store = await KvStore.open(rows, { compactionBatchLimit: 2 });
  for (let i = 0; i < 4; i++) put('a');
  const { signal } = new AbortController();
  const finishedAt = [4, 5].map((revision) => {
    store.compact(revision);
    return store.whenCompacted(signal).then(() => mark('finishedCompactRev'));
  });
  expect(store.copyIndex()).toBeNull();
  const phases: unknown[] = [];
  await store.runCompaction(noPause, signal, {
    began: (revision) => phases.push(revision),
    indexTrimmed: () => phases.push('index'),
    batchCompacted: () => phases.push('batch'),
    finished: (job) => phases.push(job),
  });
  expect(phases).toEqual([
    4,
    'index',
    'batch',
    'batch',
    { revision: 4, rowsDeleted: 2, hash: expect.any(Number), hashKept: true },
    5,
    'index',
    'batch',
    { revision: 5, rowsDeleted: 1, hash: null, hashKept: false },
  ]);
  expect([await Promise.all(finishedAt), getEventListeners(signal, 'abort')]).toEqual([[4, 5], []]);
});

it('compaction of the key index can be aborted partway, and finishes on the next run', async () => {
  const stop = new AbortController();
  store = await KvStore.open(rows, { yieldToLoop: async () => stop.abort() });
  for (let i = 0; i < limits.stepKeysMax + 2; i++) {
    put(`k${i}`);
    remove(`k${i}`);
  }
  store.compact(store.revision);
  await store.runCompaction(noPause, stop.signal);
  expect([store.indexed.keys, mark('finishedCompactRev')]).toEqual([3, null]);
  await store.runCompaction(noPause, never);
  expect([store.indexed.keys, await entries()]).toEqual([1, [`${store.revision}t`]]);
});
