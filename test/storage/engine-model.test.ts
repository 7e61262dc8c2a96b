// Staged rows on both engines against a map, at sizes that fill value files, tables and logs.
import { readdir } from 'node:fs/promises';
import { expect, it, onTestFinished, vi } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { PackedRows } from '../../src/base/packed-rows.ts';
import type { Engine, Row } from '../../src/base/ports.ts';
import type { RowKey } from '../../src/base/types.ts';
import { recordRowKey } from '../../src/mvcc/record.ts';
import { seededRandom } from '../../src/platform/random.ts';
import { LevelEngine } from '../../src/storage/level-engine.ts';
import { MemoryEngine } from '../../src/storage/memory-engine.ts';
import { RowTable } from '../../src/storage/rows.ts';
import { ALL, del, digestMatches, fingerprint, put, rowsOf, scratch, walked } from './rows.ts';

Object.assign(limits, {
  valueFileBytes: 250_000,
  valuePendingBytesMax: 50_000,
  engineTableBytes: 20_000,
});

const SIZES = [0, 10, 10, 200, 900, 1023, 1024, 1025, 30_000];

async function rowsIn(walk: AsyncIterable<PackedRows>): Promise<Row[]> {
  const rows: Row[] = [];
  for await (const some of walk)
    for (const { key, value } of some) rows.push({ key, value: Buffer.from(value) });
  return rows;
}

/** Like the network, this source uses its memory again. */
async function* arriving(rows: readonly Row[]): AsyncGenerator<PackedRows> {
  for (let at = 0; at < rows.length; at += 10) {
    const some = PackedRows.of(ALL, rows.slice(at, at + 10));
    yield some;
    some.bytes.fill(0xee);
  }
}

class Model {
  readonly #rows = new Map<RowKey, Row>();
  readonly #random = seededRandom(Number(process.env['SEED'] ?? 1));
  #revision = 100;

  get rows(): Row[] {
    return [...this.#rows.values()].sort((a, b) => (a.key < b.key ? -1 : 1));
  }

  change(table: RowTable): void {
    const below = (count: number) => this.#random.below(count);
    for (let i = 0; i < 40; i++) {
      const isRevision = below(2) === 0;
      const key = isRevision ? recordRowKey(++this.#revision, 0) : `m${below(15)}`;
      const row = put(key, SIZES[below(SIZES.length)] ?? 0, below(1000));
      table.put(row.key, row.value);
      this.#rows.set(row.key, row);
      const other = isRevision ? recordRowKey(this.#revision - below(100), 0) : `m${below(60)}`;
      const old = this.#rows.get(other as RowKey);
      if (old === undefined) continue;
      table.delete(old.key, [undefined, old.value, old.value.length][below(3)]);
      this.#rows.delete(old.key);
    }
  }

  async check(table: RowTable): Promise<void> {
    const { rows } = this;
    const read = (key: RowKey) => (key < 'l' ? table.getExisting(key, true) : table.get(key));
    const found = rows.map(({ key }) => ({ key, value: read(key) ?? Buffer.from('missing') }));
    expect(fingerprint(found)).toBe(fingerprint(rows));
    expect(table.liveRows).toBe(rows.length);
    for (let i = 0; i < 15; i++)
      expect(table.get(`m${i}` as RowKey) !== null).toBe(this.#rows.has(`m${i}` as RowKey));
    const start = this.#random.below(rows.length - 3);
    const range = { from: (rows[start] as Row).key, to: (rows.at(-2) as Row).key };
    const part = rows.slice(start, -2);
    const [scanned, walked] = await Promise.all([
      table.scan({ ...range, limit: 20 }),
      rowsIn(table.walk({ ...range, isTransient: true })),
    ]);
    expect([scanned, walked].map(fingerprint)).toEqual([part.slice(0, 20), part].map(fingerprint));
  }
}

async function exercise<E extends Engine>(
  first: E,
  restart: (engine: E) => Promise<E>,
): Promise<E> {
  const model = new Model();
  let engine = first;
  for (const step of ['write', 'defragment', 'abandon', 'install', 'write']) {
    const table = await RowTable.open(engine, { cacheBytes: 20_000 });
    const views = [];
    for (let i = 0; i < 3; i++) {
      model.change(table);
      const flushed = fingerprint(model.rows);
      const flushing = table.flush([]);
      model.change(table);
      await Promise.all([model.check(table), flushing]);
      views.push({ view: engine.snapshot(), flushed });
    }
    await table.flush([]);
    if (step === 'defragment') await engine.compact();
    if (step === 'abandon') await engine.beginReplacement(arriving([put('abandoned', 2000)]));
    if (step === 'install') {
      await engine.write([put('replaced', 2000)]);
      await (await engine.beginReplacement(arriving(model.rows))).commit(() => {});
      await engine.compact();
    }
    for (const { view, flushed } of views) {
      expect(fingerprint(await rowsIn(view.walk(ALL)))).toBe(flushed);
      await view.close();
    }
    engine = await restart(engine);
    expect(fingerprint(await engine.scan(ALL))).toBe(fingerprint(model.rows));
  }
  return engine;
}

it('rows in memory match a map across flushes, views, installs and restarts', async () => {
  await exercise(new MemoryEngine(), async (engine) => engine.restart());
});

it('rows in LevelDB do too, match their digests, and leave no value file once deleted', async () => {
  const path = await scratch(onTestFinished);
  const onDamage = vi.fn();
  const open = () => LevelEngine.open(path, { syncs: false, writeBufferBytes: 65_536, onDamage });
  const engine = await exercise(await open(), (engine) => engine.close().then(open));
  await engine.scrub(async () => {});
  await engine.close();
  expect(await digestMatches(path)).toEqual(['same']);
  const last = await open();
  onTestFinished(() => last.close());
  await last.write((await last.scan(ALL)).map(del));
  expect(await readdir(`${path}/1/large`)).toEqual([]);
  expect(onDamage).not.toHaveBeenCalled();
});

it('digests that are split and merged still match their rows after a restart', async () => {
  const path = await scratch(onTestFinished);
  const rows = rowsOf('m', 1200, 4);
  const kept = rows.filter((_, i) => i % 4 === 0);
  for (const [batch, expected] of [
    [rows.toReversed(), rows],
    [rows.filter((_, i) => i % 4 > 0).map(del), kept],
    [kept.slice(-1), kept],
  ] as const) {
    const engine = await LevelEngine.open(path, { syncs: false });
    await engine.write(batch);
    expect(await engine.scan({ ...ALL, from: 'm' as RowKey })).toHaveLength(expected.length);
    expect(fingerprint(await walked(engine))).toBe(fingerprint(expected));
    await engine.write([]);
    await engine.close();
  }
  expect(await digestMatches(path)).toEqual(['same']);
});

it('a snapshot keeps keys and values of every length, and the batches that follow it', async () => {
  const engine = await LevelEngine.open(await scratch(onTestFinished), { syncs: false });
  onTestFinished(() => engine.close());
  const lengths = [...Array(260).keys(), 20_000];
  const rows = lengths.map((length) => put(`k${'\0'.repeat(length)}`, length));
  const replacement = await engine.beginReplacement(arriving(rows));
  await replacement.write([put('m', 1)]);
  await replacement.commit(() => {});
  rows.push(put('m', 1));
  expect(fingerprint(await walked(engine))).toBe(fingerprint(rows));
  const read = (key: RowKey) => engine.readAhead(key) ?? engine.get(key);
  for (const get of [read, (key: RowKey) => engine.get(key)])
    expect(rows.filter(({ key, value }) => !value.equals(get(key) ?? Buffer.of(1)))).toEqual([]);
});
