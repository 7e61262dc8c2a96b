/** Reads the intact rows of a damaged backend from its files, without LevelDB or any change. */

import { crc32c } from '../base/bytes.ts';
import type { RowKey } from '../base/types.ts';
import { readNumberedLogs } from './batch-numbers.ts';
import { type Digest, Digests, decodeDigest, isWriteOnce, type KeyRange } from './digests.ts';
import { nullIfCorrupt } from './errors.ts';
import { generationPath, readGeneration } from './format.ts';
import { readLogs, readManifest } from './level-files.ts';
import { loggedEntries } from './level-log.ts';
import { remainsOf } from './level-remains.ts';
import { mergeNewest, type Run } from './level-tables.ts';
import {
  checksumOf,
  isIntact,
  Keys,
  latin1,
  type Pointer,
  payloadOf,
  pointerOf,
  storedKey,
} from './record.ts';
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

export class DamagedBackend {
  readonly #directory: string;
  readonly #runs: readonly Run[];
  readonly #batches: readonly Buffer[];
  readonly #values: SequentialReader;
  #digests: Digests | null = null;

  private constructor(directory: string, runs: readonly Run[], batches: readonly Buffer[]) {
    this.#directory = directory;
    this.#runs = runs;
    this.#batches = batches;
    this.#values = new SequentialReader(directory);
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
      const backend = new DamagedBackend(directory, manifest.runs, batches);
      backend.#digests = await backend.#readDigests();
      return backend;
    } catch (error) {
      return nullIfCorrupt(error);
    }
  }

  /** Without them, nothing tells which rows are missing. */
  get hasDigests(): boolean {
    return this.#digests !== null;
  }

  /** In order. Rows of bucket `key` may have been compacted, and others may be outdated. */
  async *rows({ from, to }: KeyRange): AsyncGenerator<Remnant> {
    for await (const [key, record] of this.#records(storedKey(from), storedKey(to))) {
      yield { key: key.slice(1) as RowKey, record, pointer: pointerOf(record) };
    }
  }

  /** Those of whole buckets. None without digests. */
  async *stretches(range: KeyRange = ALL_ROWS): AsyncGenerator<Stretch> {
    const all = this.rows(range);
    try {
      let next = await all.next();
      for (const digest of this.#digests?.within(range) ?? []) {
        const [from, to] = [digest.from, `${digest.last}\0`];
        const rows: Remnant[] = [];
        for (; next.done !== true && next.value.key < to; next = await all.next()) {
          if (next.value.key >= from) rows.push(next.value);
        }
        yield { from, to, digest, rows, isComplete: addsUp(digest, rows) };
      }
    } finally {
      await all.return(undefined);
    }
  }

  /** `null` if it is damaged. */
  async valueOf({ record, pointer }: Remnant): Promise<Buffer | null> {
    return pointer === null ? payloadOf(record) : this.#values.value(pointer).catch(nullIfCorrupt);
  }

  async #readDigests(): Promise<Digests | null> {
    const list: Digest[] = [];
    let total: number | null = null;
    for await (const [key, record] of this.#records(latin1(Keys.DIGEST), latin1(Keys.BATCH))) {
      if (key === Keys.HEAD) total = JSON.parse(payloadOf(record).toString()).total;
      else list.push(decodeDigest(key.slice(1), payloadOf(record)));
    }
    const digests = new Digests(list);
    return digests.total === total ? digests : null;
  }

  async *#records(from: Buffer, to: Buffer): AsyncGenerator<readonly [string, Buffer]> {
    const range = { from, to, prefixBytes: 0 };
    const tables = this.#runs.map((run) => remainsOf(this.#directory, run, range));
    let last = '';
    for await (const entries of mergeNewest([...tables, loggedEntries(this.#batches, range)])) {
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
}

/** Whether these are exactly the rows that the digest stands for. */
export function addsUp(digest: Digest, rows: readonly Omit<Remnant, 'pointer'>[]): boolean {
  let sum = 0;
  for (const { key, record } of rows) {
    sum = (sum + (isWriteOnce(key) ? crc32c(storedKey(key)) : checksumOf(record))) >>> 0;
  }
  return rows.length === digest.count && sum === digest.sum;
}
