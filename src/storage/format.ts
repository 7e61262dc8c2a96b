/**
 * The layout of the backend's directory (`docs/internals/storage.md`). It holds generations: 0 is the
 * directory itself, and each replacement of all rows gets a numbered subdirectory. The file FORMAT
 * names the format and the current generation, so replacing FORMAT switches generations atomically.
 */

import { join } from 'node:path';
import { crc32c } from '../base/crc32c.ts';
import { STORAGE_FORMAT } from '../base/version.ts';
import { systemDisk } from '../platform/disk.ts';
import { corrupt, EngineError } from './errors.ts';
import { listBackend, readRequired, replaceFile, syncDirectory } from './files.ts';

export const FORMAT = STORAGE_FORMAT;
export const FORMAT_FILE = 'FORMAT';
/** A marker file that exists while generation 0 is being created, and is then renamed to FORMAT. */
export const CREATING_FILE = 'CREATING';
/**
 * The text written to LevelDB's CURRENT file when generation 0 is removed, to keep earlier releases
 * from opening the directory. They look for a MANIFEST of this name, and fail. If CURRENT were
 * missing, they would treat the directory as new and delete its subdirectories.
 */
const GUARD = `storage-format-${FORMAT}-needs-a-newer-etcd-node\n`;
/** Matches the files of a generation in any format, so that removing one spares unrelated files. */
const GENERATION_FILE =
  /^(\d+\.(ldb|log|dbtmp)|MANIFEST-\d+|LOCK|LOG(\.old)?|LAST-BATCH|large|values)$/;

/** Whether a directory with these entries is a backend, in any format or condition. */
export function hasDatabase(names: readonly string[]): boolean {
  return names.some((name) => /^(FORMAT|CURRENT|large|values|\d+(\.ldb|\.log)?)$/.test(name));
}

export function generationPath(path: string, generation: number): string {
  return generation === 0 ? path : join(path, String(generation));
}

export async function generationsIn(path: string): Promise<readonly number[]> {
  const names = (await systemDisk.list(path)).filter((name) => /^[1-9]\d*$/.test(name));
  return names.map(Number).sort((a, b) => a - b);
}

/**
 * Returns the content of the FORMAT file. From format 3 on, that is a line of JSON that includes
 * the format number, followed by the line's CRC-32C.
 */
export function formatText(generation: number, format: number = FORMAT): string {
  return withChecksum(JSON.stringify({ format, generation }));
}

function withChecksum(line: string): string {
  return `${line}\n${crc32c(Buffer.from(line)).toString(16)}\n`;
}

export async function readGeneration(path: string): Promise<number> {
  const file = join(path, FORMAT_FILE);
  const text = (await readRequired(file)).toString();
  const [line = ''] = text.split('\n');
  if (text !== withChecksum(line)) throw corrupt(file, 'it does not match its checksum');
  const { format, generation }: { format: number; generation: number } = JSON.parse(line);
  if (format === FORMAT) return generation;
  const reason = `it has format ${format}, and this release reads formats 1 to ${FORMAT}`;
  throw new EngineError('format', path, `${reason}; upgrade etcd-node`);
}

/** Makes a generation the current one. The contents of its files must already be synced. */
export async function switchGeneration(
  path: string,
  generation: number,
  syncs: boolean,
): Promise<void> {
  await syncDirectory(generationPath(path, generation), syncs);
  await syncDirectory(path, syncs);
  await replaceFile(join(path, FORMAT_FILE), formatText(generation), syncs);
}

export async function removeGeneration(
  path: string,
  generation: number,
  syncs: boolean,
): Promise<void> {
  if (generation !== 0) return systemDisk.remove(generationPath(path, generation));
  const current = join(path, 'CURRENT');
  const text = await readRequired(current).then(String, () => '');
  if (text !== GUARD) await replaceFile(current, GUARD, syncs);
  await removeGenerationFiles(path);
}

/** Removes the files of the generation in `path`, except CURRENT. */
export async function removeGenerationFiles(path: string): Promise<void> {
  for (const name of await listBackend(path)) {
    if (GENERATION_FILE.test(name)) await systemDisk.remove(join(path, name));
  }
}
