import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { ClassicLevel } from 'classic-level';
import { expect, it, onTestFinished } from 'vitest';
import { scratch } from '../../../test/storage/rows.ts';
import { Entries } from './entries.ts';
import { LiveTables } from './live-tables.ts';
import { LOG_BLOCK_BYTES } from './log.ts';
import { memoryOf } from './memory.ts';
import { mergeNewest } from './merge.ts';
import { tableName } from './tables.ts';

it('LiveTables lists the current table files when MANIFEST records span several log blocks', async () => {
  const path = await scratch(onTestFinished);
  const db = new ClassicLevel(path);
  const live = new LiveTables(path);
  const named = (pattern: RegExp) => readdirSync(path).filter((name) => pattern.test(name));
  // LevelDB's own listing cannot tell these characters from an escaped byte.
  const [first, last] = ['a\\x00'.repeat(1000), 'b'.repeat(4000)];
  for (let round = 0; round < 6; round++) {
    await db.batch([first, last].map((key) => ({ type: 'put', key, value: String(round) })));
    await db.compactRange('a', 'c');
    expect(live.list()).toMatchObject([{ first, last }]);
    expect(live.list().map(tableName)).toEqual(named(/\.ldb$/));
  }
  await db.close();
  const [manifest = ''] = named(/^MANIFEST/);
  expect(statSync(join(path, manifest)).size).toBeGreaterThan(2 * LOG_BLOCK_BYTES);
});

it('merged tables give the newest version of each key, whether their runs are short or long', async () => {
  const keys = Array.from({ length: 6000 }, (_, i) => 10_000 + i);
  // The newer table has a stretch of its own, a dense one that is merged by copying, and a few deletions.
  const isOlder = (key: number) => key < 10_300 || key >= 10_600;
  const isNewer = (key: number) =>
    !isOlder(key) || (key > 11_000 && key < 13_500 && key % 2 === 0) || key % 700 === 0;
  const newVersion = (key: number) => (key % 7 === 0 ? -3 : 2);
  async function* table(own: readonly number[], versionOf: (key: number) => number) {
    const entries = new Entries();
    for (const key of own) {
      const text = memoryOf(Buffer.from(`${key}`.padEnd(16)));
      entries.add(text, 0, 5, text, 0, 0, versionOf(key));
    }
    yield entries;
  }
  const found: string[] = [];
  const tables = [table(keys.filter(isOlder), () => 1), table(keys.filter(isNewer), newVersion)];
  for await (const entries of mergeNewest(tables)) {
    const rows = entries.withoutDeletions();
    for (let at = 0; at < rows.length; at++) found.push(`${rows.keyAt(at)}@${rows.sequenceAt(at)}`);
  }
  const live = keys.filter((key) => !isNewer(key) || newVersion(key) > 0);
  expect(found.join()).toBe(live.map((key) => `${key}@${isNewer(key) ? 2 : 1}`).join());
});
