import { describe, expect, it } from 'vitest';
import { MemoryRows } from '../../test/support/memory-rows.ts';
import { must } from '../base/assert.ts';
import { metaRows } from '../base/buckets.ts';
import { bytesFromU64 } from '../base/bytes.ts';
import type { Random, RowWrite } from '../base/ports.ts';
import { finish } from '../base/steps.ts';
import { type Key, type LeaseId, NO_LEASE, type RowKey } from '../base/types.ts';
import { seededRandom } from '../platform/random.ts';
import { buildIndex, type KeyIndex } from './build-index.ts';
import { trimIndex } from './compaction.ts';
import { decodeCompactRevision } from './record.ts';
import { KvStore } from './store.ts';

const SIZES = { rowsMin: 100, chunkBytes: 1000 };
const KEYS = 800;
const noPause = () => Promise.resolve();
const never = new AbortController().signal;

const keyOf = (random: Random) => `key/${random.below(KEYS)}` as Key;

function write(store: KvStore, random: Random): void {
  const txn = store.write();
  for (let i = random.below(8); i >= 0; i--) {
    const key = keyOf(random);
    const lease = (random.below(4) === 0 ? BigInt(random.below(100)) : NO_LEASE) as LeaseId;
    if (random.below(5) > 0) txn.put(key, Buffer.from('v'), lease);
    else if (random.below(20) > 0) txn.delete(key);
    else finish(txn.deleteRange(key, `${key}0` as Key, () => {}));
  }
  txn.end();
}

function keep(rows: MemoryRows, batch: readonly RowWrite[]): void {
  for (const { key, value } of batch) {
    if (value === null) rows.delete(key);
    else rows.put(key, value);
  }
}

/** The rows of all checkpoints, complete or not. */
const copied = (rows: MemoryRows) => rows.keys().filter((key) => key.startsWith('!copy'));

function withoutCopy(rows: MemoryRows): MemoryRows {
  const others = new MemoryRows();
  for (const key of rows.keys()) {
    if (!key.startsWith('!copy')) others.put(key, must(rows.get(key), 'a row'));
  }
  return others;
}

function contentOf({ tree, revision }: KeyIndex, compactRevision: number) {
  tree.assertInvariants();
  const entries: unknown[] = [];
  tree.scan('', null, (entry) => {
    const { key, createRevision, modRevision, modSub, version, lease, history } = entry;
    entries.push([key, createRevision, modRevision, modSub, version, lease, history]);
    return true;
  });
  const { size, weight, keyLength } = tree;
  return { entries, revision: Math.max(revision, compactRevision), size, weight, keyLength };
}

/** Checks that the checkpoint gives the same index as the rows. Returns whether it was used. */
async function isUsed(rows: MemoryRows): Promise<boolean> {
  const mark = (row: RowKey): number => decodeCompactRevision(rows.get(row)) ?? -1;
  const finished = mark(metaRows.finishedCompactRev);
  const compactRevision = Math.max(finished, mark(metaRows.scheduledCompactRev));
  const compaction = { finished, compactRevision };
  const built = await buildIndex(rows, compaction, noPause);
  const expected = await buildIndex(withoutCopy(rows), compaction, noPause);
  for (const { tree } of [built, expected]) {
    // A checkpoint still lists rows that an interrupted compaction has deleted.
    if (compactRevision > finished) await trimIndex(tree, compactRevision, noPause);
  }
  expect(contentOf(built, compactRevision)).toEqual(contentOf(expected, compactRevision));
  return built.rowsRead < expected.rowsRead;
}

async function filled(seed: number): Promise<{ rows: MemoryRows; store: KvStore; random: Random }> {
  const random = seededRandom(seed);
  const rows = new MemoryRows();
  const store = await KvStore.open(rows, { checkpointSizes: SIZES });
  for (let i = 0; i < 300; i++) write(store, random);
  return { rows, store, random };
}

async function copyOf(seed: number) {
  const site = await filled(seed);
  while (site.store.isCheckpointDue) keep(site.rows, site.store.checkpointRows());
  return site;
}

describe.each([1, 2, 3])('with random seed %d,', (seed) => {
  it('loading a checkpoint always gives the same index as a full rebuild', async () => {
    let { rows, store, random } = await filled(seed);
    let used = 0;
    for (let step = 0; step < 300; step++) {
      write(store, random);
      if (random.below(3) > 0) keep(rows, store.checkpointRows());
      if (random.below(40) === 0) {
        store.compact(store.revision - random.below(300));
        const stop = new AbortController();
        const pause = async () => {
          write(store, random);
          keep(rows, store.checkpointRows());
          if (random.below(10) === 0) stop.abort();
        };
        await store.runCompaction(pause, stop.signal);
      }
      if (step % 50 !== 49) continue;
      if (await isUsed(rows)) used++;
      if (random.below(3) === 0) store = await KvStore.open(rows, { checkpointSizes: SIZES });
    }
    expect(used).toBeGreaterThan(0);
  });
});

