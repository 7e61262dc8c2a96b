/** Reads the intact rows of a damaged backend directly from its files, which it never modifies. */

import { crc32c } from '../base/crc32c.ts';
import type { RowKey } from '../base/types.ts';
import { readNumberedLogs } from './batch-numbers.ts';
import { compareWith, type Digest, type Digests, type KeyRange, shareOfRecord } from './digests.ts';
import { nullIfCorrupt } from './errors.ts';
import { generationPath, readGeneration } from './format.ts';
import { readLogs, readManifest } from './leveldb-format/directory.ts';
import type { EntryRange } from './leveldb-format/entries.ts';
import { loggedEntries } from './leveldb-format/log.ts';
import { mergeNewest, type Run } from './leveldb-format/merge.ts';
import { remainsOf } from './leveldb-format/remains.ts';
import { parseMetadata, type StoredRecord } from './metadata.ts';
import { isIntact, Keys, latin1, type Pointer, payloadOf, pointerOf, storedKey } from './record.ts';
import { SequentialReader } from './value-reader.ts';
import { ALL_ROWS } from './view.ts';

/** A row whose record matches its checksum. */
export interface IntactRow {
  readonly key: RowKey;
  readonly record: Buffer;
  /** Set if the value is in a value file, where it may be damaged. */
  readonly pointer: Pointer | null;
}

/** The surviving rows in the key range of one digest. */
export interface DigestRange extends KeyRange {
  readonly digest: Digest;
  readonly rows: readonly IntactRow[];
  /** True if the digest confirms that no row is missing, outdated or resurrected. */
  readonly isComplete: boolean;
}

/** Reads a damaged backend's data, which is in files or, in the simulator, in memory. */
interface Source {
  readonly digests: Digests | null;
  /** Yields the intact records in a range of LevelDB keys, in order. */
  records(from: Buffer, to: Buffer): AsyncIterable<StoredRecord> | Iterable<StoredRecord>;
  /** Reads a value from its value file; `null` if it is damaged. */
  value(pointer: Pointer): Promise<Buffer | null>;
}

export class DamagedBackend {
  readonly #source: Source;

  constructor(source: Source) {
    this.#source = source;
  }

  /** Returns `null` if FORMAT, CURRENT or the MANIFEST is lost or damaged, or the format is old. */
  static async open(path: string): Promise<DamagedBackend | null> {
    try {
      const directory = generationPath(path, await readGeneration(path));
      const manifest = await readManifest(directory);
      // If damage prevents checking the logged batches by their sequence numbers, accept them all.
      // The digests will still reveal rows that are missing because a batch was lost.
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

  /** Whether the digests survived. Without them, missing rows cannot be detected. */
  get hasDigests(): boolean {
    return this.#source.digests !== null;
  }

  /** Yields intact rows in order. They may include outdated rows and compacted revisions. */
  async *rows({ from, to }: KeyRange): AsyncGenerator<IntactRow> {
    for await (const [key, record] of this.#source.records(storedKey(from), storedKey(to))) {
      yield { key: key.slice(1) as RowKey, record, pointer: pointerOf(record) };
    }
  }

  /**
   * Yields the intact rows of each digest's key range, or nothing if the digests are lost. `range`
   * must span whole buckets.
   */
  async *digestRanges(range: KeyRange = ALL_ROWS): AsyncGenerator<DigestRange> {
    const all = this.rows(range);
    try {
      let next = await all.next();
      for (const digest of this.#source.digests?.within(range) ?? []) {
        const from = digest.from;
        const to = `${digest.last}\0`;
        const rows: IntactRow[] = [];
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

  /** Returns a row's value; `null` if it is damaged. */
  async valueOf({ record, pointer }: IntactRow): Promise<Buffer | null> {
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
      const stored = entries.keyAt(at);
      const record = entries.valueAt(at);
      const key = stored.toString('latin1');
      // Skip deletions, damaged records and keys that are out of order. The order can break because
      // a deletion has no checksum, so its key may be corrupt without being noticed.
      if (entries.isDeletedAt(at) || key <= last || !isIntact(crc32c(stored), record)) continue;
      last = key;
      yield [key, record];
    }
  }
}
