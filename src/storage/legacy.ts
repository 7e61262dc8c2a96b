/**
 * Reads a backend of format 1 or 2 for migration, directly from its files and read-only.
 *
 * Format 1 is one LevelDB database. Its keys begin with the four bytes that `PREFIX_KEY` holds.
 * Format 2 adds value files and generations; an empty file `current` marks the valid generation.
 * Neither has checksums of its own, so a flipped bit in a value file cannot be detected.
 */

import { join } from 'node:path';
import { TOTALS_ROW } from '../base/buckets.ts';
import { u64At } from '../base/bytes.ts';
import { PackedRows } from '../base/packed-rows.ts';
import type { Row } from '../base/ports.ts';
import type { RowKey } from '../base/types.ts';
import { systemDisk } from '../platform/disk.ts';
import { isWriteOnce } from './digests.ts';
import { corrupt, isCorrupt } from './errors.ts';
import { readRequired } from './files.ts';
import { FORMAT_FILE, generationPath, generationsIn } from './format.ts';
import { type Logs, type Manifest, readLogs, readManifest } from './leveldb-format/directory.ts';
import type { Entries } from './leveldb-format/entries.ts';
import { loggedEntries, sequencesOf } from './leveldb-format/log.ts';
import { newestEntries } from './leveldb-format/merge.ts';
import { isDisposable, Keys, latin1 } from './record.ts';
import { ENTRY_HEADER_BYTES } from './value-files.ts';
import { SequentialReader, valueFilePath } from './value-reader.ts';

const PREFIX_KEY = '\xffgeneration';
const VALUE_FILES_KEY = '\xffvalues';
/** Prefixes of records that point to a value: in part of a shared file, or in its own file. */
const PART = '\xff\xffpart:';
const WHOLE = '\xff\xfffile:';
const BYTES_PER_STEP = 256 * 1024;
const ANY_KEYS = { from: '', to: '' };

export async function legacyGeneration(path: string): Promise<number> {
  const generations = await generationsIn(path);
  for (const generation of generations.toReversed()) {
    // Search the listing: on a case-insensitive disk, opening `current` would find CURRENT too.
    if ((await systemDisk.list(generationPath(path, generation))).includes('current'))
      return generation;
  }
  // No generation is marked current, so use the oldest. It must be complete, because a generation's
  // predecessor is removed only after that generation has been fully written.
  const hasFirst = (await systemDisk.list(path)).some((name) =>
    /^MANIFEST-|\.(ldb|log)$/.test(name),
  );
  return hasFirst ? 0 : (generations[0] ?? 0);
}

export function readLegacyLogs(directory: string, manifest: Manifest): Promise<Logs> {
  let expected: number | null = null;
  return readLogs(directory, manifest, (batch) => {
    const { first, next } = sequencesOf(batch);
    const isNext = expected === null ? first <= manifest.lastSequence + 1 : first === expected;
    expected = next;
    return isNext;
  });
}

export class LegacyDatabase {
  /**
   * Descriptions of damage that went unnoticed by the release that wrote this database. They are
   * added once `rows` has read all rows.
   */
  readonly findings: string[] = [];
  readonly #directory: string;
  readonly #manifest: Manifest;
  readonly #batches: readonly Buffer[];
  readonly #reader: SequentialReader;

  private constructor(directory: string, manifest: Manifest, batches: readonly Buffer[]) {
    this.#directory = directory;
    this.#manifest = manifest;
    this.#batches = batches;
    this.#reader = new SequentialReader(directory);
  }

