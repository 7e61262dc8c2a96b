import { beforeAll, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { MemoryRows } from '../../test/support/memory-rows.ts';
import { bucketRange, buckets } from '../base/buckets.ts';
import { EtcdError, errors } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { finish } from '../base/steps.ts';
import { keyFromText, NO_LEASE } from '../base/types.ts';
import { compareHash, groupByHash, type HashResult } from './hash.ts';
import { FROM_KEY } from './key-range.ts';
import { parseRecordKey } from './record.ts';
import { KvStore } from './store.ts';

const k = keyFromText;
const text = (value: string) => Buffer.from(value);
const never = new AbortController().signal;
const noPause = () => Promise.resolve();

async function hashOf(store: KvStore, revision = 0): Promise<number> {
  const result = await store.hashKv(revision);
  if (result instanceof EtcdError) throw result;
  return result.hash;
}

function put(store: KvStore, key: string, value: string): void {
  const txn = store.write();
  txn.put(k(key), text(value), NO_LEASE);
  txn.end();
}

function remove(store: KvStore, key: string): void {
  const txn = store.write();
  txn.delete(k(key));
  txn.end();
}

/** `hash/compactRevision`, as a real etcd 3.7.1 gave them. */
async function asked(store: KvStore, revision: number): Promise<string> {
  const result = await store.hashKv(revision);
  return result instanceof EtcdError ? result.message : `${result.hash}/${result.compactRevision}`;
}

async function compact(store: KvStore, revision: number): Promise<void> {
  expect(store.compact(revision)).toBeNull();
  await store.runCompaction(noPause, never);
}

async function entries(rows: MemoryRows): Promise<string> {
  const page = await rows.scan({ ...bucketRange(buckets.key), limit: 1000 });
  return page
    .map((row) => parseRecordKey(row.key))
    .map(({ main, sub, tombstone }) => `${main}_${sub}${tombstone ? 't' : ''}`)
    .join(' ');
}

describe('HashKV matches the value recorded from etcd', () => {
  let rows = new MemoryRows();
  let store: KvStore;

  beforeAll(async () => {
    rows = new MemoryRows();
    store = await KvStore.open(rows);
  });

  it('for an empty store', async () => {
    expect(await hashOf(store)).toBe(1084519789);
  });

  it('after puts', async () => {
    put(store, 'a', '1');
    expect(await hashOf(store)).toBe(2587454935);
    put(store, 'a', '2');
    expect(await hashOf(store)).toBe(535221974);
    put(store, 'b', 'x');
    expect(await hashOf(store)).toBe(1523780942);
  });

  it('after deletes and after several changes in one revision', async () => {
    const txn = store.write();
    txn.put(k('a'), text('3'), NO_LEASE);
    txn.put(k('c'), text('y'), NO_LEASE);
    txn.delete(k('b'));
    expect(txn.end().revision).toBe(5);
    expect(await hashOf(store)).toBe(3282933944);
    remove(store, 'c');
    expect(await hashOf(store)).toBe(1272601963);
    expect(await entries(rows)).toBe('2_0 3_0 4_0 5_0 5_1 5_2t 6_0t');
  });

  it('both before and after physical compaction', async () => {
    expect(store.compact(4)).toBeNull();
    expect(await hashOf(store)).toBe(2279845311);
    expect(await hashOf(store, 5)).toBe(2810257120);
    await store.runCompaction(noPause, never);
    expect(await entries(rows)).toBe('3_0 4_0 5_0 5_1 5_2t 6_0t');
    expect(await hashOf(store)).toBe(2279845311);
    expect(await hashOf(store, 5)).toBe(2810257120);
    expect(await hashOf(store, 6)).toBe(2279845311);
    expect(await store.hashKv(3)).toBe(errors.compacted);
    expect(await store.hashKv(7)).toBe(errors.futureRev);
    expect(await store.hashKv(-1)).toEqual({
      hash: 1084519789,
      hashRevision: -1,
      compactRevision: 4,
      currentRevision: 6,
    });
  });

  it('when there is a tombstone at the compacted revision', async () => {
    put(store, 'c', 'z');
    expect(await hashOf(store)).toBe(1647167592);
    remove(store, 'a');
    expect(await hashOf(store)).toBe(2710361776);
    await compact(store, 8);
    expect(await entries(rows)).toBe('7_0 8_0t');
    put(store, 'd', 'q');
    expect(await hashOf(store)).toBe(1871435026);
  });

  it('after a restart', async () => {
    const reopened = await KvStore.open(rows);
    expect(reopened.revision).toBe(9);
    expect(reopened.compactRevision).toBe(8);
    expect(await hashOf(reopened)).toBe(1871435026);
    // The hashes of compactions are gone, so this one is computed, with the tombstone left out.
    expect(await hashOf(reopened, 8)).toBe(3452033882);
  });
});

it('HashKV is unaffected by a concurrent compaction past its revision', async () => {
  let meanwhile = () => {};
  const yieldToLoop = async () => meanwhile();
  const store = await KvStore.open(new MemoryRows(), { yieldToLoop });
  const txn = store.write();
  for (const key of ['a', 'b', 'c']) txn.put(k(key), text('1'), NO_LEASE);
  txn.end();
  await compact(store, 2);
  put(store, 'a', '2');
  const before = await store.hashKv(0);
  let compacting = Promise.resolve();
  meanwhile = () => {
    meanwhile = () => {};
    put(store, 'b', '2');
    expect(store.compact(4)).toBeNull();
    compacting = store.runCompaction(noPause, never);
  };
  expect(await store.hashKv(0)).toEqual(before);
  await compacting;
  expect(store.compactionPending).toBe(false);
  expect(store.revision).toBe(4);
});

it('HashKV matches etcd for 20 000 keys', async () => {
  const store = await KvStore.open(new MemoryRows());
  for (let i = 0; i < 20_000; i++) {
    put(store, `key${i}`, i % 500 === 7 ? 'x'.repeat(20_000) : `value${i}`);
  }
  expect(await hashOf(store)).toBe(3152753984);
});

describe('hashes computed by compactions', () => {
  it('match HashKV before the compaction, and report the previous compact revision', async () => {
    const store = await KvStore.open(new MemoryRows());
    for (let i = 0; i < 20; i++) put(store, `k${i % 7}`, `${i}`);
    await compact(store, 5);
    const before = await hashOf(store, 15);
    await compact(store, 15);
    expect(await store.hashKv(15)).toEqual({
      hash: before,
      hashRevision: 15,
      compactRevision: 5,
      currentRevision: 21,
    });
  });

  it('are kept for the last ten compactions', async () => {
    const store = await KvStore.open(new MemoryRows());
    for (let i = 0; i < 20; i++) put(store, 'k', `${i}`);
    for (let revision = 2; revision < 14; revision++) await compact(store, revision);
    const revisions = store.compactionHashes().map((hash) => hash.revision);
    expect(revisions).toEqual([4, 5, 6, 7, 8, 9, 10, 11, 12, 13]);
  });

  it('are skipped if the previous compaction had not finished', async () => {
    const rows = new MemoryRows();
    const store = await KvStore.open(rows);
    for (let i = 0; i < 5; i++) put(store, 'k', `${i}`);
    expect(store.compact(3)).toBeNull();
    expect(store.compact(4)).toBeNull();
    await store.runCompaction(noPause, never);
    expect(store.compactionHashes().map((hash) => hash.revision)).toEqual([3]);
    expect(await entries(rows)).toBe('4_0 5_0 6_0');
  });
});

describe('if compactions are not hashed, the hash that a client has asked for', () => {
  let rows = new MemoryRows();
  let store: KvStore;
  const ask = (revision: number) => store.hashKv(revision, null, true);

  beforeEach(async () => {
    rows = new MemoryRows();
    store = await KvStore.open(rows, { hashesCompactions: false });
    for (let i = 0; i < 20; i++) put(store, `k${i % 7}`, `${i}`);
  });

  it('is returned for ten compactions as their own hash would be, and they read no row', async () => {
    const hashing = await KvStore.open(new MemoryRows());
    for (let i = 0; i < 20; i++) put(hashing, `k${i % 7}`, `${i}`);
    const reads = (['walk', 'scan', 'get'] as const).map((name) => vi.spyOn(rows, name));
    for (let revision = 10; revision <= 21; revision++) {
      await ask(revision === 21 ? 0 : revision);
      for (const read of reads) read.mockClear();
      await Promise.all([store, hashing].map((one) => compact(one, revision)));
      expect(reads.flatMap(({ mock }) => mock.calls)).toEqual([]);
      for (let at = 9; at <= revision; at++)
        expect(await ask(at)).toEqual(await hashing.hashKv(at));
    }
  });

  it('is computed anew until its revision is compacted, and always for a member or revision 0', async () => {
    const walk = vi.spyOn(rows, 'walk');
    await ask(21);
    await ask(21);
    expect(walk).toHaveBeenCalledTimes(2);
    await compact(store, 21);
    expect(await ask(21)).toMatchObject({ compactRevision: -1 });
    expect(await ask(0)).toMatchObject({ compactRevision: 21 });
    expect(await store.hashKv(21)).toMatchObject({ compactRevision: 21 });
    expect(store.compactionHashes()).toEqual([]);
  });

  it('is forgotten at a compaction to another revision', async () => {
    await ask(15);
    await compact(store, 10);
    await compact(store, 15);
    expect(await ask(15)).toMatchObject({ compactRevision: 15 });
  });

  it('is forgotten when the store is replaced', async () => {
    await ask(15);
    await compact(store, 15);
    store = await KvStore.open(rows, { hashesCompactions: false, former: store });
    expect(await ask(15)).toMatchObject({ compactRevision: 15 });
  });

  it('is forgotten after too many others', async () => {
    const limit = vi.spyOn(limits, 'askedHashesMax', 'get').mockReturnValue(2 as never);
    onTestFinished(() => limit.mockRestore());
    for (const revision of [15, 16, 17]) await ask(revision);
    await compact(store, 15);
    expect(await ask(15)).toMatchObject({ compactRevision: 15 });
  });

  it('is not kept if it covers records that a compaction had yet to delete', async () => {
    for (let i = 0; i < 7; i++) remove(store, `k${i}`);
    expect(store.compact(15)).toBeNull();
    expect(await ask(28)).toMatchObject({ countsCompacted: true });
    await compact(store, 28);
    expect(await ask(28)).toMatchObject({ compactRevision: 28 });
  });
});

describe('in edge cases recorded from etcd 3.7.1, HashKV', () => {
  let rows = new MemoryRows();
  let store: KvStore;

  beforeEach(async () => {
    rows = new MemoryRows();
    store = await KvStore.open(rows);
  });

  it('returns a stale hash for the current revision after a compaction to 0', async () => {
    await compact(store, 0);
    put(store, 'a', '1');
    expect(await asked(store, 0)).toBe('1084519789/-1');
    expect(await asked(store, 2)).toBe('2587454935/0');
    put(store, 'a', '2');
    expect(await asked(store, 0)).toBe('1084519789/-1');
    expect(await asked(store, 3)).toBe('535221974/0');
  });

  it('matches etcd after a compaction at the deletion of the only key', async () => {
    put(store, 'a', '1');
    await compact(store, 2);
    remove(store, 'a');
    // No key is left to keep, so nothing is left out.
    expect(await asked(store, 0)).toBe('3520211144/2');
    await compact(store, 3);
    expect(await asked(store, 3)).toBe('3681333679/2');
    expect(await asked(store, 0)).toBe('1084519789/3');
    put(store, 'b', '1');
    expect(await asked(store, 0)).toBe('3584256279/3');
    store = await KvStore.open(rows);
    expect(await asked(store, 3)).toBe('1084519789/3');
    expect(await asked(store, 0)).toBe('3584256279/3');
  });

  it('matches etcd when every key was deleted after the compaction', async () => {
    put(store, 'a', '1');
    put(store, 'a', '2');
    await compact(store, 3);
    remove(store, 'a');
    expect(await asked(store, 0)).toBe('573317793/3');
    expect(await asked(store, 3)).toBe('535221974/-1');
    store = await KvStore.open(rows);
    expect(await asked(store, 0)).toBe('573317793/3');
    expect(await asked(store, 3)).toBe('1483641527/3');
  });

  it('matches etcd when a key was put and deleted in the compacted revision', async () => {
    put(store, 'a', '1');
    const txn = store.write();
    txn.put(k('b'), text('2'), NO_LEASE);
    finish(txn.deleteRange(k('a'), FROM_KEY, () => {}));
    txn.end();
    expect(await asked(store, 0)).toBe('2621805196/-1');
    expect(await asked(store, 2)).toBe('2587454935/-1');
    await compact(store, 3);
    expect(await asked(store, 3)).toBe('2621805196/-1');
    expect(await asked(store, 0)).toBe('1084519789/3');
    put(store, 'b', '2');
    expect(await asked(store, 0)).toBe('3337853667/3');
    store = await KvStore.open(rows);
    expect(await asked(store, 3)).toBe('1084519789/3');
    expect(await asked(store, 0)).toBe('3337853667/3');
  });
});

it('two HashKV results are compared only if they cover the same revisions', () => {
  const own = { hash: 1, compactRevision: 2, hashRevision: 3 };
  const differing = { ...own, hash: 9 };
  const compacted = { ...own, compactRevision: 3 };
  const later = { ...own, hashRevision: 4 };
  expect([own, differing, compacted].map((other) => compareHash(own, other))).toEqual([
    'same',
    'different',
    'unknown',
  ]);
  expect(compareHash({ ...own, countsCompacted: true }, differing)).toBe('unknown');
  expect(groupByHash([own, differing, { ...own }, compacted, later])).toEqual([
    [own, own],
    [differing],
    [compacted],
    [later],
  ]);
});

it('compareHash detects stores with different values before and after compaction, unless all keys are deleted', async () => {
  const hashesWith = async (value: string) => {
    const store = await KvStore.open(new MemoryRows());
    put(store, 'a', value);
    const before = await store.hashKv(0);
    await compact(store, 2);
    const after = await store.hashKv(0);
    remove(store, 'a');
    return [before, after, await store.hashKv(0)] as HashResult[];
  };
  const others = await hashesWith('2');
  const verdicts = (await hashesWith('1')).map((own, i) => compareHash(own, others[i] ?? own));
  expect(verdicts).toEqual(['different', 'different', 'unknown']);
});

it('the hash of a compacted store is the same if its keys are visited in several steps', async () => {
  const store = await KvStore.open(new MemoryRows());
  for (const key of 'abcdefgadg') put(store, key, `${store.revision}`);
  await compact(store, 10);
  const whole = await hashOf(store);
  const { stepKeysMax } = limits;
  onTestFinished(() => void Object.assign(limits, { stepKeysMax }));
  Object.assign(limits, { stepKeysMax: 2 });
  expect(await hashOf(store)).toBe(whole);
});