describe('a checkpoint that is damaged', () => {
  const damages: Record<string, (rows: MemoryRows, piece: RowKey) => void> = {
    'by a bit': (rows, piece) => {
      const bytes = Buffer.from(must(rows.get(piece), 'a piece'));
      bytes.writeUInt8(bytes.readUInt8(2000) ^ 1, 2000);
      rows.put(piece, bytes);
    },
    'at its end': (rows, piece) => rows.put(piece, must(rows.get(piece), 'a piece').subarray(0, 9)),
    'by a piece that is empty': (rows, piece) => rows.put(piece, new Uint8Array()),
    'by a piece that is missing': (rows, piece) => rows.delete(piece),
    'by a mark that is missing': (rows) => rows.delete(must(copied(rows)[0], 'the mark')),
  };

  it.each(Object.entries(damages))('%s is ignored and rewritten', async (_, damage) => {
    const { rows } = await copyOf(1);
    expect(await isUsed(rows)).toBe(true);
    damage(rows, must(copied(rows)[3], 'a piece'));
    expect(await isUsed(rows)).toBe(false);
    const store = await KvStore.open(rows, { checkpointSizes: SIZES });
    expect(store.isCheckpointDue).toBe(true);
    while (store.isCheckpointDue) keep(rows, store.checkpointRows());
    expect(await isUsed(rows)).toBe(true);
  });
});

it('the chunks of an interrupted checkpoint are deleted', async () => {
  const { rows, store } = await copyOf(2);
  const whole = copied(rows).length;
  for (let i = 0; i < KEYS; i++) write(store, seededRandom(i));
  keep(rows, store.checkpointRows());
  expect(copied(rows).length).toBeGreaterThan(whole);
  expect(await isUsed(rows)).toBe(true);
  const next = await KvStore.open(rows, { checkpointSizes: { ...SIZES, rowsMin: 1e9 } });
  expect(next.isCheckpointDue).toBe(true);
  keep(rows, next.checkpointRows());
  expect(next.isCheckpointDue).toBe(false);
  expect(copied(rows)).toHaveLength(whole);
});

it('a compaction past the revision of the index checkpoint triggers a new checkpoint', async () => {
  const { rows, store } = await copyOf(3);
  expect(store.compact(store.revision - 1)).toBeNull();
  expect(store.isCheckpointDue).toBe(false);
  const txn = store.write();
  txn.put('one more' as Key, Buffer.from('v'), NO_LEASE);
  txn.end();
  expect(store.compact(store.revision)).toBeNull();
  expect(await isUsed(rows)).toBe(false);
  while (store.isCheckpointDue) keep(rows, store.checkpointRows());
  expect(await isUsed(rows)).toBe(true);
  await store.runCompaction(noPause, never);
  expect(await isUsed(rows)).toBe(true);
});

it('a new checkpoint rewrites only the changed chunks', async () => {
  const { rows, store } = await copyOf(4);
  const pieces = copied(rows).length - 1;
  expect(pieces).toBeGreaterThan(10);
  let written = 0;
  for (let i = 0; i <= SIZES.rowsMin || store.isCheckpointDue; i++) {
    const txn = store.write();
    txn.put('key/3' as Key, Buffer.from('v'), NO_LEASE);
    txn.end();
    const batch = store.checkpointRows();
    written += batch.filter(({ key, value }) => value !== null && key !== '!copy').length;
    keep(rows, batch);
  }
  expect(written).toBeGreaterThan(0);
  expect(written).toBeLessThan(pieces / 2);
  expect(await isUsed(rows)).toBe(true);
});

it('checkpoint rows in the obsolete layout are deleted', async () => {
  const { rows, store } = await filled(5);
  const number = (value: number) =>
    String.fromCharCode(...Buffer.from(bytesFromU64(BigInt(value))));
  const mark = [7, 2, 100, 0, 8, 1, 200, 0].map(number).join('');
  rows.put('!index' as RowKey, Buffer.from(mark, 'latin1'));
  for (const [copy, piece] of [
    [7, 0],
    [7, 1],
    [8, 0],
  ] as const) {
    rows.put(`!index${number(copy)}${number(piece)}` as RowKey, Buffer.from('piece'));
  }
  const next = await KvStore.open(rows, { checkpointSizes: SIZES });
  expect(next.revision).toBe(store.revision);
  expect(next.isCheckpointDue).toBe(true);
  while (next.isCheckpointDue) keep(rows, next.checkpointRows());
  expect(rows.keys().filter((key) => key.startsWith('!index'))).toEqual([]);
  expect(await isUsed(rows)).toBe(true);
});

