import { describe, expect, it, vi } from 'vitest';
import { buckets } from '../base/buckets.ts';
import type { RowWrite } from '../base/ports.ts';
import type { RowKey } from '../base/types.ts';
import { MemoryEngine } from './memory-engine.ts';
import { RowTable } from './rows.ts';

const row = (text: string): RowKey => text as RowKey;
const bytes = (text: string): Uint8Array => Buffer.from(text, 'latin1');
const text = (value: Uint8Array | null): string | null =>
  value === null ? null : Buffer.from(value).toString('latin1');

async function dump(table: RowTable, limit = 1000): Promise<readonly string[]> {
  const rows = await table.scan({ from: row(''), to: row('z'), limit });
  return rows.map((r) => `${r.key}=${text(r.value)}`);
}

/** An engine whose batches the test commits or fails explicitly. */
function heldEngine(): { engine: MemoryEngine; landed: () => void; failed: (e: Error) => void } {
  const held: { land: () => void; resolve: () => void; reject: (e: Error) => void }[] = [];
  const engine = new MemoryEngine({
    commit: (land) =>
      new Promise<void>((resolve, reject) => {
        held.push({ land, resolve, reject });
      }),
  });
  return {
    engine,
    landed() {
      const batch = held.shift();
      batch?.land();
      batch?.resolve();
    },
    failed: (e) => held.shift()?.reject(e),
  };
}

