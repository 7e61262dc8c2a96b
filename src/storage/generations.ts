/**
 * Finds, creates or migrates the current generation of a backend. A generation is one complete,
 * numbered database. A snapshot install or a migration builds the next one.
 *
 * Invariant: a generation that was once current is not removed before its successor has been
 * opened and FORMAT names it durably. An interrupted creation or migration starts over.
 */

import { dirname, join } from 'node:path';
import { TOTALS_ROW } from '../base/buckets.ts';
import { systemDisk } from '../platform/disk.ts';
import { bulkLoad, type RowSource } from './bulk-load.ts';
import { Database, type DatabaseOptions } from './database.ts';
import { EngineError } from './errors.ts';
import { createFile, listBackend, syncDirectory } from './files.ts';
import {
  CREATING_FILE,
  FORMAT,
  FORMAT_FILE,
  formatText,
  generationPath,
  generationsIn,
  hasDatabase,
  readGeneration,
  removeGeneration,
  removeGenerationFiles,
  switchGeneration,
} from './format.ts';
import { LegacyDatabase, legacyGeneration } from './legacy.ts';
import { assertUnlocked } from './level.ts';

export interface GenerationOptions extends DatabaseOptions {
  /** Reports a migration, and damage that it found in the data. */
  readonly onNotice?: (
    level: 'info' | 'error',
    message: string,
    fields: Readonly<Record<string, string | number>>,
  ) => void;
}

export interface Generation {
  readonly number: number;
  readonly database: Database;
}

export async function openCurrent(path: string, options: GenerationOptions): Promise<Generation> {
  const names = await listBackend(path);
  const hasFormat = names.includes(FORMAT_FILE);
  if (!hasFormat && (names.includes(CREATING_FILE) || !hasDatabase(names)))
    return create(path, options);
  const current = hasFormat ? await reopen(path, options) : await migrate(path, options);
  await using opened = new AsyncDisposableStack();
  opened.defer(() => current.database.close());
  // Another process may have switched generations between our reading FORMAT and locking.
  if ((await readGeneration(path)) !== current.number) {
    throw new EngineError('locked', path, 'it has just installed a snapshot');
  }
  const others = [0, ...(await generationsIn(path))].filter((other) => other !== current.number);
  // A killed process may have replaced FORMAT without syncing the directory. Sync it first, or
  // after a power loss the old FORMAT could name a generation that is removed here.
  if (others.length > 0) await syncDirectory(path, options.syncs);
  for (const other of others) await removeGeneration(path, other, options.syncs);
  opened.move();
  return current;
}

/** Writes a generation beside the current one. Leaves nothing behind if it fails. */
export async function buildGeneration(
  path: string,
  number: number,
  rows: RowSource,
  options: DatabaseOptions,
): Promise<Generation> {
  const directory = generationPath(path, number);
  try {
    await systemDisk.makeDir(directory);
    await bulkLoad(directory, rows, options.syncs);
    return { number, database: await Database.open(directory, options, true) };
  } catch (error) {
    await systemDisk.remove(directory);
    throw error;
  }
}

async function reopen(path: string, options: DatabaseOptions): Promise<Generation> {
  const number = await readGeneration(path);
  return { number, database: await Database.open(generationPath(path, number), options) };
}

async function create(path: string, options: DatabaseOptions): Promise<Generation> {
  const { syncs } = options;
  const marker = join(path, CREATING_FILE);
  await systemDisk.makeDir(path);
  if ((await systemDisk.list(path)).length > 0) {
    await assertUnlocked(path);
    await removeGenerationFiles(path);
    await systemDisk.remove(join(path, 'CURRENT'));
    await syncDirectory(path, syncs);
    await systemDisk.remove(marker);
  }
  await createFile(marker, [Buffer.from(formatText(0))], syncs);
  await syncDirectory(path, syncs);
  await bulkLoad(path, [], syncs);
  await syncDirectory(path, syncs);
  // The rename needs no sync here, because the first batch syncs the directory.
  await systemDisk.rename(marker, join(path, FORMAT_FILE));
  await syncDirectory(dirname(path), syncs);
  return { number: 0, database: await Database.open(path, options, true) };
}

async function migrate(path: string, options: GenerationOptions): Promise<Generation> {
  const from = await legacyGeneration(path);
  await assertUnlocked(generationPath(path, from));
  const legacy = await LegacyDatabase.open(path, from);
  const fields = { path, format: FORMAT };
  options.onNotice?.('info', 'migrating the backend to a new storage format', fields);
  const number = from + 1;
  // An interrupted migration or snapshot install may have left a generation with this number.
  await removeGeneration(path, number, options.syncs);
  const next = await buildGeneration(path, number, legacy.rows(), options);
  await using opened = new AsyncDisposableStack();
  opened.defer(() => next.database.close());
  // After damage, the stored totals may be wrong. Deleting them makes `RowTable.open` recount.
  if (legacy.findings.length > 0) await next.database.write([{ key: TOTALS_ROW, value: null }]);
  await next.database.scrub(async () => {});
  for (const error of legacy.findings) options.onNotice?.('error', OLD_DAMAGE, { path, error });
  await assertUnlocked(generationPath(path, from));
  await switchGeneration(path, number, options.syncs);
  opened.move();
  options.onNotice?.('info', 'migrated the backend; earlier releases cannot open it', fields);
  return next;
}

const OLD_DAMAGE =
  'the backend was damaged before its migration; compare members with "etcdctl endpoint hashkv ' +
  '--cluster" and replace one that differs, or check the keys against a backup';
