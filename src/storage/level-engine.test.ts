import { mkdirSync, writeFileSync } from 'node:fs';
import fs, { mkdtemp, readdir, rm } from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import {
  ALL,
  del,
  fingerprint,
  noise,
  put,
  rowsOf,
  scratch,
  walked,
} from '../../test/storage/rows.ts';
import { keyFromText, NO_LEASE, type RowKey } from '../base/types.ts';
import { encodeFields, keyOf } from '../codec/key-value.ts';
import { recordRowKey } from '../mvcc/record.ts';
import { LevelEngine } from './level-engine.ts';
import {
  isValueFile,
  RandomReader,
  SequentialReader,
  VALUES_DIRECTORY,
  valueChecksum,
  valueFilePath,
} from './value-reader.ts';

it('defragmentation fails on a full disk, but runs if the disk size is unknown', async () => {
  const path = await mkdtemp(join(tmpdir(), 'level-engine-'));
  const engine = await LevelEngine.open(path);
  const statfs = vi.spyOn(fs, 'statfs');
  syncBuiltinESMExports();
  const fileSystem = (blocks: number) =>
    statfs.mockResolvedValue({ blocks, bavail: 0, bsize: 4096 } as never);
  try {
    const key = keyFromText('a') as string as RowKey;
    await engine.write([{ key, value: Buffer.from('b') }]);
    fileSystem(100);
    await expect(engine.compact()).rejects.toThrow('no space left on device');
    // This is what ramfs and an unlimited tmpfs report.
    fileSystem(0);
    await engine.compact();
    expect(engine.get(key)).toEqual(Buffer.from('b'));
  } finally {
    statfs.mockRestore();
    syncBuiltinESMExports();
    await engine.close();
    await rm(path, { recursive: true });
  }
});

it('large values are read correctly from more files than stay open', async () => {
  const path = await scratch(onTestFinished);
  mkdirSync(join(path, VALUES_DIRECTORY));
  const values = Array.from({ length: 130 }, (_, file) => noise(`${file}`, 8));
  for (const [file, value] of values.entries()) writeFileSync(valueFilePath(path, file), value);
  const reader = new RandomReader(path);
  onTestFinished(() => reader.close());
  const read = (value: Buffer, file: number) =>
    reader.value({ file, offset: 0, length: value.length, checksum: valueChecksum(value) });
  for (const _ of [1, 2]) expect(Buffer.concat(values.map(read))).toEqual(Buffer.concat(values));
  const sequential = new SequentialReader(path);
  await sequential.bytes(1, 0, 8);
  const isAhead = (file: number) => sequential.has({ file, offset: 0, length: 8, checksum: 0 });
  expect([1, 2].map(isAhead)).toEqual([true, false]);
});

it('defragmentation moves every live value out of a file that is partly garbage', async () => {
  const path = await scratch(onTestFinished);
  const engine = await LevelEngine.open(path, { syncs: false });
  onTestFinished(() => engine.close());
  const rows = rowsOf('m', 8, 40_000);
  await engine.write(rows);
  await engine.write(rows.filter((_, i) => i % 2 === 1).map(del));
  await engine.compact();
  const files = (await readdir(path, { recursive: true })).filter(isValueFile);
  expect(files.map((file) => basename(file))).toEqual(['2']);
  expect(fingerprint(await walked(engine))).toBe(fingerprint(rows.filter((_, i) => i % 2 === 0)));
});

it('read-ahead returns lasting copies of the right rows, and misses if their table is gone', async () => {
  const path = await scratch(onTestFinished);
  const rows = Array.from({ length: 1000 }, (_, i) => put(recordRowKey(1, i), 100));
  const writer = await LevelEngine.open(path, { syncs: false });
  await writer.write(rows.filter((_, i) => i !== 900));
  await writer.close();
  // Reopening turns LevelDB's log into a table.
  const engine = await LevelEngine.open(path, { syncs: false });
  onTestFinished(() => engine.close());
  const found = rows.map(({ key }) => engine.readAhead(key));
  expect(found.filter((value) => value !== null).length).toBeGreaterThan(800);
  expect(rows.filter(({ value }, i) => !value.equals(found[i] ?? value))).toEqual([]);
  for (const name of await readdir(path, { recursive: true }))
    if (name.endsWith('.ldb')) await rm(join(path, name));
  const again = [...rows, ...rows].map(({ key }) => engine.readAhead(key));
  expect(again.slice(0, 800).filter((value) => value !== null)).toEqual([]);
});

it('a batch of several turns may write a key twice, and outlines have keys of any length', async () => {
  const engine = await LevelEngine.open(await scratch(onTestFinished), { syncs: false });
  onTestFinished(() => engine.close());
  const keys = ['short', 'long'.repeat(300)].map(keyFromText);
  const pairs = keys.map((key, i) => ({
    key: recordRowKey(2, i),
    value: encodeFields(key, 2, 2, 1, Buffer.alloc(2000), NO_LEASE),
  }));
  const long = { key: 'n' as RowKey, value: Buffer.alloc(3 * 2 ** 20) };
  await engine.write([...pairs, put('m', 2000), long, put('m', 10), del(long)]);
  expect(fingerprint(await walked(engine))).toBe(fingerprint([...pairs, put('m', 10)]));
  const range = { ...ALL, to: 'l' as RowKey, outlines: true };
  expect((await walked(engine, range)).map(({ value }) => keyOf(value))).toEqual(keys);
});