describe('RowTable', () => {
  it('reads staged rows before they are flushed', async () => {
    const engine = new MemoryEngine();
    const table = await RowTable.open(engine);
    table.put(row('a1'), bytes('x'));
    table.put(row('a2'), bytes(''));
    table.put(row('a3'), bytes('gone'));
    table.delete(row('a3'));
    expect(text(table.get(row('a1')))).toBe('x');
    expect(text(table.get(row('a2')))).toBe('');
    expect(table.get(row('a3'))).toBeNull();
    expect(await dump(table)).toEqual(['a1=x', 'a2=']);
    expect(engine.get(row('a1'))).toBeNull();
    expect(table.stagedRows).toBe(3);
    expect(table.stagedBytes).toBe(2 + 1 + 2 + 2);
  });

  it('persists the peak size across restarts', async () => {
    const engine = new MemoryEngine();
    const table = await RowTable.open(engine);
    table.put(row('a1'), bytes('12345678'));
    table.put(row('a2'), bytes('12'));
    await table.flush([]);
    table.delete(row('a1'));
    expect([table.liveBytes, table.peakBytes]).toEqual([4, 14]);
    await table.flush([]);
    const restarted = await RowTable.open(engine);
    expect([restarted.liveBytes, restarted.peakBytes]).toEqual([4, 14]);
    restarted.forgetPeak();
    expect(restarted.peakBytes).toBe(4);
    restarted.put(row('a3'), bytes(''));
    await restarted.flush([]);
    expect((await RowTable.open(engine)).peakBytes).toBe(6);
  });

  it('flushes the staged rows and the rows passed to flush() in one batch', async () => {
    const batches: (readonly RowWrite[])[] = [];
    const engine = new MemoryEngine();
    const write = engine.write.bind(engine);
    engine.write = (batch) => {
      const rows = [...batch];
      batches.push(rows);
      return write(rows);
    };
    const table = await RowTable.open(engine);
    table.put(row('a1'), bytes('x'));
    await table.flush([{ key: row('oindex'), value: bytes('7') }]);
    expect(batches.map((b) => b.map((w) => w.key))).toEqual([['a1', 'oindex', '!liveBytes']]);
    expect(table.stagedRows).toBe(0);
    expect(table.stagedBytes).toBe(0);
    await table.flush([]);
    expect(batches).toHaveLength(1);
  });

  it('keeps rows staged during a flush for the next flush', async () => {
    const { engine, landed } = heldEngine();
    const table = await RowTable.open(engine);
    table.put(row('a1'), bytes('old'));
    table.put(row('a2'), bytes('two'));
    const flush = table.flush([]);
    table.put(row('a1'), bytes('new'));
    table.delete(row('a2'));
    expect(text(table.get(row('a1')))).toBe('new');
    expect(table.get(row('a2'))).toBeNull();
    expect(await dump(table)).toEqual(['a1=new']);
    expect(table.stagedRows).toBe(2);
    expect(table.stagedBytes).toBe(2 + 3 + 2 + 3 + (2 + 3 + 2));
    landed();
    await flush;
    expect(text(engine.get(row('a1')))).toBe('old');
    expect(text(table.get(row('a1')))).toBe('new');
    expect(await dump(table)).toEqual(['a1=new']);
    const second = table.flush([]);
    landed();
    await second;
    expect(text(engine.get(row('a1')))).toBe('new');
    expect(engine.get(row('a2'))).toBeNull();
    expect(table.get(row('a2'))).toBeNull();
  });

  it('reads and scans very many in-flight, staged and deleted rows', async () => {
    const { engine, landed } = heldEngine();
    const table = await RowTable.open(engine);
    const name = (i: number): RowKey =>
      `${buckets.key.letter}${String(i).padStart(7, '0')}` as RowKey;
    const scan = async (from: number, limit: number) => {
      const rows = await table.scan({ from: name(from), to: name(1_000_000), limit });
      return rows.map(({ key }) => Number(key.slice(1)));
    };
    for (let i = 0; i < 70_000; i++) table.put(name(i), bytes('x'));
    const flush = table.flush([]);
    for (let i = 70_000; i < 140_000; i++) table.put(name(i), bytes('x'));
    for (const i of [0, 1, 2, 30_000, 69_999, 70_001, 139_000]) table.delete(name(i));
    for (const isDone of [false, true]) {
      if (isDone) landed();
      if (isDone) await flush;
      expect(await scan(0, 2)).toEqual([3, 4]);
      expect(await scan(29_999, 3)).toEqual([29_999, 30_001, 30_002]);
      expect(await scan(69_998, 4)).toEqual([69_998, 70_000, 70_002, 70_003]);
      expect(await scan(138_999, 2)).toEqual([138_999, 139_001]);
      expect(await scan(139_999, 2)).toEqual([139_999]);
      expect(table.get(name(139_000))).toBeNull();
      expect(text(table.get(name(70_000)))).toBe('x');
    }
  });

  it('skips no row after a short page, and returns an empty page only at the end', async () => {
    const engine = new MemoryEngine();
    const table = await RowTable.open(engine);
    for (const key of ['a1', 'a3', 'a5']) table.put(row(key), bytes('e'));
    await table.flush([]);
    const scan = engine.scan.bind(engine);
    engine.scan = (range) => scan(range.bytesMax === undefined ? range : { ...range, limit: 1 });
    const page = async (from: string) => {
      const rows = await table.scan({ from: row(from), to: row('b'), limit: 9, bytesMax: 1 });
      return rows.map(({ key }) => key);
    };
    for (const key of ['a2', 'a6']) table.put(row(key), bytes('s'));
    const pages = await Promise.all(['a', 'a1\0', 'a3\0', 'a5\0', 'a6\0'].map(page));
    expect(pages).toEqual([['a1'], ['a2', 'a3'], ['a5'], ['a6'], []]);
    table.delete(row('a1'));
    expect(await page('a')).toEqual(['a2', 'a3', 'a5', 'a6']);
  });

  it('refuses a second flush while one is in flight', async () => {
    const { engine, landed } = heldEngine();
    const table = await RowTable.open(engine);
    table.put(row('a1'), bytes('x'));
    const flush = table.flush([]);
    await expect(table.flush([])).rejects.toThrow('one flush at a time');
    landed();
    await flush;
  });

  it('keeps the rows of a failed flush readable, and refuses further flushes', async () => {
    const { engine, failed } = heldEngine();
    const table = await RowTable.open(engine);
    table.put(row('a1'), bytes('x'));
    const flush = table.flush([]);
    failed(new Error('disk'));
    await expect(flush).rejects.toThrow('disk');
    expect(text(table.get(row('a1')))).toBe('x');
    await expect(table.flush([])).rejects.toThrow('none after a failed one');
  });

  it('applies unflushed deletes and replacements to a scan with a limit', async () => {
    const table = await RowTable.open(new MemoryEngine());
    for (let i = 0; i < 10; i++) table.put(row(`a${i}`), bytes('e'));
    await table.flush([]);
    for (let i = 0; i < 5; i++) table.delete(row(`a${i}`));
    table.put(row('a5'), bytes('s'));
    table.put(row('a55'), bytes('s'));
    expect(await dump(table, 3)).toEqual(['a5=s', 'a55=s', 'a6=e']);
    const some = await table.scan({ from: row('a6'), to: row('a8'), limit: 100 });
    expect(some.map((r) => r.key)).toEqual(['a6', 'a7']);
  });

  it('scans the rows as they were when the scan was requested', async () => {
    const table = await RowTable.open(new MemoryEngine());
    table.put(row('a1'), bytes('x'));
    const scan = table.scan({ from: row('a'), to: row('b'), limit: 10 });
    table.put(row('a2'), bytes('x'));
    table.delete(row('a1'));
    expect((await scan).map((r) => r.key)).toEqual(['a1']);
  });

  it('reads evicted rows from the engine', async () => {
    const table = await RowTable.open(new MemoryEngine(), { cacheBytes: 4096 });
    for (let i = 0; i < 1000; i++) table.put(row(`a${i}`), bytes(String(i)));
    await table.flush([]);
    for (let i = 0; i < 1000; i++) expect(text(table.get(row(`a${i}`)))).toBe(String(i));
  });

  it('caches the rows of a large range only if that evicts nothing', async () => {
    const engine = new MemoryEngine();
    const value = Buffer.alloc(100);
    await engine.write(Array.from({ length: 2000 }, (_, i) => ({ key: row(`b${i}`), value })));
    const stored = engine.get.bind(engine);
    let reads = 0;
    engine.get = (key) => {
      reads++;
      return stored(key);
    };
    const readsFor = (table: RowTable, from: number, to: number, isBulk: boolean): number => {
      reads = 0;
      let missing = 0;
      for (let i = from; i < to; i++) if (table.get(row(`b${i}`), isBulk) === null) missing++;
      expect(missing).toBe(0);
      return reads;
    };
    const roomy = await RowTable.open(engine, { cacheBytes: 1024 * 1024 });
    expect(readsFor(roomy, 0, 2000, true)).toBe(2000);
    expect(readsFor(roomy, 0, 2000, true)).toBeGreaterThan(1800);
    expect(readsFor(roomy, 0, 2000, true)).toBe(0);
    const full = await RowTable.open(engine, { cacheBytes: 128 * 1024 });
    // The filter of rows that were read once may start over between two reads.
    for (let i = 0; i < 2000; i++) for (let n = 0; n < 3; n++) readsFor(full, i, i + 1, false);
    for (let n = 0; n < 3; n++) expect(readsFor(full, 0, 1900, true)).toBeGreaterThan(1000);
    expect(readsFor(full, 1900, 2000, false)).toBe(0);
  });

  it('caches a revision at its second read, and other rows when they are written', async () => {
    const engine = new MemoryEngine();
    const table = await RowTable.open(engine);
    table.put(row('k1'), bytes('revision'));
    table.put(row('a1'), bytes('other'));
    await table.flush([]);
    const get = vi.spyOn(engine, 'get');
    expect(text(table.get(row('a1')))).toBe('other');
    expect(get).not.toHaveBeenCalled();
    for (let n = 0; n < 5; n++) expect(text(table.get(row('k1')))).toBe('revision');
    expect(get).toHaveBeenCalledTimes(2);
    table.delete(row('k1'));
    await table.flush([]);
    expect(table.get(row('k1'))).toBeNull();
  });

  it('caches a row after read-ahead has served it twice', async () => {
    const readAhead = vi.fn(() => bytes('listed'));
    const table = await RowTable.open(Object.assign(new MemoryEngine(), { readAhead }));
    for (let n = 0; n < 2; n++) expect(text(table.getExisting(row('k1'), false))).toBe('listed');
    expect(readAhead).toHaveBeenCalledTimes(2);
    expect(text(table.get(row('k1')))).toBe('listed');
  });

  it('sums all changes but deleted revisions, which each member compacts at its own pace', async () => {
    const table = await RowTable.open(new MemoryEngine(), { keepsSums: true });
    const changesSums = (change: () => void) => {
      const before = JSON.stringify(table.writes?.sums);
      change();
      return JSON.stringify(table.writes?.sums) !== before;
    };
    for (const bucket of [buckets.key, buckets.lease]) {
      const key = row(`${bucket.letter}1`);
      expect(changesSums(() => table.put(key, bytes('v')))).toBe(true);
      expect(changesSums(() => table.delete(key))).toBe(bucket !== buckets.key);
    }
  });

  it('asserts that an append-only row is written once', async () => {
    const table = await RowTable.open(new MemoryEngine());
    table.put(row('k1'), bytes('x'));
    expect(() => table.put(row('k1'), bytes('y'))).toThrow('written once');
  });
});

