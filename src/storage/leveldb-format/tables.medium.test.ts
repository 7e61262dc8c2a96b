import fs, { mkdtemp, rm } from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import type { EngineSnapshot, Row, RowWrite } from '../../base/ports.ts';
import type { RowKey } from '../../base/types.ts';
import { seededRandom } from '../../platform/random.ts';
import { LevelEngine } from '../level-engine.ts';
import { newestEntries } from './merge.ts';

const ALL = { from: '' as RowKey, to: '\xff\xff' as RowKey };

let path: string;
let engine: LevelEngine;

beforeEach(async () => {
  path = await mkdtemp(join(tmpdir(), 'level-tables-'));
  // A small write buffer quickly creates tables on several levels.
  engine = await LevelEngine.open(path, { writeBufferBytes: 64 * 1024, syncs: false });
});

afterEach(async () => {
  await engine.close();
  await rm(path, { recursive: true });
});

const shown = (rows: readonly Row[]) =>
  rows.map(({ key, value }) => `${key}=${Buffer.from(value).toString('latin1')}`);

async function walked(view: EngineSnapshot, range = ALL): Promise<readonly string[]> {
  const rows: Row[] = [];
  for await (const some of view.walk(range)) rows.push(...some);
  return shown(rows);
}

/** Reads the rows through LevelDB itself, for comparison. */
async function scanned(range = ALL): Promise<readonly string[]> {
  return shown(await engine.scan({ ...range, limit: Number.POSITIVE_INFINITY }));
}