it('a checkpoint completes however fast keys are added', async () => {
  const rows = new MemoryRows();
  const checkpointSizes = { ...SIZES, chunkBytes: 5000 };
  const store = await KvStore.open(rows, { checkpointSizes });
  const added = 200;
  for (let flush = 0; flush < 60; flush++) {
    const txn = store.write();
    // Several chunks' worth of keys.
    for (let i = 0; i < added; i++) {
      const key = `key/${String(flush * added + i).padStart(9, '0')}` as Key;
      txn.put(key, Buffer.from('v'), NO_LEASE);
    }
    txn.end();
    keep(rows, store.checkpointRows());
  }
  const compaction = { finished: -1, compactRevision: -1 };
  const { rowsRead, tree } = await buildIndex(rows, compaction, noPause);
  expect(tree.size).toBe(60 * added);
  expect(rowsRead).toBeLessThan(tree.size / 2);
});

it('a small store writes no checkpoint', async () => {
  const rows = new MemoryRows();
  const store = await KvStore.open(rows);
  for (let i = 0; i < 1000; i++) write(store, seededRandom(i));
  expect(store.isCheckpointDue).toBe(false);
  expect(store.checkpointRows()).toEqual([]);
});

describe('with one index leaf per checkpoint chunk,', () => {
  async function started() {
    const rows = new MemoryRows();
    const store = await KvStore.open(rows, { checkpointSizes: SIZES });
    const put = (from: number, count: number) => {
      const txn = store.write();
      for (let i = from; i < from + count; i++)
        txn.put(`${1000 + i}` as Key, Buffer.of(), NO_LEASE);
      txn.end();
    };
    /** Returns the number of chunks that it has written. */
    const flush = () => {
      const batch = store.checkpointRows();
      keep(rows, batch);
      return batch.filter(({ key, value }) => key !== '!copy' && value !== null).length;
    };
    put(0, SIZES.rowsMin);
    expect([store.isCheckpointDue, store.checkpointRows()]).toEqual([false, []]);
    put(0, 640);
    expect(flush()).toBe(1);
    return { rows, store, put, flush };
  }

  it('a backend flush writes one to four chunks, depending on the number of writes since the previous flush', async () => {
    const { store, put, flush } = await started();
    const counts = [0, 16, 200, 200].map((writes) => {
      put(0, writes);
      return flush();
    });
    expect([counts, store.isCheckpointDue]).toEqual([[1, 2, 4, 2], true]);
  });

  it('an unfinished checkpoint restarts if the store is compacted past its revision', async () => {
    const { rows, store, put, flush } = await started();
    put(0, 1);
    store.compact(store.revision);
    await store.runCompaction(noPause, never);
    for (let i = 0; i < 10; i++) flush();
    expect([store.isCheckpointDue, await isUsed(rows)]).toEqual([false, true]);
  });

  it.each(['1120', '2000'])(
    'a checkpoint stays usable if leaves up to key %s are merged while it is being written',
    async (end) => {
      const { rows, store, put, flush } = await started();
      while (store.isCheckpointDue) flush();
      const txn = store.write();
      finish(txn.deleteRange('1010' as Key, end as Key, () => {}));
      txn.end();
      put(0, 1);
      store.compact(store.revision);
      flush();
      await store.runCompaction(noPause, never);
      while (store.isCheckpointDue) flush();
      expect(await isUsed(rows)).toBe(true);
    },
  );
});

it('chunks of several leaves stay right as runs of keys come and go between flushes', async () => {
  const random = seededRandom(1);
  const rows = new MemoryRows();
  const store = await KvStore.open(rows, { checkpointSizes: { rowsMin: 1, chunkBytes: 6000 } });
  const change = (from: number, count: number, isPut: boolean): void => {
    const txn = store.write();
    for (let i = from; i < from + count; i++) {
      if (isPut) txn.put(`${1000 + i}` as Key, Buffer.of(), NO_LEASE);
      else txn.delete(`${1000 + i}` as Key);
    }
    txn.end();
  };
  change(0, 600, true);
  for (let round = 0; round < 4; round++) {
    change(random.below(600), random.below(100), round % 3 === 2);
    change(0, 1, true);
    store.compact(store.revision);
    if (round % 2 === 1) keep(rows, store.checkpointRows());
    await store.runCompaction(noPause, never);
    while (store.isCheckpointDue) keep(rows, store.checkpointRows());
    expect(await isUsed(rows)).toBe(true);
  }
});
