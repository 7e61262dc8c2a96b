/**
 * One atomic write of rows, their value files and the metadata. The in-memory metadata is updated
 * before the commit, so the database accepts no more writes after a batch fails.
 */

import { crc32c } from '../base/crc32c.ts';
import { limits } from '../base/limits.ts';
import type { RowWrite } from '../base/ports.ts';
import { yieldToLoop } from '../platform/clock.ts';
import { type EngineError, isCorrupt } from './errors.ts';
import type { Level, LevelBatch } from './level.ts';
import { type Metadata, metadataChanges } from './metadata.ts';
import {
  checksumOf,
  contentOf,
  encodePointer,
  encodeRecord,
  isDisposable,
  Keys,
  latin1,
  outlineOf,
  POINTER,
  pointerOf,
  storedKey,
  verifyRecord,
} from './record.ts';
import { keysIn, type ValueFile } from './value-files.ts';
import { SequentialReader } from './value-reader.ts';

/**
 * How much work a batch does between yields: a few milliseconds' worth. A small row counts as 1.
 */
const WORK_PER_TURN = 2048;
const WORK_PER_TURN_MAX = 4 * WORK_PER_TURN;
const LOOKUP_WORK = 10;

export class Batch {
  readonly #level: Level;
  readonly #metadata: Metadata;
  readonly #chain: LevelBatch;
  /**
   * The uncommitted record (`null` for a deletion) of each key that may occur again in this batch.
   * A second write of the key needs the record that it replaces, which is not in LevelDB yet.
   */
  readonly #written = new Map<string, Buffer | null>();
  #work = 0;
  #turnEnd = WORK_PER_TURN;

  constructor(level: Level, metadata: Metadata) {
    this.#level = level;
    this.#metadata = metadata;
    this.#chain = level.batch();
  }

  async add(rows: Iterable<RowWrite>): Promise<void> {
    for (const { key, value, hadLarge = true, checksum } of rows) {
      if (this.#mustWait()) await this.#wait();
      const record = this.#set(key, value, hadLarge ? undefined : checksum);
      if (hadLarge) this.#written.set(key, record);
    }
  }

  /** Moves the live values out of a file. Returns the corruption error if data was lost. */
  async collect(file: ValueFile): Promise<EngineError | null> {
    const reader = new SequentialReader(this.#level.path);
    /** The row being moved, so that damage can be attributed to it. Null between rows. */
    let key: string | null = null;
    file.isCollected = true;
    try {
      for await (const stored of keysIn(file, reader)) {
        if (this.#mustWait()) await this.#wait();
        if (stored.toString('latin1', 0, 1) !== Keys.ROW) continue;
        key = stored.toString('latin1', 1);
        const record = this.#current(key, stored, crc32c(stored));
        const pointer = record === null ? null : pointerOf(record);
        if (pointer?.file === file.number) {
          this.#written.set(key, record);
          this.#written.set(key, this.#set(key, await reader.value(pointer)));
        }
        key = null;
      }
      return null;
    } catch (error) {
      if (!isCorrupt(error)) throw error;
      // Stop at the damage, and keep the file for the values that have not been moved yet.
      return key === null || isDisposable(key) ? null : error;
    }
  }

  /**
   * Writes deletion markers at both ends of the key space. The table that holds them overlaps all
   * other tables, so the next full compaction rewrites every table.
   */
  spanAllKeys(): void {
    this.#chain.del(latin1(Keys.START)).del(latin1(Keys.END));
  }

  async commit(): Promise<void> {
    await this.#metadata.values.sync();
    for (const [key, record] of metadataChanges(this.#metadata)) {
      if (record === null) this.#chain.del(key);
      else this.#chain.put(key, record);
    }
    await this.#level.write(this.#chain);
    await this.#metadata.values.removeUnused();
  }

  /**
   * Puts or deletes a row. When deleting a row with an inline value, the caller may pass its
   * record's checksum as `deleted`, which saves looking the record up.
   */
  #set(key: string, value: Uint8Array | null, deleted?: number): Buffer | null {
    const { digests, values } = this.#metadata;
    const stored = storedKey(key);
    const keySum = crc32c(stored);
    this.#work += 1 + ((value?.length ?? 0) >>> 10);
    if (deleted !== undefined) digests.remove(key, keySum, deleted, deleted);
    else if (digests.mayHave(key)) this.#release(key, stored, keySum);
    if (value === null) {
      this.#chain.del(stored);
      return null;
    }
    const record =
      value.length < limits.largeValueBytesMin
        ? encodeRecord(keySum, value)
        : encodeRecord(
            keySum,
            Buffer.concat([outlineOf(key, value), encodePointer(values.append(stored, value))]),
            POINTER,
          );
    digests.add(key, keySum, record);
    this.#chain.put(stored, record);
    return record;
  }

  /** Subtracts a key's current record from the digests and the value file accounting. */
  #release(key: string, stored: Buffer, keySum: number): void {
    const record = this.#current(key, stored, keySum);
    if (record === null) return;
    const pointer = pointerOf(record);
    if (pointer !== null) this.#metadata.values.release(stored, pointer);
    this.#metadata.digests.remove(key, keySum, checksumOf(record), contentOf(keySum, record));
  }

  #current(key: string, stored: Buffer, keySum: number): Buffer | null {
    const written = this.#written.get(key);
    if (written !== undefined) return written;
    this.#work += LOOKUP_WORK;
    const record = this.#level.get(stored) ?? null;
    if (record !== null) verifyRecord(this.#level.path, keySum, record);
    return record;
  }

  #mustWait(): boolean {
    return this.#work >= this.#turnEnd || this.#metadata.values.needsDrain;
  }

  async #wait(): Promise<void> {
    const { values } = this.#metadata;
    await (values.needsDrain ? values.drain() : yieldToLoop());
    // Yield less often as the batch grows. On a busy member each yield takes long, and a large
    // batch that yielded often would fall behind the incoming writes.
    const step = Math.min(WORK_PER_TURN_MAX, Math.max(WORK_PER_TURN, this.#work >>> 2));
    this.#turnEnd = this.#work + step;
  }
}