describe('records read directly from LevelDB table files', () => {
  it.each([1, 2, 3])('match a LevelDB scan, seed %i', async (seed) => {
    const random = seededRandom(seed);
    // Incompressible and compressible data, for near and far back-references.
    const sources = [256, 2, 1].map((kind) =>
      Buffer.from(Array.from({ length: 30_000 }, () => random.below(kind))),
    );
    const value = (): Buffer => {
      const bytes = random.below(10) === 0 ? random.below(20_000) : random.below(100);
      const from = random.below(10_000);
      return (sources[random.below(3)] ?? Buffer.alloc(0)).subarray(from, from + bytes);
    };
    const range = { from: 'k\x40' as RowKey, to: 'k\xc0' as RowKey };
    const views = [];
    for (let batch = 0; batch < 40; batch++) {
      const rows: RowWrite[] = [];
      for (let i = random.below(200); i >= 0; i--) {
        const key = `k${String.fromCharCode(random.below(256))}${random.below(20)}` as RowKey;
        rows.push({ key, value: random.below(4) === 0 ? null : value() });
      }
      await engine.write(rows);
      if (random.below(6) === 0) {
        views.push({ view: engine.snapshot(), all: await scanned(), part: await scanned(range) });
      }
    }
    expect(views.length).toBeGreaterThan(1);
    for (const { view, all, part } of views) {
      expect(await walked(view)).toEqual(all);
      expect(await walked(view, range)).toEqual(part);
      await view.close();
    }
  });

  it('are the same with buffer reuse (isTransient)', async () => {
    // Layers that interleave closely, in long stretches, and not at all.
    for (const [layer, stretch] of [20_000, 1, 700, 3000].entries()) {
      const rows = Array.from({ length: layer === 0 ? 20_000 : 10_000 }, (_, i) => ({
        key: `k${100_000 + i}` as RowKey,
        value: layer > 0 && i % 997 === 0 ? null : Buffer.alloc(i % 50, `${layer}-${i}`),
      }));
      await engine.write(rows.filter((_, i) => Math.floor(i / stretch) % 3 === 0));
    }
    const view = engine.snapshot();
    const found: string[] = [];
    const buffers: unknown[] = [];
    for await (const rows of view.walk({ ...ALL, isTransient: true })) {
      found.push(...shown([...rows]));
      buffers.push(rows.bytes.buffer);
    }
    expect(found).toEqual(await scanned());
    expect(new Set(buffers).size).toBeLessThan(buffers.length);
    await view.close();
  });

  it('stay readable during LevelDB writes and compactions', async () => {
    const rows = (of: number) =>
      Array.from({ length: 4000 }, (_, i) => ({
        key: `k${100_000 + i}` as RowKey,
        value: Buffer.alloc(100, of),
      }));
    await engine.write(rows(0));
    const view = engine.snapshot();
    const before = await scanned();
    const found: Row[] = [];
    let batch = 1;
    for await (const some of view.walk(ALL)) {
      found.push(...some);
      await engine.write(rows(batch++));
      if (batch % 4 === 0) await engine.compact();
    }
    expect(batch).toBeGreaterThan(4);
    expect(shown(found)).toEqual(before);
    await view.close();
  });

  it("include those in LevelDB's log if the disk is too full to write another table", async () => {
    const keys = Array.from({ length: 1000 }, (_, i) => `k${1000 + i}` as RowKey);
    await engine.write(keys.map((key) => ({ key, value: Buffer.from('1') })));
    const statfs = vi.spyOn(fs, 'statfs');
    syncBuiltinESMExports();
    const view = engine.snapshot();
    try {
      statfs.mockResolvedValue({ blocks: 100, bavail: 0, bsize: 4096 } as never);
      expect(await walked(view)).toEqual(keys.map((key) => `${key}=1`));
      expect((await fs.readdir(path)).filter((name) => name.endsWith('.ldb'))).toHaveLength(1);
    } finally {
      statfs.mockRestore();
      syncBuiltinESMExports();
      await view.close();
    }
  });

  it('need few file opens, however many batches were written', async () => {
    const keys = Array.from({ length: 1000 }, (_, i) => `k${1000 + i}` as RowKey);
    for (const key of keys) await engine.write([{ key, value: Buffer.alloc(100) }]);
    const open = vi.spyOn(fs, 'open');
    syncBuiltinESMExports();
    const view = engine.snapshot();
    try {
      expect(await walked(view)).toHaveLength(1000);
      // Each table may be opened twice: for its index and for its rows.
      expect(open.mock.calls.length).toBeGreaterThan(1);
      expect(open.mock.calls.length).toBeLessThan(50);
    } finally {
      open.mockRestore();
      syncBuiltinESMExports();
      await view.close();
    }
  });

  it('fail as corrupt after a bit flip', async () => {
    const random = seededRandom(1);
    const noise = Buffer.from(Array.from({ length: 1000 }, () => random.below(256)));
    const keys = Array.from({ length: 1000 }, (_, i) => `k${1000 + i}` as RowKey);
    await engine.write(keys.map((key) => ({ key, value: noise })));
    await engine.compact();
    const view = engine.snapshot();
    expect(await walked(view)).toHaveLength(keys.length);
    const [name = ''] = (await fs.readdir(path)).filter((file) => file.endsWith('.ldb'));
    const table = await fs.open(join(path, name), 'r+');
    const middle = { position: 500, length: 1 };
    const { buffer } = await table.read({ buffer: Buffer.alloc(1), ...middle });
    await table.write(Buffer.of((buffer[0] ?? 0) ^ 1), 0, 1, middle.position);
    await table.close();
    await expect(walked(view)).rejects.toMatchObject({ kind: 'corrupt' });
    await view.close();
  });

  it('fail as corrupt if a table is zeroed', async () => {
    const folder = await mkdtemp(join(path, 'damaged-'));
    await fs.writeFile(join(folder, '000007.ldb'), Buffer.alloc(1000));
    const range = {
      ...{ from: Buffer.alloc(0), to: Buffer.of(0xff) },
      ...{ prefixBytes: 0 },
    };
    const entries = newestEntries(folder, [[{ number: '7', bytes: 1000 }]], range);
    await expect(entries.next()).rejects.toMatchObject({ kind: 'corrupt' });
  });
});
