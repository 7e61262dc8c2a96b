// Single cases of damage to the backend. damage-matrix.ts tries them at random.
import { readdir, readFile, rename, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import type { RowWrite } from '../../src/base/ports.ts';
import type { RowKey } from '../../src/base/types.ts';
import { DamagedBackend } from '../../src/storage/damaged-backend.ts';
import { formatText } from '../../src/storage/format.ts';
import { LevelEngine } from '../../src/storage/level-engine.ts';
import { parseLog } from '../../src/storage/leveldb-format/log.ts';
import { copyIntactPrefix } from '../../src/storage/open-copy.ts';
import { Keys, latin1, storedKey } from '../../src/storage/record.ts';
import { withLevel } from './legacy-writer.ts';
import { ALL, del, filesIn, fingerprint, hashesIn, put, rowsOf, scratch, walked } from './rows.ts';

const CORRUPT = { kind: 'corrupt' };
const unpaced = async () => {};
const onDamage = vi.fn();
let path: string;

beforeEach(async () => {
  path = join(await scratch(onTestFinished), 'db');
  onDamage.mockClear();
});

async function open(at = path) {
  const engine = await LevelEngine.open(at, { syncs: false, onDamage });
  onTestFinished(() => engine.close());
  return engine;
}

async function write(...batches: RowWrite[][]) {
  const engine = await open();
  for (const batch of batches) await engine.write(batch);
  await engine.close();
}

/** Flips a bit near a value, wherever that is stored, and returns the file. */
async function flip({ value }: { value: Buffer }, offset = 30) {
  for (const [name, content] of await filesIn(path)) {
    const at = content.indexOf(value.subarray(0, 16));
    if (at < 0) continue;
    content.writeUInt8(content.readUInt8(at + offset) ^ 1, at + offset);
    await writeFile(join(path, name), content, { flag: 'r+' });
    return join(path, name);
  }
  throw new Error('the value is in no file');
}

async function expectRefusal(file: string, kind = 'corrupt') {
  const before = await hashesIn(path);
  await expect(open()).rejects.toMatchObject({ kind, path: file });
  expect(await hashesIn(path)).toEqual(before);
}

async function expectNoBulkRead(engine: LevelEngine) {
  await expect(engine.scan(ALL)).rejects.toMatchObject(CORRUPT);
  await expect(walked(engine)).rejects.toMatchObject(CORRUPT);
  await expect(engine.scrub(unpaced)).rejects.toMatchObject(CORRUPT);
  expect(onDamage).toHaveBeenCalledOnce();
}

describe('at startup', () => {
  it.each([1, 2])(
    "damage to batch %i of LevelDB's log is detected, and the earlier batches can be recovered",
    async (i) => {
      const rows = rowsOf('k', 3, 500);
      await write(...rows.map((row) => [row]));
      await expectRefusal(await flip(put(`k${10_000 + i}`, 500)));
      await copyIntactPrefix(path, `${path}.copy`);
      expect(await (await open(`${path}.copy`)).scan(ALL)).toEqual(rows.slice(0, i));
    },
  );

  it("a batch that is missing from the middle of LevelDB's log is detected", async () => {
    await write(...rowsOf('k', 3, 500).map((row) => [row]));
    await rm(join(path, 'LAST-BATCH'));
    const file = join(path, (await readdir(path)).find((name) => name.endsWith('.log')) ?? '');
    const log = await readFile(file);
    const [first, second] = parseLog(log).records;
    await writeFile(file, [log.subarray(0, first?.end), log.subarray(second?.end)]);
    await expectRefusal(file);
  });

  it('a damaged batch before an intact one is detected without the file LAST-BATCH', async () => {
    await write([put('k', 500)], [put('l', 500)]);
    await rm(join(path, 'LAST-BATCH'));
    await expectRefusal(await flip(put('k', 500)));
  });

  it('the last MANIFEST record is dropped only if a power loss explains its missing table', async () => {
    const engine = await open();
    await engine.write(rowsOf('k', 200, 900));
    const before = await filesIn(path);
    // A view makes LevelDB turn a long log into a table.
    await walked(engine);
    await engine.close();
    const names = [...(await filesIn(path)).keys()];
    const table = join(path, names.findLast((name) => name.endsWith('.ldb')) ?? '');
    await rm(table);
    await expectRefusal(table);
    for (const [name, content] of before)
      if (name.endsWith('.log')) await writeFile(join(path, name), content);
    expect(await (await open()).scan(ALL)).toHaveLength(200);
  });

  it('a damaged table is detected', async () => {
    await write(rowsOf('k', 30, 500));
    await write();
    await expectRefusal(await flip(put('k10015', 500)));
  });

  it('a value file that is truncated by one byte is detected', async () => {
    await write([put('k', 2000)]);
    const file = join(path, 'large', '1');
    await writeFile(file, (await readFile(file)).subarray(0, -1));
    await expect(open()).rejects.toMatchObject({ ...CORRUPT, path: file });
  });

  it('a changed generation in FORMAT is detected, as it is by a scrub', async () => {
    const engine = await open();
    await writeFile(join(path, 'FORMAT'), formatText(0).replace(':0', ':1'));
    await expect(engine.scrub(unpaced)).rejects.toMatchObject(CORRUPT);
    expect(onDamage).toHaveBeenCalledOnce();
    await engine.close();
    await expectRefusal(join(path, 'FORMAT'));
  });

  it('no older state is recovered from a backend with a damaged value', async () => {
    await write([put('k', 2000)]);
    await flip(put('k', 2000));
    await expect(copyIntactPrefix(path, `${path}.copy`)).rejects.toMatchObject(CORRUPT);
    expect(await readdir(join(path, '..'))).toEqual(['db']);
  });

  it('a MANIFEST that is truncated by one byte is detected as damage', async () => {
    await write([put('k', 500)]);
    const file = join(path, (await readFile(join(path, 'CURRENT'), 'utf8')).trim());
    await writeFile(file, (await readFile(file)).subarray(0, -1));
    await expectRefusal(file);
  });

  it.each(['FORMAT', '1/CURRENT', '1/large/1'])(
    'the engine refuses to open, and deletes no data, if the file %s is missing',
    async (name) => {
      const engine = await open();
      await (await engine.beginReplacement()).commit(() => {});
      await engine.write([put('k', 5000)]);
      await engine.close();
      const names = (await readdir(path, { recursive: true })).map((one) => one.toLowerCase());
      expect(new Set(names).size, 'names that differ by more than case').toBe(names.length);
      const file = join(path, name);
      await rename(file, `${path}.kept`);
      await expect(open()).rejects.toMatchObject({ ...CORRUPT, path: file });
      await rename(`${path}.kept`, file);
      expect(await (await open()).scan(ALL)).toEqual([put('k', 5000)]);
    },
  );

  it('the engine refuses a newer storage format with an error that names the format number', async () => {
    await write([put('k', 5)]);
    await writeFile(join(path, 'FORMAT'), formatText(0, 4));
    await expectRefusal(path, 'format');
    await expect(open()).rejects.toThrow('it has format 4');
  });
});

it.each([500, 5000])(
  'reading a %i-byte value fails its checksum if it was corrupted on disk while the engine was open',
  async (size) => {
    const row = put('k', size);
    await write([...rowsOf('j', 30, 500), row, ...rowsOf('kz', 30, 500)]);
    const engine = await open();
    const file = await flip(row);
    expect(() => engine.get(row.key)).toThrow('does not match its checksum');
    await expectNoBulkRead(engine);
    await expect(engine.scrub(unpaced)).rejects.toMatchObject({ path: file });
  },
);

it('read-ahead does not serve a damaged record', async () => {
  const rows = rowsOf('kkkkkkkk', 200, 100);
  await write(rows);
  const engine = await open();
  await flip(put('kkkkkkkk10190', 100));
  const read = rows.map(({ key }) => engine.readAhead(key));
  expect([read[8], read[190]]).toEqual([rows[8]?.value, null]);
});

describe('in LevelDB tables with valid checksums', () => {
  const rows = [...rowsOf('k', 1500, 20), put('o', 20)];
  const key = 'k10700' as RowKey;

  /** Changes a record behind the engine's back, as a compaction of a damaged table would. */
  async function tamper(name: string, record: Buffer | undefined) {
    const stored = storedKey(name);
    await withLevel(path, async (db) => {
      await (record === undefined ? db.del(stored) : db.put(stored, record));
      await db.compactRange(stored, stored);
    });
  }

  async function recordOf(name: string) {
    let record: Buffer | undefined;
    await withLevel(path, async (db) => {
      record = db.getSync(storedKey(name));
    });
    return record;
  }

  it('a missing record is detected, even by a partial scan', async () => {
    await write(rows);
    await tamper(key, undefined);
    const engine = await open();
    expect(engine.get(key)).toBeNull();
    await expect.poll(() => onDamage.mock.calls.length).toBe(1);
    const part = { ...ALL, from: key, limit: 1 };
    await expect(engine.scan(part)).rejects.toMatchObject(CORRUPT);
    await expect(engine.snapshot().scan(part)).rejects.toMatchObject(CORRUPT);
    await expectNoBulkRead(engine);
    expect(await engine.scan({ ...ALL, limit: 3 })).toEqual(rows.slice(0, 3));
  });

  it('a deleted record that reappears is detected as damage', async () => {
    await write(rows);
    const record = await recordOf(key);
    await write([del({ key })]);
    await tamper(key, record);
    await expectNoBulkRead(await open());
  });

  it('a record stored under the wrong key is detected as damage', async () => {
    await write(rows);
    await tamper(key, await recordOf('k10701'));
    const engine = await open();
    expect(() => engine.get(key)).toThrow('does not match its checksum');
    expect(onDamage).toHaveBeenCalledOnce();
    expect(() => engine.describe(key)).toThrow('does not match its checksum');
    await expect(engine.write([del({ key })])).rejects.toMatchObject(CORRUPT);
  });

  it('a digest that is missing together with its records is detected as damage', async () => {
    await write([put(key, 20)]);
    await withLevel(path, (db) =>
      db.clear({ gte: latin1(Keys.DIGEST), lt: latin1(`${Keys.DIGEST}l`) }),
    );
    await tamper(key, undefined);
    await expect(open()).rejects.toThrow('a digest is missing');
  });

  it.each(['a', 'o'])(
    'a record "%s" that reverted to an older version is detected as damage',
    async (name) => {
      await write([put(name, 20)]);
      const record = await recordOf(name);
      await write([put(name, 20, 1)]);
      await tamper(name, record);
      await expect(open()).rejects.toMatchObject(CORRUPT);
    },
  );
});

it('the remains of a damaged backend lack exactly its deleted and damaged rows', async () => {
  const [small, large, deleted] = [put('k1', 500), put('m1', 2000), put('m2', 500)];
  await write([put('k0', 500), small, large, deleted]);
  await write([del(deleted), put('m3', 500)]);
  await flip(large);
  // A single flipped bit in a table would be corrected.
  for (const offset of [30, 31]) await flip(small, offset);
  const remains = await DamagedBackend.open(path);
  const found = [];
  for await (const { rows, isComplete } of remains?.digestRanges() ?? []) {
    for (const row of rows)
      found.push([row.key, (await remains?.valueOf(row))?.length, isComplete]);
  }
  expect(found).toEqual([
    ['k0', 500, false],
    ['m1', undefined, true],
    ['m3', 500, true],
  ]);
});

describe('in the files that store large values', () => {
  it.each([-15, -12, -8, -3, 30])(
    'damage at offset %i of a deleted value affects no read and is not reported',
    async (offset) => {
      const rows = rowsOf('k', 10, 30_000);
      await write(rows, rows.slice(0, 9).map(del));
      await flip(put('k10002', 30_000), offset);
      await write([]);
      const engine = await open();
      await engine.compact();
      await engine.scrub(unpaced);
      expect(fingerprint(await engine.scan(ALL))).toBe(fingerprint(rows.slice(9)));
      expect(onDamage).not.toHaveBeenCalled();
    },
  );

  it('the garbage collector does not give a damaged value a new checksum', async () => {
    const rows = rowsOf('k', 10, 30_000);
    await write(rows, rows.slice(1).map(del));
    await flip(put('k10000', 30_000));
    const engine = await open();
    await engine.compact();
    expect(onDamage).toHaveBeenCalledOnce();
    await expectNoBulkRead(engine);
  });

  it('a missing index checkpoint reads as absent, and its file number is not reused', async () => {
    const chunk = put('!copy\0\0\0\0\0\0\0\x01', 5000);
    await write([chunk]);
    await rm(join(path, 'large', '1'));
    const engine = await open();
    await engine.write([put('k', 5000)]);
    expect(await readdir(join(path, 'large'))).toEqual(['2']);
    expect(engine.get(chunk.key)).toBeNull();
    await engine.scrub(unpaced);
    await engine.write([del(chunk)]);
    expect(onDamage).not.toHaveBeenCalled();
  });

  it('a long-lived read view does not prevent the deletion of files created after it', async () => {
    const engine = await open();
    await engine.write([put('m', 5000)]);
    const view = engine.snapshot();
    for (let version = 1; version <= 5; version++) {
      await engine.compact();
      await engine.write([put('m', 5000, version)]);
    }
    expect(await readdir(join(path, 'large'))).toEqual(['1', '6']);
    expect(await view.scan(ALL)).toEqual([put('m', 5000)]);
  });
});
