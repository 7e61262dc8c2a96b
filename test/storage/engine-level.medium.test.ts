// Runs the engine contract on LevelDB, plus tests that apply only to a durable engine.
import { mkdtemp, readdir, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { errors } from '../../src/base/errors.ts';
import { PackedRows } from '../../src/base/packed-rows.ts';
import type { RowKey } from '../../src/base/types.ts';
import { seededRandom } from '../../src/platform/random.ts';
import { EngineError } from '../../src/storage/errors.ts';
import { LevelEngine } from '../../src/storage/level-engine.ts';
import { type EngineUnderTest, engineContract } from './engine.ts';

const root = await mkdtemp(join(tmpdir(), 'engine-contract-'));
afterAll(() => rm(root, { recursive: true }));

let folders = 0;
const newFolder = (): string => join(root, `db${folders++}`);

function under(engine: LevelEngine, path: string): EngineUnderTest {
  return {
    engine,
    async restart() {
      await engine.close();
      return under(await LevelEngine.open(path), path);
    },
    dispose: () => engine.close(),
  };
}

engineContract('level engine', async () => {
  const path = newFolder();
  return under(await LevelEngine.open(path), path);
});

async function failure(opening: Promise<unknown>): Promise<EngineError> {
  const error = await opening.then(
    () => null,
    (reason: unknown) => reason,
  );
  expect(error).toBeInstanceOf(EngineError);
  return error as EngineError;
}

it('level engine: closing fails active readers with a server-stopped error', async () => {
  const engine = await LevelEngine.open(newFolder());
  const row = (i: number) => ({ key: `k${i}` as RowKey, value: Buffer.alloc(100) });
  await engine.write(Array.from({ length: 20_000 }, (_, i) => row(i)));
  const all = { from: 'k' as RowKey, to: 'l' as RowKey, limit: Number.POSITIVE_INFINITY };
  const [read] = await Promise.allSettled([engine.scan(all), engine.close()]);
  expect(read).toMatchObject({ status: 'rejected', reason: errors.stopped });
  await expect(engine.scan(all)).rejects.toBe(errors.stopped);
});

describe('opening the LevelDB engine', () => {
  it('fails as "locked" while another engine has the directory open', async () => {
    const path = newFolder();
    const engine = await LevelEngine.open(path);
    const error = await failure(LevelEngine.open(path));
    expect(error.kind).toBe('locked');
    expect(error.path).toBe(path);
    expect(error.message).toContain(path);
    await engine.close();
    await (await LevelEngine.open(path)).close();
  });

  it('fails as "unreadable" if the path is a file', async () => {
    const path = newFolder();
    await writeFile(path, 'not a folder');
    const error = await failure(LevelEngine.open(path));
    expect(error.kind).toBe('unreadable');
    expect(error.message).toContain(path);
  });

  it('fails as "corrupt" if the manifest is damaged', async () => {
    const path = newFolder();
    const engine = await LevelEngine.open(path);
    await engine.write([{ key: 'a' as RowKey, value: Buffer.from('x') }]);
    await engine.close();
    for (const name of await readdir(path)) {
      if (name.startsWith('MANIFEST')) await writeFile(join(path, name), Buffer.alloc(100, 7));
    }
    const error = await failure(LevelEngine.open(path));
    expect(error.kind).toBe('corrupt');
    expect(error.message).toContain(path);
  });
});

it('a scan reads little more data than it asked for, however large the records are', async () => {
  const engine = await LevelEngine.open(newFolder());
  const value = Buffer.alloc(100_000);
  const rows = Array.from({ length: 60 }, (_, i) => ({ key: `k${10 + i}` as RowKey, value }));
  await engine.write(rows);
  const range = { from: 'k' as RowKey, to: 'l' as RowKey, limit: 1000, bytesMax: 300_000 };
  const found = await engine.scan(range);
  expect(found.length).toBeGreaterThanOrEqual(3);
  expect(found.length).toBeLessThan(6);
  await engine.close();
});

describe('level engine: files of large values', () => {
  const row = (key: string, byte: number | null, bytes = 200_000) => ({
    key: key as RowKey,
    value: byte === null ? null : Buffer.alloc(bytes, byte),
  });
  const filesIn = async (path: string) => (await readdir(join(path, 'large'))).length;
  /** More than one file takes. */
  const many = (letter: string, byte: number | null) =>
    Array.from({ length: 40 }, (_, i) => row(`${letter}${10 + i}`, byte, 1_000_000));

  it('are deleted with their rows, once no reader can see them', async () => {
    const path = newFolder();
    const engine = await LevelEngine.open(path);
    await engine.write(many('a', 1));
    expect(await filesIn(path)).toBe(2);
    expect(await engine.sizeOnDisk()).toBeGreaterThan(40_000_000);
    const [one, two] = [engine.snapshot(), engine.snapshot()];
    await engine.write(many('a', null));
    const seen = { from: 'a' as RowKey, to: 'b' as RowKey, limit: 99 };
    await one.close();
    expect(await filesIn(path)).toBe(2);
    const rows = await two.scan(seen);
    expect(rows).toHaveLength(40);
    for (const { value } of rows) expect(Buffer.alloc(1_000_000, 1).equals(value)).toBe(true);
    await two.close();
    // New values are written there.
    expect(await filesIn(path)).toBe(1);
    const replacement = await engine.beginReplacement();
    await replacement.write([row('a', 3)]);
    await replacement.commit(() => {});
    await engine.compact();
    expect(await readdir(path)).toEqual(['1', 'CURRENT', 'FORMAT']);
    expect(await filesIn(join(path, '1'))).toBe(1);
    expect(engine.get('a' as RowKey)).toEqual(Buffer.alloc(200_000, 3));
    await engine.close();
  });

  it('are compacted to reclaim the space between live values', async () => {
    const path = newFolder();
    let engine = await LevelEngine.open(path);
    await engine.write([...many('a', 1), row('b', 2, 1500)]);
    const gone = many('a', null).filter((_, i) => i % 4 > 0);
    const view = engine.snapshot();
    await engine.write(gone);
    const left = { from: 'a' as RowKey, to: 'z' as RowKey, limit: 99 };
    const assertLeft = async () => {
      const rows = await engine.scan(left);
      expect(rows.map(({ key }) => key)).toEqual([
        ...many('a', 1).flatMap(({ key }, i) => (i % 4 > 0 ? [] : [key])),
        'b',
      ]);
      for (const { key, value } of rows) {
        const written = key === 'b' ? Buffer.alloc(1500, 2) : Buffer.alloc(1_000_000, 1);
        expect(written.equals(value)).toBe(true);
      }
    };
    await assertLeft();
    expect(await view.scan(left)).toHaveLength(41);
    await view.close();
    expect(await engine.sizeOnDisk()).toBeLessThan(25_000_000);
    await engine.close();
    engine = await LevelEngine.open(path);
    await assertLeft();
    await engine.close();
  });

  it('match their rows after any writes, overwrites and deletes', async () => {
    const path = newFolder();
    let engine = await LevelEngine.open(path);
    const random = seededRandom(7);
    const pick = (below: number) => random.below(below);
    const model = new Map<string, Buffer>();
    for (let batch = 0; batch < 60; batch++) {
      const rows = Array.from({ length: pick(40) }, () => {
        const key = `k${pick(200)}` as RowKey;
        const bytes = pick(2) === 0 ? pick(2000) : pick(300_000);
        const value = pick(3) === 0 ? null : Buffer.alloc(bytes, pick(256));
        if (value === null) model.delete(key);
        else model.set(key, value);
        return { key, value };
      });
      await engine.write(rows);
      if (pick(6) > 0) continue;
      await engine.close();
      engine = await LevelEngine.open(path);
    }
    const all = { from: 'k' as RowKey, to: 'l' as RowKey };
    const found = new Map<string, Buffer>();
    const view = engine.snapshot();
    for await (const rows of view.walk(all)) {
      for (const { key, value } of rows) found.set(key, Buffer.from(value));
    }
    await view.close();
    const sorted = [...model].sort(([a], [b]) => (a < b ? -1 : 1));
    expect([...found.keys()]).toEqual(sorted.map(([key]) => key));
    let bytes = 0;
    for (const [key, value] of sorted) {
      bytes += value.length;
      expect(found.get(key)?.equals(value)).toBe(true);
      expect(value.equals(engine.get(key as RowKey) ?? Buffer.alloc(0))).toBe(true);
    }
    // Twice what is named, the file for new values, and LevelDB's own.
    expect(await engine.sizeOnDisk()).toBeLessThan(2 * bytes + 40_000_000);
    await engine.close();
  });

  it('cannot be reached by an imported value that looks like a value pointer', async () => {
    const engine = await LevelEngine.open(newFolder());
    for (const mark of ['file:../../secret', 'part:../../secret:0:9']) {
      const value = Buffer.from(`\xff\xff${mark}`, 'latin1');
      async function* rows() {
        yield PackedRows.of({ from: 'k', to: 'l' }, [{ key: 'k', value }]);
      }
      await (await engine.beginReplacement(rows())).commit(() => {});
      expect(engine.get('k' as RowKey)).toEqual(value);
    }
    await engine.close();
  });

  it('are removed at the next start if a crash left them unreferenced', async () => {
    const path = newFolder();
    let engine = await LevelEngine.open(path);
    await engine.write([row('a', 1), row('b', 1)]);
    await engine.close();
    // Written for a batch that never was; and as NFS names one that was removed while it was read.
    await writeFile(join(path, 'large', '99'), 'torn');
    await writeFile(join(path, 'large', '.nfs000000000001'), '');
    engine = await LevelEngine.open(path);
    expect(await readdir(join(path, 'large'))).toEqual(['.nfs000000000001', '1']);
    await engine.write([row('a', 2)]);
    expect(engine.get('a' as RowKey)).toEqual(Buffer.alloc(200_000, 2));
    expect(engine.get('b' as RowKey)).toEqual(Buffer.alloc(200_000, 1));
    await engine.close();
  });
});

describe('when the LevelDB engine replaces its database', () => {
  it('it rejects new records that are not in key order', async () => {
    const engine = await LevelEngine.open(newFolder());
    const value = new Uint8Array(0);
    async function* rows() {
      for (const key of ['k2', 'k1']) yield PackedRows.of({ from: 'k', to: 'l' }, [{ key, value }]);
    }
    await expect(engine.beginReplacement(rows())).rejects.toThrow('rows come in their order');
    await engine.close();
  });

  const row = (key: string, value = 'v') => ({ key: key as RowKey, value: Buffer.from(value) });
  const all = { from: 'a' as RowKey, to: 'z' as RowKey, limit: 99 };
  const keysOf = async (engine: LevelEngine) => (await engine.scan(all)).map(({ key }) => key);

  it('the old directory is removed after its last reader closes', async () => {
    const path = newFolder();
    const engine = await LevelEngine.open(path);
    await engine.write([row('first')]);
    for (const key of ['second', 'third']) {
      const replacement = await engine.beginReplacement();
      await replacement.write([row(key)]);
      await replacement.commit(() => {});
    }
    const view = engine.snapshot();
    const last = await engine.beginReplacement();
    await last.commit(() => {});
    await (await engine.beginReplacement()).discard();
    await engine.compact();
    expect(await readdir(path)).toEqual(['2', '3', 'CURRENT', 'FORMAT']);
    expect((await view.scan(all)).map(({ key }) => key)).toEqual(['third']);
    await view.close();
    await engine.close();
    expect(await readdir(path)).toEqual(['3', 'CURRENT', 'FORMAT']);
  });

  it('leftover directories are removed at the next start, wherever the process stopped', async () => {
    const path = newFolder();
    let engine = await LevelEngine.open(path);
    await engine.write([row('first')]);
    const unfinished = await engine.beginReplacement();
    await unfinished.write([row('second')]);
    await engine.close();
    expect(await readdir(path)).toContain('1');
    engine = await LevelEngine.open(path);
    expect(await keysOf(engine)).toEqual(['first']);
    expect(await readdir(path)).not.toContain('1');
    const replacement = await engine.beginReplacement();
    await replacement.write([row('third')]);
    const view = engine.snapshot();
    await replacement.commit(() => {});
    await (await engine.beginReplacement()).write([row('fourth')]);
    await engine.close();
    await view.close();
    expect(await readdir(path)).toEqual(expect.arrayContaining(['1', '2', 'CURRENT']));
    engine = await LevelEngine.open(path);
    expect(await keysOf(engine)).toEqual(['third']);
    expect(await readdir(path)).toEqual(['1', 'CURRENT', 'FORMAT']);
    await engine.close();
  });

  it("a later open fails if the new database's CURRENT file is missing", async () => {
    const path = newFolder();
    const engine = await LevelEngine.open(path);
    const replacement = await engine.beginReplacement();
    await replacement.write([row('second')]);
    await replacement.commit(() => {});
    await engine.close();
    await rm(join(path, '1', 'CURRENT'));
    expect((await failure(LevelEngine.open(path))).message).toContain(
      'CURRENT: the file is missing',
    );
  });

  it('an open that finds the database locked removes no directory', async () => {
    const path = newFolder();
    const engine = await LevelEngine.open(path);
    const replacement = await engine.beginReplacement();
    await replacement.write([row('new')]);
    expect((await failure(LevelEngine.open(path))).kind).toBe('locked');
    await replacement.commit(() => {});
    expect((await failure(LevelEngine.open(path))).kind).toBe('locked');
    expect(await keysOf(engine)).toEqual(['new']);
    await engine.close();
  });
});
