/**
 * Detects lost batches. Every batch ends with its number, which reveals a gap. The last number is
 * also kept outside LevelDB, in the file LAST-BATCH, which reveals a truncated or stale log.
 *
 * That file is written after the batch is durable and is never synced: whatever a power loss leaves
 * of it is a valid lower bound, or fails its checksum and is ignored.
 */

import { closeSync, constants, openSync, writeSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { crc32c } from '../base/crc32c.ts';
import { corrupt } from './errors.ts';
import { FILE_MODE } from './files.ts';
import { type Logs, type Manifest, readLogs } from './leveldb-format/directory.ts';
import { newestEntries, type Run } from './leveldb-format/merge.ts';
import { Keys, latin1 } from './record.ts';

export const LAST_BATCH_FILE = 'LAST-BATCH';
const NUMBER_BYTES = 6;
const ENCODED_BYTES = NUMBER_BYTES + 4;

export function encodeBatchNumber(number: number): Buffer {
  const bytes = Buffer.alloc(ENCODED_BYTES);
  bytes.writeUIntLE(number, 0, NUMBER_BYTES);
  bytes.writeUInt32LE(crc32c(bytes, 0, 0, NUMBER_BYTES), NUMBER_BYTES);
  return bytes;
}

function decode(bytes: Buffer): number | null {
  if (bytes.length !== ENCODED_BYTES) return null;
  const number = bytes.readUIntLE(0, NUMBER_BYTES);
  return encodeBatchNumber(number).equals(bytes) ? number : null;
}

export function writeLastBatch(directory: string, number: number): void {
  const flags = constants.O_WRONLY | constants.O_CREAT;
  const file = openSync(join(directory, LAST_BATCH_FILE), flags, FILE_MODE);
  try {
    writeSync(file, encodeBatchNumber(number), 0, ENCODED_BYTES, 0);
  } finally {
    closeSync(file);
  }
}

export function numberOfBatch(batch: Buffer): number | null {
  return decode(batch.subarray(-ENCODED_BYTES));
}

export async function lastBatchInTables(directory: string, runs: readonly Run[]): Promise<number> {
  const range = { from: latin1(Keys.BATCH), to: latin1(`${Keys.BATCH}\0`), prefixBytes: 0 };
  for await (const entries of newestEntries(directory, runs, range)) {
    const number = decode(entries.valueAt(0));
    if (number !== null) return number;
  }
  throw corrupt(directory, 'the tables have no batch number');
}

export async function readNumberedLogs(
  directory: string,
  manifest: Manifest,
): Promise<Logs & { readonly lastBatch: number }> {
  const noted = await readFile(join(directory, LAST_BATCH_FILE)).then(decode, () => null);
  const inTables = await lastBatchInTables(directory, manifest.runs);
  let expected = inTables;
  const logs = await readLogs(directory, manifest, (batch) => numberOfBatch(batch) === ++expected);
  const lastBatch = inTables + logs.batches.length;
  if (logs.damage !== null || lastBatch >= (noted ?? 0)) return { ...logs, lastBatch };
  const reason = `it ends at batch ${lastBatch}, but batch ${noted} was written`;
  return { ...logs, lastBatch, damage: corrupt(logs.parts.at(-1)?.path ?? directory, reason) };
}
