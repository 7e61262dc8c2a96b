// Large values stored in files outside LevelDB: space accounting, snapshots and slow readers.
import { mkdtemp, readdir, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, expect, it } from 'vitest';
import { PackedRows } from '../../src/base/packed-rows.ts';
import type { RowKey } from '../../src/base/types.ts';
import { seededRandom } from '../../src/platform/random.ts';
import { LevelEngine } from '../../src/storage/level-engine.ts';
import { RowTable } from '../../src/storage/rows.ts';

const root = await mkdtemp(join(tmpdir(), 'large-values-'));
afterAll(() => rm(root, { recursive: true }));

const row = (key: string, byte: number | null, bytes = 200_000) => ({
  key: key as RowKey,
  value: byte === null ? null : Buffer.alloc(bytes, byte),
});

it('a missing value file fails a slowly consumed scan without an unhandled rejection', async () => {
  const path = join(root, 'unreadable');
  let engine = await LevelEngine.open(path);
  const small = Array.from({ length: 200 }, (_, i) => row(`b${1000 + i}`, 1, 10));
  await engine.write([...small, row('c1', 1)]);
  await engine.close();
  engine = await LevelEngine.open(path);
  await engine.write([row('c2', 2)]);
  await rm(join(path, 'large', '2'));
  const view = engine.snapshot();
  const walk = async () => {
    // An unhandled rejection would fail this test.
    for await (const _ of view.walk({ from: 'b' as RowKey, to: 'd' as RowKey })) await sleep(20);
  };
  await expect(walk()).rejects.toThrow('the file is missing');
  await view.close();
  await engine.close();
});

it('closing a read view after its engine has closed deletes no file of the reopened engine', async () => {
  const path = join(root, 'late');
  let engine = await LevelEngine.open(path);
  await engine.write([row('a', 1)]);
  const view = engine.snapshot();
  await engine.write([row('a', null)]);
  await engine.compact();
  for (let life = 0; life < 2; life++) {
    await engine.close();
    engine = await LevelEngine.open(path);
  }
  await engine.write([row('b', 2)]);
  await view.close();
  expect(engine.get('b' as RowKey)).toEqual(row('b', 2).value);
  await engine.close();
});

/** Some 70 MB, which is three files. */
const STATE = Array.from({ length: 1400 }, (_, i) => ({
  key: `k${10_000 + i}` as RowKey,
  value: Buffer.alloc([10, 1023, 1024, 200_000][i % 4] ?? 0, i % 250),
}));

/** As from the network: the same memory is used again. */
async function* arriving(): AsyncGenerator<PackedRows> {
  for (let at = 0; at < STATE.length; at += 10) {
    const rows = PackedRows.of({ from: 'k', to: 'l' }, STATE.slice(at, at + 10));
    yield rows.part(0, 3);
    yield rows.part(3, 10);
    rows.bytes.fill(0xee);
  }
}

it('large values of a snapshot go to files, survive a restart, and are reclaimed', async () => {
  const path = join(root, 'state');
  let engine = await LevelEngine.open(path);
  await (await engine.beginReplacement(arriving())).commit(() => {});
  await engine.close();
  engine = await LevelEngine.open(path);
  const files = join(path, '1', 'large');
  expect(await readdir(files)).toHaveLength(3);
  const wrong = STATE.filter(({ key, value }) => !value.equals(engine.get(key) ?? Buffer.of()));
  expect(wrong.map(({ key }) => key)).toEqual([]);
  await engine.write(STATE.map(({ key }) => row(key, null)));
  expect(await readdir(files)).toEqual([]);
  await engine.close();
});

it('large values of an aborted snapshot leave nothing behind', async () => {
  const path = join(root, 'broken');
  const engine = await LevelEngine.open(path);
  async function* breaking(): AsyncGenerator<PackedRows> {
    yield* arriving();
    throw new Error('connection closed');
  }
  await expect(engine.beginReplacement(breaking())).rejects.toThrow('connection closed');
  expect(await readdir(path)).not.toContain('1');
  await engine.close();
});

it('large values are counted across staged, in-flight, replaced and deleted rows', async () => {
  const path = join(root, 'counted');
  let engine = await LevelEngine.open(path);
  let table = await RowTable.open(engine, { cacheBytes: 200_000 });
  const random = seededRandom(11);
  const model = new Map<RowKey, Buffer>();
  const added: RowKey[] = [];
  let flush: Promise<void> = Promise.resolve();
  const sizes = [0, 10, 1000, 1023, 1024, 1025, 3000, 4090, 5000, 20_000, 70_000];
  const newValue = () => Buffer.alloc(sizes[random.below(sizes.length)] ?? 0, random.below(256));
  const put = (key: RowKey) => {
    const value = newValue();
    table.put(key, value);
    model.set(key, value);
  };
  for (let step = 0; step < 8000; step++) {
    const what = random.below(100);
    const other = `m${random.below(40)}` as RowKey;
    if (what < 35) {
      const key = `k${String(added.length).padStart(8, '0')}` as RowKey;
      added.push(key);
      put(key);
    } else if (what < 60) put(other);
    else if (what < 70) {
      table.delete(other);
      model.delete(other);
    } else if (what < 96) {
      const key = added.at(-1 - random.below(300));
      const old = key === undefined ? undefined : model.get(key);
      if (key === undefined || old === undefined) continue;
      table.delete(key, old.length);
      model.delete(key);
    } else {
      await flush;
      flush = table.flush([]);
    }
    if (step % 2000 < 1999) continue;
    await flush;
    await table.flush([]);
    if (step > 4000) await engine.compact();
    await engine.close();
    engine = await LevelEngine.open(path);
    table = await RowTable.open(engine, { cacheBytes: 200_000 });
  }
  const missing = Buffer.from('missing');
  for (const [key, value] of model) {
    expect(value.equals(engine.get(key) ?? missing)).toBe(true);
  }
  for (const [key, value] of model) table.delete(key, value.length);
  await table.flush([]);
  await engine.compact();
  expect(await readdir(join(path, 'large'))).toEqual([]);
  await engine.close();
});