  static async open(path: string, generation: number): Promise<LegacyDatabase> {
    const directory = generationPath(path, generation);
    const manifest = await readManifest(directory);
    const { batches, damage } = await readLegacyLogs(directory, manifest);
    if (damage !== null) throw damage;
    const database = new LegacyDatabase(directory, manifest, batches);
    if ((await database.#get(Keys.BATCH)) === null) return database;
    throw corrupt(join(path, FORMAT_FILE), 'the file is missing');
  }

  async *rows(): AsyncGenerator<PackedRows> {
    // Databases of the earliest releases have no `PREFIX_KEY`, and store their keys unprefixed.
    const prefix = (await this.#get(PREFIX_KEY))?.toString('latin1') ?? '';
    const listed: number[][] = JSON.parse((await this.#get(VALUE_FILES_KEY))?.toString() ?? '[]');
    const files = new Set(listed.map(([number]) => number));
    const found = { rows: 0, bytes: 0, dangling: 0 };
    let totals: Buffer | null = null;
    let step: Row[] = [];
    let stepBytes = 0;
    for await (const entries of this.#entries(prefix, `${prefix}\xff`, prefix.length)) {
      for (let at = 0; at < entries.length; at++) {
        const key = entries.keyAt(at).toString('latin1') as RowKey;
        if (key < '!') throw corrupt(this.#directory, 'the record of the key prefix is missing');
        const record = entries.valueAt(at);
        const value = record[0] === 0xff ? await this.#valueOf(prefix, key, record, files) : record;
        if (value === null) {
          if (isWriteOnce(key)) found.dangling++;
          continue;
        }
        if (key === TOTALS_ROW) totals = value;
        if (key[0] !== '!') {
          found.rows++;
          found.bytes += key.length + value.length;
        }
        step.push({ key, value });
        stepBytes += key.length + value.length;
        if (stepBytes < BYTES_PER_STEP) continue;
        yield PackedRows.of(ANY_KEYS, step);
        step = [];
        stepBytes = 0;
      }
    }
    yield PackedRows.of(ANY_KEYS, step);
    if (found.dangling > 0) {
      this.findings.push(`${found.dangling} deleted records had come back and were dropped`);
    }
    // In every release, the totals row begins with the byte count.
    if (totals !== null && u64At(totals, 0) !== found.bytes) {
      const actual = `its ${found.rows} records have ${found.bytes} bytes`;
      this.findings.push(
        `${actual} instead of ${u64At(totals, 0)}: some were lost or have come back`,
      );
    }
  }

  /** Resolves a record that may point to a value file. Returns `null` to drop the row. */
  async #valueOf(
    prefix: string,
    key: RowKey,
    record: Buffer,
    files: ReadonlySet<unknown>,
  ): Promise<Buffer | null> {
    const kind = record.toString('latin1', 0, PART.length);
    const place = record.subarray(PART.length);
    try {
      if (kind === WHOLE) return await this.#readWhole(place.toString('latin1'));
      if (kind !== PART) return record;
      const text = /^large.(\d+):(\d+):(\d+)$/.exec(place.toString('latin1'))?.slice(1).map(Number);
      const [file = 0, offset = 0, length = 0] = text ?? [
        place.readUInt32LE(0),
        place.readUIntLE(4, 6),
        place.readUInt32LE(10),
      ];
      // `files` lists every value file that has live values. A revision that points to another file
      // was therefore deleted, and LevelDB has wrongly brought it back.
      if (!files.has(file) && isWriteOnce(key)) return null;
      return await this.#readPart(latin1(prefix + key), file, offset, length);
    } catch (error) {
      if (isCorrupt(error) && isDisposable(key)) return null;
      throw error;
    }
  }

  async #readPart(key: Buffer, file: number, offset: number, length: number): Promise<Buffer> {
    const header = ENTRY_HEADER_BYTES + key.length;
    const entry = await this.#reader.bytes(file, offset - header, header + length);
    if (key.equals(entry.subarray(ENTRY_HEADER_BYTES, header))) return entry.subarray(header);
    const reason = `the value at offset ${offset} belongs to another key`;
    throw corrupt(valueFilePath(this.#directory, file), reason);
  }

  async #readWhole(name: string): Promise<Buffer> {
    const length = /^\d+-(\d+)-[\da-f]+$/.exec(name)?.[1];
    if (length === undefined) throw corrupt(this.#directory, 'a record names no valid value file');
    const path = join(this.#directory, 'values', name);
    const value = await readRequired(path);
    if (value.length !== Number(length)) throw corrupt(path, 'the file is truncated');
    return value;
  }

  async #get(key: string): Promise<Buffer | null> {
    for await (const entries of this.#entries(key, `${key}\0`, 0)) {
      if (entries.length > 0) return entries.valueAt(0);
    }
    return null;
  }

  async *#entries(from: string, to: string, prefixBytes: number): AsyncGenerator<Entries> {
    const range = { from: latin1(from), to: latin1(to), prefixBytes };
    const logged = loggedEntries(this.#batches, range);
    for await (const entries of newestEntries(
      this.#directory,
      this.#manifest.runs,
      range,
      logged,
    )) {
      yield entries.withoutDeletions();
    }
  }
}
