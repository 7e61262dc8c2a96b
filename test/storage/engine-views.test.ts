// LevelDB 1.20 can bring a deleted row back if one level holds two versions of it
// (google/leveldb#320). It keeps two only for an open snapshot, so views must not hold one.
import { mkdtemp, readdir, rm, stat } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { RowKey } from '../../src/base/types.ts';
import { seededRandom } from '../../src/platform/random.ts';
import { LevelEngine } from '../../src/storage/level-engine.ts';

it('an open read view does not keep deleted records in the tables that LevelDB writes', async () => {
  const path = await mkdtemp(join(tmpdir(), 'engine-views-'));
  onTestFinished(() => rm(path, { recursive: true }));
  const random = seededRandom(1);
  const rows = Array.from({ length: 1000 }, (_, i) => ({
    key: `k${1000 + i}` as RowKey,
    value: Uint8Array.from({ length: 900 }, () => random.below(256)),
  }));
  const engine = await LevelEngine.open(path);
  await engine.write(rows);
  const view = engine.snapshot();
  await engine.write(rows.map(({ key }) => ({ key, value: null })));
  await engine.compact();
  const all = { from: 'k' as RowKey, to: 'l' as RowKey, limit: 2000 };
  expect(await view.scan(all)).toHaveLength(1000);
  await view.close();
  await engine.close();
  // Opening removes the tables that only the view used.
  await (await LevelEngine.open(path)).close();
  let bytes = 0;
  for (const name of await readdir(path)) {
    if (name.endsWith('.ldb')) bytes += (await stat(join(path, name))).size;
  }
  expect(bytes).toBeLessThan(50_000);
});
