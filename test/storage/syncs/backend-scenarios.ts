// The scenarios of the backend, at sizes that fill its value files and tables.
import { existsSync, readFileSync, renameSync } from 'node:fs';
import { limits } from '../../../src/base/limits.ts';
import { PackedRows } from '../../../src/base/packed-rows.ts';
import type { Row } from '../../../src/base/ports.ts';
import { systemDisk } from '../../../src/platform/disk.ts';
import { formatText } from '../../../src/storage/format.ts';
import { LevelEngine } from '../../../src/storage/level-engine.ts';
import { copyIntactPrefix } from '../../../src/storage/open-copy.ts';
import { writeLegacy } from '../legacy-writer.ts';
import { ALL, del, fingerprint, put, rowsOf } from '../rows.ts';
import type { Scenario } from './losses.ts';

Object.assign(limits, { valueFileBytes: 3000, valuePendingBytesMax: 1500, engineTableBytes: 1500 });

const ROWS = [...rowsOf('k', 2, 900), ...rowsOf('m', 3, 2000)];
const GARBAGE = put('n', 140_000);

export async function withEngine<T>(root: string, use: (engine: LevelEngine) => Promise<T>) {
  const engine = await LevelEngine.open(`${root}/db`);
  return use(engine).finally(() => engine.close());
}

const write = (rows: readonly Row[]) => (root: string) =>
  withEngine(root, (engine) => engine.write(rows));

async function recover(root: string): Promise<string> {
  const engine = await LevelEngine.open(`${root}/db`, { syncs: false });
  return fingerprint(await engine.scan(ALL).finally(() => engine.close()));
}

async function install(engine: LevelEngine, rows: readonly Row[]): Promise<void> {
  const replacement = await engine.beginReplacement(rows.map((row) => PackedRows.of(ALL, [row])));
  await replacement.commit(() => {});
}

const firstInstall = (root: string) => withEngine(root, (engine) => install(engine, [put('a', 1)]));

export const BACKEND = {
  creation: { run: write([put('a', 1)]), recover },
  'second creation': {
    async prepare(root) {
      await withEngine(root, async () => {});
      renameSync(`${root}/db/FORMAT`, `${root}/db/CREATING`);
    },
    run: write([put('a', 1)]),
    recover,
  },
  batches: {
    prepare: write([]),
    run: (root, recorder) =>
      withEngine(root, async (engine) => {
        await engine.write(ROWS);
        recorder.acknowledge();
        // This batch appends to the second value file, and leaves the first one unused.
        await engine.write([...rowsOf('m', 2, 0).map(del), put('n', 2000)]);
      }),
    recover,
  },
  'value GC': {
    prepare: write([put('m', 2000), GARBAGE]),
    run: (root) => withEngine(root, (engine) => engine.write([del(GARBAGE)])),
    recover,
  },
  install: {
    prepare: firstInstall,
    run: (root, recorder) =>
      withEngine(root, (engine) => install(engine, ROWS).then(() => recorder.acknowledge())),
    recover,
  },
  'killed install': {
    prepare: firstInstall,
    async run(root, recorder) {
      const hasSwitched = () => readFileSync(`${root}/db/FORMAT`, 'utf8') === formatText(2);
      await recorder.kill(hasSwitched, () => withEngine(root, (engine) => install(engine, [])));
      await withEngine(root, async () => {});
    },
    recover,
  },
  migration: {
    prepare: (root) => writeLegacy(`${root}/db`, ROWS),
    run: (root) => withEngine(root, async () => {}),
    recover,
  },
  copy: {
    prepare: (root) => withEngine(`${root}/..`, (engine) => install(engine, ROWS)),
    async run(root) {
      await copyIntactPrefix(`${root}/../db`, `${root}/copy`);
      renameSync(`${root}/copy`, `${root}/db`);
      await systemDisk.syncDir(root);
    },
    recover: async (root) => existsSync(`${root}/db`) && recover(root),
  },
} satisfies Record<string, Scenario>;
