// Seeded rows for the storage tests, and a fingerprint to compare an engine with a model.
import { createHash } from 'node:crypto';
import { mkdtemp, readdir, readFile, rm, stat } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { must } from '../../src/base/assert.ts';
import type { Engine, Row } from '../../src/base/ports.ts';
import type { RowKey } from '../../src/base/types.ts';
import { DamagedBackend } from '../../src/storage/damaged-backend.ts';
import { compareWith, type Match, shareOfRow } from '../../src/storage/digests.ts';

export const ALL = { from: 'a' as RowKey, to: 'z' as RowKey, limit: Number.POSITIVE_INFINITY };

/** Bytes that do not compress. */
export function noise(seed: string, outputLength: number): Buffer {
  return createHash('shake128', { outputLength }).update(seed).digest();
}

export const put = (key: string, bytes: number, version = 0) => ({
  key: key as RowKey,
  value: noise(`${key}/${version}`, bytes),
});

export const del = ({ key }: { key: RowKey }) => ({ key, value: null });

export function rowsOf(prefix: string, count: number, bytes: number, version = 0) {
  return Array.from({ length: count }, (_, i) => put(`${prefix}${10_000 + i}`, bytes, version));
}

export function fingerprint(rows: Iterable<Row>): string {
  const sorted = [...rows].sort((a, b) => (a.key < b.key ? -1 : 1));
  const hash = createHash('sha1');
  for (const { key, value } of sorted) hash.update(`${key}:${value.length}:`).update(value);
  return `${sorted.length} rows ${hash.digest('hex')}`;
}

export async function walked(engine: Pick<Engine, 'snapshot'>, range = ALL): Promise<Row[]> {
  const view = engine.snapshot();
  const rows: Row[] = [];
  try {
    for await (const some of view.walk(range)) rows.push(...some);
    return rows;
  } finally {
    await view.close();
  }
}

/** The distinct results of comparing an intact backend's rows with its digests, like a peer's. */
export async function digestMatches(path: string): Promise<Match[]> {
  const backend = must(await DamagedBackend.open(path), 'it can be read');
  const matches = new Set<Match>();
  for await (const { digest, rows } of backend.digestRanges(ALL)) {
    const shares = [];
    for (const row of rows) {
      shares.push(shareOfRow({ key: row.key, value: must(await backend.valueOf(row), 'intact') }));
    }
    matches.add(compareWith(digest, shares));
  }
  return [...matches].sort();
}

/** The files below a directory, without LevelDB's lock and diagnostics. */
export async function filesIn(root: string): Promise<Map<string, Buffer>> {
  const files = new Map<string, Buffer>();
  for (const name of (await readdir(root, { recursive: true })).sort()) {
    if (/(LOCK|LOG(\.old)?)$/.test(name) || !(await stat(join(root, name))).isFile()) continue;
    files.set(name.replaceAll('\\', '/'), await readFile(join(root, name)));
  }
  return files;
}

/** The same files by their hashes, which `toEqual` compares much faster than buffers. */
export async function hashesIn(root: string): Promise<string[]> {
  const hashOf = (content: Buffer) => createHash('sha1').update(content).digest('hex');
  return [...(await filesIn(root))].map(([name, content]) => `${name} ${hashOf(content)}`);
}

/** Pass `onTestFinished` or `afterAll`. */
export async function scratch(after: (remove: () => Promise<void>) => void): Promise<string> {
  const path = await mkdtemp(join(tmpdir(), 'etcd-storage-'));
  after(() => rm(path, { recursive: true, force: true }));
  return path;
}
