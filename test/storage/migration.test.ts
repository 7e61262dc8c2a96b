// Backends of formats 1 and 2, whole and damaged. releases.slow.test.ts uses the real programs.
import { readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { LevelEngine } from '../../src/storage/level-engine.ts';
import { parseLog } from '../../src/storage/leveldb-format/log.ts';
import { RowTable } from '../../src/storage/rows.ts';
import { bytes, PREFIX, pointer, withLevel, writeLegacy } from './legacy-writer.ts';
import { ALL, filesIn, fingerprint, hashesIn, rowsOf, scratch } from './rows.ts';

const ROWS = [...rowsOf('kb', 5, 3000), ...rowsOf('ks', 8, 100), ...rowsOf('m', 3, 2000)];
const WHOLE = { content: fingerprint(ROWS), counted: ROWS.length, findings: [] };

async function migrate(path: string) {
  const findings: unknown[] = [];
  const engine = await LevelEngine.open(path, {
    syncs: false,
    onNotice: (level, _, fields) => level === 'error' && findings.push(fields['error']),
  });
  const content = fingerprint(await engine.scan(ALL));
  const counted = (await RowTable.open(engine)).liveRows;
  await engine.close();
  return { content, counted, findings };
}

it.each(['no prefix', 'inline', 'file per value', 'text pointers', 'pointers'] as const)(
  'migration converts a backend in the legacy layout "%s" without losing records',
  async (layout) => {
    const path = await scratch(onTestFinished);
    await writeLegacy(path, ROWS, layout);
    expect(await migrate(path)).toEqual(WHOLE);
    expect(await readdir(path)).toEqual(['1', 'CURRENT', 'FORMAT']);
    expect(await migrate(path)).toEqual(WHOLE);
  },
);

it.each([
  ['an unfinished install', '', '1'],
  ['a lost marker', '4', '5'],
])('migration picks the current database directory despite %s', async (_, current, unfinished) => {
  const path = await scratch(onTestFinished);
  await writeLegacy(join(path, current), ROWS);
  await writeLegacy(join(path, unfinished), ROWS.slice(9));
  expect(await migrate(path)).toEqual(WHOLE);
});

it('migration picks the newest database directory that is marked as current', async () => {
  const path = await scratch(onTestFinished);
  for (const [name, rows] of Object.entries({ 9: ROWS.slice(9), 10: ROWS })) {
    await writeLegacy(join(path, name), rows);
    await writeFile(join(path, name, 'current'), '', { flag: 'a' });
  }
  expect(await migrate(path)).toEqual(WHOLE);
});

it('migration reports and drops a deleted record that reappeared without its value', async () => {
  const path = await scratch(onTestFinished);
  await writeLegacy(path, ROWS);
  await withLevel(path, (db) => db.put(bytes(`${PREFIX}ka`), pointer(1, 14, 5000)));
  expect(await migrate(path)).toEqual({
    ...WHOLE,
    findings: [expect.stringMatching(/^1 deleted/)],
  });
});

it('migration reports a wrong record count, and recounts the records', async () => {
  const path = await scratch(onTestFinished);
  await writeLegacy(path, ROWS);
  await withLevel(path, (db) => db.del(bytes(`${PREFIX}ks10003`)));
  expect(await migrate(path)).toMatchObject({
    counted: ROWS.length - 1,
    findings: [expect.stringContaining('lost or have come back')],
  });
});

it.each([/\.log$/, /\.ldb$/, /^large/, /^MANIFEST/, /^CURRENT/])(
  'migration fails and changes nothing if a file that matches %s is damaged or missing',
  async (kind) => {
    const path = await scratch(onTestFinished);
    await writeLegacy(path, ROWS);
    const file = join(
      path,
      [...(await filesIn(path)).keys()].find((name) => kind.test(name)) ?? '',
    );
    const damaged = (await readFile(file)).fill('x', 12, 14);
    for (const damage of [() => writeFile(file, damaged), () => rm(file)]) {
      await damage();
      const before = await hashesIn(path);
      await expect(migrate(path)).rejects.toMatchObject({ kind: 'corrupt', path: file });
      expect(await hashesIn(path)).toEqual(before);
    }
  },
);

it.each([0, 1])('migration fails if batch %i of the log is missing', async (i) => {
  const path = await scratch(onTestFinished);
  await writeLegacy(path, ROWS.slice(0, 5));
  const file = join(path, (await readdir(path)).find((name) => name.endsWith('.log')) ?? '');
  const log = await readFile(file);
  const starts = [0, ...parseLog(log).records.map(({ end }) => end)];
  await writeFile(file, Buffer.concat([log.subarray(0, starts[i]), log.subarray(starts[i + 1])]));
  await expect(migrate(path)).rejects.toThrow('a batch is missing');
});

it('migration refuses a database that is in use', async () => {
  const path = await scratch(onTestFinished);
  await writeLegacy(path, ROWS);
  await withLevel(path, () => expect(migrate(path)).rejects.toMatchObject({ kind: 'locked' }));
});