describe('RowTable.liveBytes', () => {
  it('accounts for puts, replacements and deletes, whether or not the old row has been flushed', async () => {
    const engine = new MemoryEngine();
    const table = await RowTable.open(engine, { cacheBytes: 0 });
    table.put(row('a1'), bytes('12345'));
    table.put(row('k1'), bytes('123'));
    expect(table.liveBytes).toBe(7 + 5);
    table.put(row('a1'), bytes('1'));
    expect(table.liveBytes).toBe(3 + 5);
    await table.flush([{ key: row('oterm'), value: bytes('1') }]);
    expect(table.liveBytes).toBe(3 + 5 + 6);
    table.put(row('a1'), bytes('1234'));
    expect(table.liveBytes).toBe(6 + 5 + 6);
    table.delete(row('a1'));
    table.delete(row('a1'));
    table.delete(row('missing'));
    table.delete(row('k1'), 3);
    expect(table.liveBytes).toBe(6);
    table.put(row('a1'), bytes(''));
    expect(table.liveBytes).toBe(8);
    await table.flush([]);
    expect((await RowTable.open(engine.restart())).liveBytes).toBe(8);
  });

  it('counts only the flushed rows after a crash', async () => {
    const { engine, landed } = heldEngine();
    const table = await RowTable.open(engine);
    table.put(row('a1'), bytes('x'));
    const flush = table.flush([]);
    table.put(row('a2'), bytes('x'));
    landed();
    await flush;
    expect(table.liveBytes).toBe(6);
    expect((await RowTable.open(engine.restart())).liveBytes).toBe(3);
  });

  it('is recomputed if the engine has no stored totals', async () => {
    const engine = new MemoryEngine();
    const batch: RowWrite[] = [];
    for (let i = 0; i < 2500; i++) batch.push({ key: row(`k${i + 1000}`), value: bytes('v') });
    await engine.write(batch);
    expect((await RowTable.open(engine)).liveBytes).toBe(2500 * 6);
  });

  it('agrees with a plain map over random operations, flushes and restarts', async () => {
    let engine = new MemoryEngine();
    let table = await RowTable.open(engine, { cacheBytes: 8192 });
    const model = new Map<RowKey, string>();
    let seed = 7;
    const below = (n: number): number => {
      seed = (seed * 1103515245 + 12345) % 2147483648;
      return Math.floor((seed / 2147483648) * n);
    };
    for (let step = 0; step < 5000; step++) {
      const key = row(`b\xff${below(60)}`);
      const what = below(100);
      if (what < 50) {
        const value = 'v'.repeat(below(40));
        model.set(key, value);
        table.put(key, bytes(value));
      } else if (what < 85) {
        model.delete(key);
        table.delete(key);
      } else if (what < 95) expect(text(table.get(key))).toBe(model.get(key) ?? null);
      else await table.flush([]);
      if (step % 500 === 499) {
        const expected = [...model.keys()].sort().map((k) => `${k}=${model.get(k)}`);
        expect(await dump(table)).toEqual(expected);
        await table.flush([]);
        engine = engine.restart();
        table = await RowTable.open(engine, { cacheBytes: 8192 });
        expect(await dump(table)).toEqual(expected);
        const size = [...model].reduce((sum, [k, v]) => sum + k.length + v.length, 0);
        expect(table.liveBytes).toBe(size);
      }
    }
  });
});
