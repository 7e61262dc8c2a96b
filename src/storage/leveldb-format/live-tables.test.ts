import { readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { ClassicLevel } from 'classic-level';
import { expect, it, onTestFinished } from 'vitest';
import { scratch } from '../../../test/storage/rows.ts';
import { LiveTables } from './live-tables.ts';
import { LOG_BLOCK_BYTES } from './log.ts';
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
