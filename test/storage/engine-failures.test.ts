// The backend keeps its data when a write fails, or when two users want the same directory.
import { type FileHandle, mkdir, open as openFile, readdir, rmdir } from 'node:fs/promises';
import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import { PackedRows } from '../../src/base/packed-rows.ts';
import { LevelEngine } from '../../src/storage/level-engine.ts';
import { isFileLocked, tryLock } from '../../src/storage/lock.ts';
import { withCopy } from '../../src/storage/open-copy.ts';
import { ALL, del, fingerprint, hashesIn, put, scratch } from './rows.ts';

const [A, B, C] = [put('a', 2000), put('b', 2000), put('c', 10)];
const FAILED = { kind: 'failed' };
let path: string;
let engine: LevelEngine;

const open = () => LevelEngine.open(path, { syncs: false });

beforeEach(async () => {
  path = await scratch(onTestFinished);
  engine = await open();
  await engine.write([A]);
});
afterEach(async () => {
  vi.restoreAllMocks();
  await engine.close();
});

async function expectAfterRestart(...rows: (typeof A)[]): Promise<void> {
  await engine.close();
  engine = await open();
  expect(fingerprint(await engine.scan(ALL))).toBe(fingerprint(rows));
}

async function fileHandles(): Promise<FileHandle> {
  await using file = await openFile(`${path}/FORMAT`);
  return Object.getPrototypeOf(file);
}

it('a batch that fails keeps the earlier values, and no batch may follow it', async () => {
  vi.spyOn(await fileHandles(), 'writev').mockRejectedValueOnce(new Error('no space'));
  await expect(engine.write([del(A), B])).rejects.toMatchObject(FAILED);
  await expect(engine.write([C])).rejects.toMatchObject(FAILED);
  await expectAfterRestart(A);
});

it('short writes to value files and tables are continued', async () => {
  const handles = await fileHandles();
  const { writev } = handles;
  function writeSome(this: FileHandle, parts: Buffer[], position?: number) {
    return writev.call(this, [Buffer.concat(parts).subarray(0, 150)], position);
  }
  vi.spyOn(handles, 'writev').mockImplementation(writeSome as never);
  vi.spyOn(handles, 'write').mockImplementation(function (this: FileHandle, part: Buffer, at = 0) {
    return writeSome.call(this, [part.subarray(at)]);
  } as never);
  await (await engine.beginReplacement([PackedRows.of(ALL, [C])])).commit(() => {});
  for (const row of [A, B]) await engine.write([row]);
  await expectAfterRestart(A, B, C);
});

it('the value file of a failed batch does not block the writes after a restart', async () => {
  await expectAfterRestart(A);
  vi.spyOn(await fileHandles(), 'writev').mockRejectedValueOnce(new Error('no space'));
  await expect(engine.write([B])).rejects.toMatchObject(FAILED);
  await expectAfterRestart(A);
  await engine.write([B]);
  await expectAfterRestart(A, B);
});

it('a snapshot fails with the error of a table that cannot be written', async () => {
  await mkdir(`${path}/1/000002.ldb`, { recursive: true });
  await expect(engine.beginReplacement([PackedRows.of(ALL, [C])])).rejects.toThrow('EEXIST');
  await expectAfterRestart(A);
});

it('no batch is accepted after the switch to a snapshot has failed', async () => {
  const replacement = await engine.beginReplacement();
  await mkdir(`${path}/FORMAT.tmp`);
  const switched = vi.fn();
  await expect(replacement.commit(switched)).rejects.toMatchObject(FAILED);
  await expect(engine.write([C])).rejects.toMatchObject(FAILED);
  await expect(engine.replaceValues([A])).rejects.toMatchObject(FAILED);
  expect(switched).not.toHaveBeenCalled();
  await rmdir(`${path}/FORMAT.tmp`);
  await expectAfterRestart(A);
});

it('a snapshot that is cut off, out of order or discarded leaves nothing behind', async () => {
  function* cutOff() {
    yield PackedRows.of(ALL, [B]);
    throw new Error('cut off');
  }
  const before = await readdir(path);
  await expect(engine.beginReplacement(cutOff())).rejects.toThrow('cut off');
  const reversed = [C, B].map((row) => PackedRows.of(ALL, [row]));
  await expect(engine.beginReplacement(reversed)).rejects.toThrow('order');
  await (await engine.beginReplacement()).discard();
  expect(await readdir(path)).toEqual(before);
  await expectAfterRestart(A);
});

it('a repaired value does not undo a later write or deletion', async () => {
  const newer = put('a', 2000, 1);
  await engine.write([newer, B, del(B)]);
  await engine.replaceValues([A, B]);
  await expectAfterRestart(newer);
});

it('a value file stays in use after all its values were deleted', async () => {
  await engine.write([del(A)]);
  await engine.write([B]);
  await expectAfterRestart(B);
});

it('garbage collection does not bring back an overwritten or deleted value', async () => {
  const [newer, garbage] = [put('a', 2000, 1), put('g', 150_000)];
  await engine.write([B, garbage, newer]);
  await engine.compact();
  await engine.write([put('b', 2000, 1), del(garbage)]);
  expect(await readdir(`${path}/large`)).toEqual(['2']);
  await expectAfterRestart(newer, put('b', 2000, 1));
});

it('a second engine is refused, and removes no snapshot that the first is loading', async () => {
  const replacement = await engine.beginReplacement([PackedRows.of(ALL, [B])]);
  await expect(open()).rejects.toMatchObject({ kind: 'locked' });
  await replacement.commit(() => {});
  await expectAfterRestart(B);
});

it('a write to a copy leaves the original unchanged', async () => {
  await engine.close();
  const before = await hashesIn(path);
  await withCopy(path, {}, (copy) => copy.write([del(A)]));
  expect(await hashesIn(path)).toEqual(before);
});

it('a directory has one lock at a time, also under another path', async () => {
  const unlock = await tryLock(`${path}/guard`);
  for (const name of ['guard', './guard']) expect(await tryLock(`${path}/${name}`)).toBeNull();
  expect(await isFileLocked(`${path}/guard/LOCK`, path)).toBe(true);
  await unlock?.();
  expect(await isFileLocked(`${path}/guard/LOCK`, path)).toBe(false);
  const again = await tryLock(`${path}/guard`);
  expect(again).not.toBeNull();
  await again?.();
});

it("a directory cannot be locked while someone else holds LevelDB's lock", async () => {
  expect(await tryLock(path)).toBeNull();
  await expectAfterRestart(A);
});
