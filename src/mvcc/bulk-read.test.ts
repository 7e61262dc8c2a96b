import { expect, it, vi } from 'vitest';
import { limits } from '../base/limits.ts';
import { finish } from '../base/steps.ts';
import { type Key, NO_LEASE } from '../base/types.ts';
import { seededRandom } from '../platform/random.ts';
import { MemoryEngine } from '../storage/memory-engine.ts';
import { RowTable } from '../storage/rows.ts';
import { BulkRead } from './bulk-read.ts';
import { pairBytes, type RangeResult, readOptions } from './range.ts';
import { recordRowKey } from './record.ts';
import { KvStore } from './store.ts';

Object.assign(limits, { unsortedReadKeysMax: 50 });

it.each([{}, { revision: 900 }, { limit: 200 }])(
  'a long range with %o reads scattered rows in revision order, and returns them by key',
  async (more) => {
    const random = seededRandom(1);
    const engine = new MemoryEngine();
    const rows = await RowTable.open(engine);
    const store = await KvStore.open(rows);
    const anyKey = () => `k${random.below(400)}` as Key;
    const change = (): void => {
      const txn = store.write();
      txn.delete(anyKey());
      for (let i = 0; i < 3; i++) txn.put(anyKey(), Buffer.from(anyKey()), NO_LEASE);
      txn.end();
    };
    for (let i = 0; i < 1000; i++) change();
    await rows.flush([]);
    for (let i = 0; i < 10; i++) change();
    const options = { ...readOptions('k' as Key, 'l' as Key), revision: store.revision, ...more };

    const reads = vi.spyOn(engine, 'get').mock.calls;
    const size = { bytes: 0, forecast: 0 };
    const steps = store.rangeSteps(options, store.revision, size, 10);
    let step = steps.next();
    for (; step.done !== true; step = steps.next()) {
      const txn = store.write();
      txn.delete(anyKey());
      txn.end();
    }
    const last = reads.slice(-100).map(([key]) => key);
    expect(last).toHaveLength(100);
    expect(last).toEqual(last.toSorted());

    // This read takes one step, and so reads every row at once.
    const expected = (store.range(options) as RangeResult).kvs;
    const text = (kvs: Uint8Array[]) => kvs.map((kv) => Buffer.from(kv).toString('hex'));
    expect(text((step.value as RangeResult).kvs)).toEqual(text(expected));
    expect(size.bytes).toBe(expected.reduce((sum, kv) => sum + pairBytes(kv), 0));
  },
);

it('a bulk read orders revisions and sub revisions of any size', () => {
  const random = seededRandom(2);
  const anyUpTo = (bits: number) => random.below(2 ** (1 + random.below(bits)));
  const wanted = Array.from(
    { length: 2000 },
    () => [anyUpTo(24) * 2 ** 28 + anyUpTo(3), anyUpTo(20)] as const,
  );
  const reads: string[] = [];
  const get = (key: string) => {
    reads.push(key);
    return Buffer.from(key, 'latin1');
  };
  const results: Uint8Array[] = [];
  const bulk = new BulkRead({ get }, results);
  for (const [main, sub] of wanted) results.push(bulk.next(main, sub));
  finish(bulk.finish({ bytes: 0 }, 7));
  const keys = wanted.map(([main, sub]) => recordRowKey(main, sub));
  expect(results.map((row) => Buffer.from(row).toString('latin1'))).toEqual(keys);
  expect(reads).toEqual(keys.toSorted());
});

it('a long range reads only a few rows out of order, and forecasts its size from them', async () => {
  const engine = new MemoryEngine();
  const rows = await RowTable.open(engine);
  const store = await KvStore.open(rows);
  const txn = store.write();
  for (let i = 1999; i >= 1000; i--) txn.put(`k${i}` as Key, Buffer.alloc(200), NO_LEASE);
  txn.end();
  await rows.flush([]);
  const reads = vi.spyOn(engine, 'get').mock.calls;
  const size = { bytes: 0, forecast: 0 };
  const steps = store.rangeSteps(readOptions('k' as Key, 'l' as Key), store.revision, size);
  steps.next();
  expect(reads).toHaveLength(16);
  finish(steps);
  expect(size.forecast).toBe(size.bytes);
});
