/**
 * Validates a LevelDB directory without changing its files. The validation must run before LevelDB
 * opens the directory, because LevelDB skips damaged records and then deletes unreferenced files.
 */

import { join } from 'node:path';
import { systemDisk } from '../../platform/disk.ts';
import { corrupt, type EngineError } from '../errors.ts';
import { readRequired } from '../files.ts';
import { Varints } from './encoding.ts';
import { type LogRecord, parseLog } from './log.ts';
import type { Run } from './merge.ts';
import { type TableFile, tableName, verifyTable } from './tables.ts';

/** Fields of a MANIFEST record (db/version_edit.cc). */
export const Tag = {
  COMPARATOR: 1,
  LOG_NUMBER: 2,
  NEXT_FILE: 3,
  LAST_SEQUENCE: 4,
  COMPACT_POINTER: 5,
  DELETED_FILE: 6,
  NEW_FILE: 7,
  PREVIOUS_LOG_NUMBER: 9,
} as const;
const LEVELS = 7;
/** The number of tables verified concurrently, so that disk reads overlap with checksumming. */
const VERIFIERS = 2;

/** A file and the length of its intact prefix. */
interface IntactPart {
  readonly path: string;
  readonly bytes: number;
}

export interface Manifest {
  readonly runs: readonly Run[];
  /** The oldest log that is not in tables yet; 0 if LevelDB has never opened the database. */
  readonly logNumber: number;
  readonly lastSequence: number;
  /** The intact part of the MANIFEST, if a crash interrupted its last change; otherwise null. */
  readonly torn: IntactPart | null;
}

interface ListedTable extends TableFile {
  /** The table's first and last internal key: the key plus 8 bytes of sequence and type. */
  readonly first: Buffer;
  readonly last: Buffer;
}

type Levels = readonly Map<number, ListedTable>[];

export async function readManifest(directory: string): Promise<Manifest> {
  const current = join(directory, 'CURRENT');
  const name = /^(MANIFEST-\d+)\n$/.exec((await readRequired(current)).toString('latin1'))?.[1];
  if (name === undefined) throw corrupt(current, 'it does not name a MANIFEST');
  const path = join(directory, name);
  const file = await readRequired(path);
  const { records, hasHole } = parseLog(file);
  if (hasHole) throw corrupt(path, 'a record does not match its checksum');
  const manifest = replay(path, records, file.length);
  const names = new Set(await systemDisk.list(directory));
  const hasFiles = ({ runs, logNumber }: Manifest): boolean =>
    names.has(logPath('', logNumber)) && runs.flat().every((table) => names.has(tableName(table)));
  // Never drop the MANIFEST's first two records, which LevelDB writes when it opens the database.
  if (hasFiles(manifest) || records.length <= 2) return manifest;
  // Try without the last record. LevelDB appends a record before it syncs the directory, so a power
  // loss can lose the new files. In that case the files that they replace still exist.
  const before = replay(path, records.slice(0, -1), file.length);
  return hasFiles(before) ? before : manifest;
}

export function emptyLevels(): Levels {
  return Array.from({ length: LEVELS }, () => new Map());
}

/**
 * Applies one MANIFEST record: adds and removes tables in `levels`, and stores numeric fields, such
 * as the log number, in `numbers` under their tags.
 */
export function applyEdit(
  record: Buffer,
  levels: Levels,
  numbers = new Map<number, number>(),
): void {
  for (const fields = new Varints(record, 0); fields.at < record.length;) {
    const tag = fields.next();
    if (tag === Tag.COMPARATOR) fields.slice();
    else if (tag === Tag.COMPACT_POINTER) {
      fields.next();
      fields.slice();
    } else if (tag === Tag.DELETED_FILE) levels[fields.next()]?.delete(fields.next());
    else if (tag === Tag.NEW_FILE) {
      const level = fields.next();
      const number = fields.next();
      const bytes = fields.next();
      // Copy the keys, because slices would keep the whole MANIFEST in memory.
      const first = Buffer.from(fields.slice());
      const last = Buffer.from(fields.slice());
      levels[level]?.set(number, { number: String(number), bytes, first, last });
    } else numbers.set(tag, fields.next());
  }
}

