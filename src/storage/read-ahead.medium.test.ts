import { mkdir, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { noise, scratch } from '../../test/storage/rows.ts';
import { recordRowKey } from '../mvcc/record.ts';
import { seededRandom } from '../platform/random.ts';
import { LevelEngine } from './level-engine.ts';
import { ReadAhead } from './read-ahead.ts';
import { RowTable } from './rows.ts';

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
function hits(engine: LevelEngine, rows: ReturnType<typeof revisions>): number {
  const found = rows.map(({ key, value }) => ({ value, read: engine.readAhead(key) }));
  const read = found.filter((row) => row.read !== null);
  expect(read.filter((row) => !row.value.equals(row.read as Uint8Array))).toEqual([]);
  return read.length;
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

it('read-ahead does not serve large values', async () => {
  const rows = revisions(1, 100, () => 2000);
  const { engine } = await engineWith(rows);
  expect(hits(engine, rows)).toBe(0);
});

it('read-ahead serves nothing from a damaged block', async () => {
  const rows = revisions(1, 3000);
  const { engine, path } = await engineWith(rows);
  const table = await RowTable.open(engine);
  const victim = rows[1500] as (typeof rows)[number];
  for (const name of await readdir(path, { recursive: true })) {
    if (!name.endsWith('.ldb')) continue;
    const bytes = await readFile(join(path, name));
    const at = bytes.indexOf(victim.value);
    if (at < 0) continue;
    bytes.writeUInt8(bytes.readUInt8(at) ^ 1, at);
    await writeFile(join(path, name), bytes, { flag: 'r+' });
  }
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

it('read-ahead drops the block index of a table that LevelDB has deleted', async () => {
  const rows = revisions(1, 1000);
  const { engine, path } = await engineWith();
  const names = await readdir(path, { recursive: true });
  const manifest = String(names.find((name) => name.includes('MANIFEST')));
  const readAhead = new ReadAhead(join(path, manifest, '..'));
  for (let round = 0; round < 3; round++) {
    await engine.write(rows);
    await engine.compact();
    expect(rows.filter(({ key }) => readAhead.get(key) !== null).length).toBeGreaterThan(400);
    expect(readAhead.cachedIndexes).toBe(1);
  }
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
