/** Reads the intact rows of a damaged backend from its files, without LevelDB or any change. */

import { crc32c } from '../base/bytes.ts';
import type { RowKey } from '../base/types.ts';
import { readNumberedLogs } from './batch-numbers.ts';
import { compareWith, type Digest, type Digests, type KeyRange, shareOfRecord } from './digests.ts';
import { nullIfCorrupt } from './errors.ts';
import { generationPath, readGeneration } from './format.ts';
import { readLogs, readManifest } from './level-files.ts';
import { loggedEntries } from './level-log.ts';
import { remainsOf } from './level-remains.ts';
import { type EntryRange, mergeNewest, type Run } from './level-tables.ts';
import { parseMetadata, type StoredRecord } from './metadata.ts';
import { isIntact, Keys, latin1, type Pointer, payloadOf, pointerOf, storedKey } from './record.ts';
import { SequentialReader } from './value-reader.ts';
import { ALL_ROWS } from './view.ts';

/** A row whose record matches its checksum. */
export interface Remnant {
  readonly key: RowKey;
  readonly record: Buffer;
  /** Set if the value is in a value file, where it may be damaged. */
  readonly pointer: Pointer | null;
}

/** The rows of one digest. */
export interface Stretch extends KeyRange {
  readonly digest: Digest;
  readonly rows: readonly Remnant[];
  /** No row is missing, outdated or resurrected. */
  readonly isComplete: boolean;
}

/** Where the remains are: in files, or in the simulator's memory. */
interface Source {
  readonly digests: Digests | null;
  /** The intact ones in a range of LevelDB keys, in order. */
  records(from: Buffer, to: Buffer): AsyncIterable<StoredRecord> | Iterable<StoredRecord>;
  /** `null` if it is damaged. */
  value(pointer: Pointer): Promise<Buffer | null>;
}

export class DamagedBackend {
  readonly #source: Source;

  constructor(source: Source) {
    this.#source = source;
  }

  /** `null` if the files that list its tables are lost, or it has an older format. */
  static async open(path: string): Promise<DamagedBackend | null> {
    try {
      const directory = generationPath(path, await readGeneration(path));
      const manifest = await readManifest(directory);
      // Without batch numbers, a gap in the logs still shows in the digests.
      const { batches } =
        (await readNumberedLogs(directory, manifest).catch(nullIfCorrupt)) ??
        (await readLogs(directory, manifest, () => true));
      const records: Source['records'] = (from, to) =>
        intactRecords(directory, manifest.runs, batches, { from, to, prefixBytes: 0 });
      const metadata: StoredRecord[] = [];
      for await (const one of records(latin1(Keys.DIGEST), latin1(Keys.END))) metadata.push(one);
      const values = new SequentialReader(directory);
      return new DamagedBackend({
        digests: parseMetadata(metadata)?.digests ?? null,
        records,
        value: (pointer) => values.value(pointer).catch(nullIfCorrupt),
      });
    } catch (error) {
      return nullIfCorrupt(error);
    }
  }

  /** Without them, nothing tells which rows are missing. */
  get hasDigests(): boolean {
    return this.#source.digests !== null;
  }

  /** In order. Rows of bucket `key` may have been compacted, and others may be outdated. */
  async *rows({ from, to }: KeyRange): AsyncGenerator<Remnant> {
    for await (const [key, record] of this.#source.records(storedKey(from), storedKey(to))) {
      yield { key: key.slice(1) as RowKey, record, pointer: pointerOf(record) };
    }
  }

  /** Those of whole buckets. None without digests. */
  async *stretches(range: KeyRange = ALL_ROWS): AsyncGenerator<Stretch> {
    const all = this.rows(range);
    try {
      let next = await all.next();
      for (const digest of this.#source.digests?.within(range) ?? []) {
        const [from, to] = [digest.from, `${digest.last}\0`];
        const rows: Remnant[] = [];
        for (; next.done !== true && next.value.key < to; next = await all.next()) {
          if (next.value.key >= from) rows.push(next.value);
        }
        const isComplete = compareWith(digest, rows.map(shareOfRecord)) !== 'other rows';
        yield { from, to, digest, rows, isComplete };
      }
    } finally {
      await all.return(undefined);
    }
  }

  /** `null` if it is damaged. */
  async valueOf({ record, pointer }: Remnant): Promise<Buffer | null> {
    return pointer === null ? payloadOf(record) : this.#source.value(pointer);
  }
}

async function* intactRecords(
  directory: string,
  runs: readonly Run[],
  batches: readonly Buffer[],
  range: EntryRange,
): AsyncGenerator<StoredRecord> {
  const tables = runs.map((run) => remainsOf(directory, run, range));
  let last = '';
  for await (const entries of mergeNewest([...tables, loggedEntries(batches, range)])) {
    for (let at = 0; at < entries.length; at++) {
      const [stored, record] = [entries.keyAt(at), entries.valueAt(at)];
      const key = stored.toString('latin1');
      // The key of a damaged deletion can upset the order.
      if (entries.isDeletedAt(at) || key <= last || !isIntact(crc32c(stored), record)) continue;
      last = key;
      yield [key, record];
    }
  }
}
