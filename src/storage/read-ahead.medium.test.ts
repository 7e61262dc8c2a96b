import { mkdir, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { expect, it, onTestFinished } from 'vitest';
import { noise, scratch } from '../../test/storage/rows.ts';
import { limits } from '../base/limits.ts';
import { recordRowKey } from '../mvcc/record.ts';
import { seededRandom } from '../platform/random.ts';
import { LevelEngine } from './level-engine.ts';
import { ReadAhead } from './read-ahead.ts';
import { RowTable } from './rows.ts';
import { ValueFiles } from './value-files.ts';

function revisions(from: number, count: number, bytesOf: (i: number) => number = () => 60) {
  return Array.from({ length: count }, (_, i) => ({
    key: recordRowKey(from + (i >> 2), i & 3),
    value: noise(`${from}/${i}`, bytesOf(i)),
  }));
}

/** Reopening turns LevelDB's log into a table. */
async function engineWith(...batches: ReturnType<typeof revisions>[]) {
  const path = await scratch(onTestFinished);
  for (const rows of batches) {
    const writer = await LevelEngine.open(path);
    await writer.write(rows);
    await writer.close();
  }
  const engine = await LevelEngine.open(path);
  onTestFinished(() => engine.close());
  return { engine, path };
}

/** How many of the rows were read ahead. None of them may be wrong. */
function hits(engine: LevelEngine, rows: ReturnType<typeof revisions>, isSorted = false): number {
  const found = rows.map(({ key, value }) => ({ value, read: engine.readAhead(key, isSorted) }));
  const read = found.filter((row) => row.read !== null);
  expect(read.filter((row) => !row.value.equals(row.read as Uint8Array))).toEqual([]);
  return read.length;
}

async function flipBitOf(value: Buffer, path: string, files: RegExp): Promise<void> {
  for (const name of await readdir(path, { recursive: true })) {
    if (!files.test(name)) continue;
    const bytes = await readFile(join(path, name));
    const at = bytes.indexOf(value);
    if (at < 0) continue;
    bytes.writeUInt8(bytes.readUInt8(at) ^ 1, at);
    await writeFile(join(path, name), bytes, { flag: 'r+' });
  }
}

/** A second reader of an engine's tables. */
async function readAheadIn(path: string): Promise<ReadAhead> {
  const names = await readdir(path, { recursive: true });
  const database = join(path, String(names.find((name) => name.includes('MANIFEST'))), '..');
  return new ReadAhead(database, new ValueFiles(database, false));
}

it('read-ahead serves sequentially read records across LevelDB blocks and tables', async () => {
  const batches = [revisions(1, 3000), revisions(1000, 3000)];
  const { engine } = await engineWith(...batches);
  expect(hits(engine, batches.flat())).toBeGreaterThan(5900);
});

it('read-ahead continues when some keys of a range were overwritten', async () => {
  const [rows, newer] = [revisions(1, 3000), revisions(1000, 150)];
  const { engine } = await engineWith(rows, newer);
  const listed = rows.map((row, i) => (i % 20 === 10 ? (newer[(i - 10) / 20] ?? row) : row));
  expect(hits(engine, listed)).toBeGreaterThan(2700);
});

it('read-ahead loads no block for non-sequential reads', async () => {
  const rows = revisions(1, 3000);
  const { engine } = await engineWith(rows);
  expect(hits(engine, rows.toReversed())).toBe(0);
});

it('read-ahead serves sorted reads in any order, and from overlapping tables', async () => {
  const rows = revisions(1, 3000);
  const { engine } = await engineWith(...[0, 1, 2].map((n) => rows.filter((_, i) => i % 3 === n)));
  const random = seededRandom(1);
  const shuffled = rows.toSorted(() => random.below(3) - 1);
  for (const order of [rows, rows.toReversed(), shuffled])
    expect(hits(engine, order, true)).toBe(3000);
});

it('read-ahead leaves the rows of the memtable to LevelDB, and still serves older ones', async () => {
  const [rows, newer] = [revisions(1, 300), revisions(1000, 300)];
  const { engine } = await engineWith(rows);
  await engine.write(newer);
  expect(
    hits(
      engine,
      rows.flatMap((row, i) => [newer[i] ?? row, row]),
      true,
    ),
  ).toBe(300);
});

it('read-ahead serves large values, but not a damaged one', async () => {
  const rows = revisions(1, 100, () => 2000);
  const { engine, path } = await engineWith(rows);
  const table = await RowTable.open(engine);
  expect(hits(engine, rows, true)).toBe(100);
  const victim = rows[50] as (typeof rows)[number];
  await flipBitOf(victim.value, path, /large\/\d+$/);
  expect(hits(engine, rows, true)).toBe(99);
  expect(() => table.getExisting(victim.key, false, true)).toThrow('checksum');
});

it('a list gets the right values while their files are collected', async () => {
  const rows = revisions(1, 2000, () => 1500);
  const { engine, path } = await engineWith(rows);
  const table = await RowTable.open(engine, { cacheBytes: 1024 });
  const kept = rows.filter((_, i) => i % 4 === 0);
  const wrongOf = (some: typeof rows) =>
    some.filter(({ key, value }) => !value.equals(table.getExisting(key, true, true) as Buffer));
  const valueFiles = async () =>
    (await readdir(path, { recursive: true })).filter((name) => /large\/\d+$/.test(name));
  expect(wrongOf(kept.slice(0, 100))).toEqual([]);
  const before = await valueFiles();

  let isCollected = false;
  const deletions = rows.filter((_, i) => i % 4 > 0).map(({ key }) => ({ key, value: null }));
  const collecting = engine.write(deletions).finally(() => (isCollected = true));
  for (let at = 0; !isCollected; at = (at + 10) % kept.length) {
    expect(wrongOf(kept.slice(at, at + 10))).toEqual([]);
    await setImmediate();
  }
  await collecting;
  expect(await valueFiles()).not.toEqual(expect.arrayContaining(before));
  // The table still has the old pointers, and no descriptor of their file may be left.
  expect(hits(engine, kept, true)).toBe(0);
  expect(wrongOf(kept)).toEqual([]);
  await engine.compact();
  expect(wrongOf(kept)).toEqual([]);
});

it('read-ahead serves nothing from a damaged block', async () => {
  const rows = revisions(1, 3000);
  const { engine, path } = await engineWith(rows);
  const table = await RowTable.open(engine);
  const victim = rows[1500] as (typeof rows)[number];
  await flipBitOf(victim.value, path, /\.ldb$/);
  expect(hits(engine, rows.slice(0, 1400))).toBeGreaterThan(1300);
  expect(hits(engine, rows.slice(1400, 1501))).toBeLessThan(100);
  expect(() => table.getExisting(victim.key, false)).toThrow('checksum');
});

it('read-ahead treats a removed table as a miss, but reports an unreadable one', async () => {
  const rows = revisions(1, 3000);
  const { engine, path } = await engineWith(rows);
  const names = await readdir(path, { recursive: true });
  const tables = names.filter((name) => name.endsWith('.ldb')).map((name) => join(path, name));
  for (const table of tables) await rm(table);
  expect(hits(engine, rows)).toBe(0);
  for (const table of tables) await mkdir(table);
  expect(() => hits(engine, rows)).toThrow('EISDIR');
});

it('read-ahead drops the cursor of a table that LevelDB has deleted', async () => {
  const rows = revisions(1, 3000);
  const { engine, path } = await engineWith();
  const readAhead = await readAheadIn(path);
  const sizes = new Set<number>();
  for (let round = 0; round < 3; round++) {
    await engine.write(rows);
    await engine.compact();
    expect(rows.filter(({ key }) => readAhead.get(key, true) !== null).length).toBeGreaterThan(
      2990,
    );
    sizes.add(readAhead.bytes);
  }
  expect([...sizes]).toEqual([expect.toSatisfy((bytes) => bytes > 0)]);
});

it('read-ahead keeps its cursors within their budget', async () => {
  const batches = [1, 1000, 2000].map((from) => revisions(from, 500));
  const { path } = await engineWith(...batches);
  const bytesAfterList = async (): Promise<number> => {
    const readAhead = await readAheadIn(path);
    expect(batches.flat().filter(({ key }) => readAhead.get(key, true) === null)).toEqual([]);
    return readAhead.bytes;
  };
  const unlimited = await bytesAfterList();
  const { tableCursorBytesMax } = limits;
  onTestFinished(() => void Object.assign(limits, { tableCursorBytesMax }));
  Object.assign(limits, { tableCursorBytesMax: unlimited / 2 });
  expect(await bytesAfterList()).toBeLessThanOrEqual(unlimited / 2);
});

it('read-ahead matches a reference model while LevelDB writes and compacts tables', async () => {
  const random = seededRandom(25n);
  const sizes = () => (random.below(400) === 0 ? 1500 : random.below(200));
  let live = revisions(1, 2000, sizes);
  const { engine } = await engineWith(live);
  let served = 0;
  for (let round = 1; round <= 6; round++) {
    served += hits(engine, live);
    const table = await RowTable.open(engine, { cacheBytes: 1024 });
    const from = random.below(live.length);
    const listed = live.slice(from).map(({ key }) => table.getExisting(key, false) as Uint8Array);
    expect(Buffer.concat(listed).equals(Buffer.concat(live.slice(from).map((r) => r.value)))).toBe(
      true,
    );
    const deleted = new Set(live.filter(() => random.below(4) === 0));
    const added = revisions(1000 * round, 1000, sizes);
    await engine.write([...[...deleted].map(({ key }) => ({ key, value: null })), ...added]);
    live = [...live.filter((row) => !deleted.has(row)), ...added];
    if (round % 2 === 0) await engine.compact();
  }
  expect(served).toBeGreaterThan(2000);
});
