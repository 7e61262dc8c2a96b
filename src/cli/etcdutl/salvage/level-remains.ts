/** Reads the surviving contents of a damaged LevelDB database, without changing its files. */

import { statSync } from 'node:fs';
import { join } from 'node:path';
import { numberOfBatch } from '../../../storage/batch-numbers.ts';
import { nullIfCorrupt } from '../../../storage/errors.ts';
import { logPaths, readManifest } from '../../../storage/leveldb-format/directory.ts';
import type { Entries } from '../../../storage/leveldb-format/entries.ts';
import { loggedEntries, parseLog, sequencesOf } from '../../../storage/leveldb-format/log.ts';
import { newestEntries, type Run } from '../../../storage/leveldb-format/merge.ts';
import {
  FOOTER_BYTES,
  type TableFile,
  tableName,
  verifyTable,
} from '../../../storage/leveldb-format/tables.ts';
import { Keys, latin1 } from '../../../storage/record.ts';
import { namesIn } from '../stopped-member.ts';
import { covers, EVERYTHING, readDamagedTable, type Span, type Version } from './damaged-table.ts';
import { readSkippingBadSectors } from './files.ts';

export interface LevelRemains {
  readonly directory: string;
  /** The intact tables. */
  readonly runs: readonly Run[];
  /** The contents of the damaged tables and of the logs, oldest first. */
  readonly batches: readonly Buffer[];
  /** The ranges in which, by LevelDB's own checks, keys may be missing, outdated or deleted. */
  readonly damaged: readonly Span[];
}

export async function readLevel(directory: string, signal: AbortSignal): Promise<LevelRemains> {
  const listed = await listedRuns(directory);
  const damaged = listed === null ? [EVERYTHING] : [];
  const runs: TableFile[][] = [];
  const batches: Buffer[] = [];
  for (const run of listed ?? tablesIn(directory).map((table) => [table])) {
    const intact: TableFile[] = [];
    for (const table of run) {
      signal.throwIfAborted();
      if (await isIntact(directory, table)) intact.push(table);
      else {
        const remains = readDamagedTable(
          await readSkippingBadSectors(join(directory, tableName(table))),
        );
        damaged.push(...remains.damaged);
        for (const version of remains.versions) batches.push(batchOf(version));
      }
    }
    if (intact.length > 0) runs.push(intact);
  }
  batches.sort((a, b) => sequencesOf(a).first - sequencesOf(b).first);
  const tables = { directory, runs, batches, damaged };
  const mayStartLater = listed !== null && damaged.some((span) => covers(span, Keys.BATCH));
  return { ...tables, batches: batches.concat(await loggedBatches(tables, mayStartLater)) };
}

/** The newest version of each key with `from <= key < to`, deletions included. */
export function newest(level: LevelRemains, from: string, to: string): AsyncGenerator<Entries> {
  const range = { from: latin1(from), to: latin1(to), prefixBytes: 0 };
  return newestEntries(level.directory, level.runs, range, loggedEntries(level.batches, range));
}

/** Returns the MANIFEST's tables, or `null` if it is damaged or names a missing file. */
async function listedRuns(directory: string): Promise<readonly Run[] | null> {
  const manifest = await readManifest(directory).catch(nullIfCorrupt);
  if (manifest === null) return null;
  const names = new Set(namesIn(directory));
  const log = `${String(manifest.logNumber).padStart(6, '0')}.log`;
  const hasTables = manifest.runs.flat().every((table) => names.has(tableName(table)));
  return hasTables && (manifest.logNumber === 0 || names.has(log)) ? manifest.runs : null;
}

function tablesIn(directory: string): readonly TableFile[] {
  return namesIn(directory)
    .filter((name) => /^\d{6,}\.ldb$/.test(name))
    .map((name) => ({ number: name.slice(0, -4), bytes: statSync(join(directory, name)).size }));
}

async function isIntact(directory: string, table: TableFile): Promise<boolean> {
  if (table.bytes <= FOOTER_BYTES) return false;
  return (await verifyTable(directory, table).catch(nullIfCorrupt)) !== null;
}

/**
 * Returns the batches in LevelDB's logs that follow the tables, up to the first damaged or missing
 * batch. The result is an older but consistent state, on which the WAL can be replayed.
 */
async function loggedBatches(tables: LevelRemains, mayStartLater: boolean): Promise<Buffer[]> {
  let last = 0;
  for await (const entries of newest(tables, Keys.BATCH, Keys.END)) {
    last = numberOfBatch(entries.valueAt(0)) ?? last;
  }
  const batches: Buffer[] = [];
  for (const path of await logPaths(tables.directory, 0)) {
    for (const { bytes } of parseLog(await readSkippingBadSectors(path)).records) {
      const number = numberOfBatch(bytes) ?? 0;
      const isFirst = mayStartLater && batches.length === 0 && number > last;
      if (number !== last + 1 && !isFirst) continue;
      batches.push(bytes);
      last = number;
    }
  }
  return batches;
}

/** A batch of one write, in LevelDB's format (db/write_batch.cc). */
function batchOf({ key, sequence, value }: Version): Buffer {
  const header = Buffer.alloc(13);
  header.writeBigUInt64LE(BigInt(sequence));
  header.writeUInt32LE(1, 8);
  header[12] = value === null ? 0 : 1;
  const fields = value === null ? [latin1(key)] : [latin1(key), value];
  return Buffer.concat([header, ...fields.flatMap((field) => [varint(field.length), field])]);
}

function varint(number: number): Buffer {
  const bytes: number[] = [];
  let rest = number;
  for (; rest >= 0x80; rest >>>= 7) bytes.push((rest & 0x7f) | 0x80);
  return Buffer.from([...bytes, rest]);
}