function replay(path: string, records: readonly LogRecord[], fileBytes: number): Manifest {
  const levels = emptyLevels();
  const numbers = new Map<number, number>();
  for (const { bytes } of records) applyEdit(bytes, levels, numbers);
  const logNumber = numbers.get(Tag.LOG_NUMBER);
  const lastSequence = numbers.get(Tag.LAST_SEQUENCE);
  if (logNumber === undefined || lastSequence === undefined) {
    throw corrupt(path, 'a record is missing or does not match its checksum');
  }
  const [levelZero = [], ...older] = levels.map((level) => [...level.values()].sort(byFirstKey));
  const runs = [...levelZero.map((table) => [table]), ...older].filter((run) => run.length > 0);
  const bytes = records.at(-1)?.end ?? 0;
  return { runs, logNumber, lastSequence, torn: bytes < fileBytes ? { path, bytes } : null };
}

/** Orders tables by their first key. Of two versions of one key, the newer comes first. */
function byFirstKey({ first: a }: ListedTable, { first: b }: ListedTable): number {
  const version = (key: Buffer): bigint => key.readBigUInt64LE(key.length - 8);
  return a.subarray(0, -8).compare(b.subarray(0, -8)) || Number(version(b) - version(a));
}

export async function verifyTables(directory: string, runs: readonly Run[]): Promise<void> {
  const tables = runs.flat().values();
  const verify = async (): Promise<void> => {
    for (const table of tables) await verifyTable(directory, table);
  };
  const verifiers = Array.from({ length: VERIFIERS }, verify);
  await Promise.allSettled(verifiers);
  await Promise.all(verifiers);
}

export interface Logs {
  /** The batches before the first one that is damaged or missing. */
  readonly batches: readonly Buffer[];
  /** The log files from which `batches` were read, each with the length of its intact part. */
  readonly parts: readonly IntactPart[];
  readonly damage: EngineError | null;
}

/**
 * Reads the batches in LevelDB's logs, up to the first that is damaged or missing. `isNext` is
 * called for each batch in order, and returns false if there is a gap before it.
 */
export async function readLogs(
  directory: string,
  { logNumber }: Manifest,
  isNext: (batch: Buffer) => boolean,
): Promise<Logs> {
  const batches: Buffer[] = [];
  const parts: IntactPart[] = [];
  let damage: EngineError | null = null;
  const paths = await logPaths(directory, logNumber);
  const oldest = logPath(directory, logNumber);
  if (logNumber > 0 && paths[0] !== oldest) {
    damage = corrupt(oldest, 'the file is missing, or the MANIFEST that names it is out of date');
    parts.push({ path: oldest, bytes: 0 });
  }
  for (const path of paths) {
    const { records, hasHole } = parseLog(await readRequired(path));
    let bytes = 0;
    for (const record of records) {
      if (damage === null && !isNext(record.bytes)) damage = corrupt(path, 'a batch is missing');
      if (damage !== null) break;
      batches.push(record.bytes);
      bytes = record.end;
    }
    if (hasHole) damage ??= corrupt(path, `the batch at offset ${bytes} is damaged`);
    parts.push({ path, bytes });
  }
  return { batches, parts, damage };
}

export async function logPaths(directory: string, from: number): Promise<readonly string[]> {
  return (await systemDisk.list(directory))
    .map((name) => Number(/^(\d+)\.log$/.exec(name)?.[1]))
    .filter((number) => number >= from)
    .sort((a, b) => a - b)
    .map((number) => logPath(directory, number));
}

function logPath(directory: string, number: number): string {
  return join(directory, `${String(number).padStart(6, '0')}.log`);
}
