/**
 * Deletes the rows of one compaction, at least as fast as new ones are written.
 *
 * etcd's hash of a compaction is computed from the rows up to its revision, so a sweep that has to
 * hash first tries to read them all. If writes outrun this scan, which waits for the disk, or if
 * the scan meets a damaged value, the sweep abandons the hash. Without a hash, it deletes rows by
 * the revisions that were trimmed from the index, and reads no large value.
 *
 * Invariant: a key's rows are deleted oldest first, so that a crash cannot revive a deleted key.
 */

import { buckets } from '../base/buckets.ts';
import type { Exclusive } from '../base/exclusive.ts';
import { limits } from '../base/limits.ts';
import type { PackedRows } from '../base/packed-rows.ts';
import { isDamage, type Rows } from '../base/ports.ts';
import type { Revision, RowKey } from '../base/types.ts';
import type { Hasher } from './hash.ts';
import type { KeptRecords } from './kept-records.ts';
import { firstRowOf, recordRowKey, tombstoneRowKey } from './record.ts';

export interface SweepDeps {
  readonly rows: Rows;
  /** The lock that prevents rows from being deleted while HashKV reads them. */
  readonly exclusive: Exclusive;
  readonly batchRowsMax: number;
  readonly yieldToLoop: () => Promise<void>;
}

/** Controls a sweep. Once the signal aborts, the sweep's next batch rejects with its reason. */
interface Run {
  readonly pause: () => Promise<void>;
  readonly signal: AbortSignal;
  readonly progress?: { batchCompacted(): void };
}

/** A sweep need not keep pace until this many bytes have been written since it was scheduled. */
const HEAD_START_BYTES = 2 * 1024 * 1024;
const HEAD_START_BYTES_PER_KEY = 16;
/** A sweep counts as lagging unless it processes this many times as much data as is written. */
const LEAD = 4;
/**
 * A lagging sweep catches up by processing this many rows per row written since its last step,
 * without yielding. A fixed share of the event loop's time would not be enough, because deleting a
 * flushed row needs a lookup, and takes longer than writing one.
 */
const CATCH_UP_FACTOR = 2;
/** The most rows that a sweep processes in order to catch up, without yielding. */
const CATCH_UP_ROWS_MAX = 10 * limits.stepKeysMax;

export class Sweep {
  rowsDeleted = 0;
  readonly #deps: SweepDeps;
  readonly #headStartBytes: number;
  readonly #written = { rows: 0, bytes: 0 };
  readonly #seen = { rows: 0, bytes: 0 };
  #batchRows = 0;
  /** The value of `#written.rows` at the previous step, or `null` before the first step. */
  #writtenAtLastStep: number | null = null;
  /** How many more rows the sweep must process without yielding, to catch up with the writes. */
  #catchUpRows = 0;
  /** Key of the last row that a scan has processed. `byIndex` skips rows up to it. */
  #lastRow = '';
  #onOutrun: (() => void) | null = null;

  constructor(deps: SweepDeps, keys: number) {
    this.#deps = deps;
    this.#headStartBytes = HEAD_START_BYTES + keys * HEAD_START_BYTES_PER_KEY;
  }

  wrote(rows: number, bytes: number): void {
    this.#written.rows += rows;
    this.#written.bytes += bytes;
    if (this.#isOutrun) this.#onOutrun?.();
  }

  get #isOutrun(): boolean {
    return this.#written.bytes > this.#headStartBytes + this.#seen.bytes / LEAD;
  }

  get #isBehind(): boolean {
    const { rows, bytes } = this.#written;
    return bytes > HEAD_START_BYTES && this.#seen.rows < LEAD * rows;
  }

  /**
   * Hashes the rows up to `revision`, and deletes those not in `kept`. Returns false if writes
   * outran the scan or a row is damaged. The caller then deletes the rest with `byIndex`.
   */
  async hashing(revision: Revision, kept: KeptRecords, hasher: Hasher, run: Run): Promise<boolean> {
    if (this.#isOutrun) return false;
    const steps = this.#deps.rows.walk({ ...upTo(revision), isTransient: true });
    const outrun = new Promise<null>((resolve) => {
      this.#onOutrun = () => resolve(null);
    });
    let isReading = false;
    try {
      for (;;) {
        const step = await Promise.race([outrun, steps.next()]);
        isReading = step === null;
        if (step === null) return false;
        if (step.done === true) break;
        await this.#sweep(step.value, kept, hasher, run);
      }
    } catch (error) {
      if (isDamage(error)) return false;
      throw error;
    } finally {
      const closing = steps.return(undefined);
      // If a read is in flight, closing would wait for it. Its result is not needed, so move on.
      if (isReading) closing.catch(() => {});
      else await closing;
    }
    run.progress?.batchCompacted();
    return true;
  }

  /**
   * Deletes the compacted rows, which it finds by a backend scan that skips large values. A
   * compaction that was interrupted needs this, because it may have trimmed them from the index.
   */
  async byOutlines(revision: Revision, kept: KeptRecords, run: Run): Promise<void> {
    for await (const step of this.#deps.rows.walk({ ...upTo(revision), outlines: true })) {
      await this.#sweep(step, kept, null, run);
    }
    run.progress?.batchCompacted();
  }

  /** Deletes the rows of the `dropped` revisions, encoded as in `KeyEntry.history`. */
  async byIndex(dropped: readonly Float64Array[], run: Run): Promise<void> {
    const { rows, yieldToLoop } = this.#deps;
    for (const revisions of dropped) {
      await this.#inBatches(revisions.length / 2, run, yieldToLoop, (from, to) => {
        for (let at = from; at < to; at++) {
          const main = revisions[2 * at] as number;
          const sub = revisions[2 * at + 1] as number;
          const key = (sub % 2 === 1 ? tombstoneRowKey : recordRowKey)(main, Math.floor(sub / 2));
          if (key <= this.#lastRow) continue;
          rows.delete(key);
          this.rowsDeleted++;
        }
      });
    }
    run.progress?.batchCompacted();
  }

  /**
   * Deletes the rows of `step` that are not in `kept`. The rows cannot have changed since they were
   * read, because only a compaction changes existing rows of bucket `key`.
   */
  async #sweep(step: PackedRows, kept: KeptRecords, hasher: Hasher | null, run: Run) {
    const { rows, yieldToLoop } = this.#deps;
    await this.#inBatches(step.length, run, hasher === null ? yieldToLoop : null, (from, to) => {
      const part = step.part(from, to);
      hasher?.add(part);
      for (let at = 0; at < part.length; at++) {
        if (kept.has(part, at)) continue;
        // Passing the value saves `delete` a lookup, but only a hashing scan reads every value.
        rows.delete(part.keyAt(at), hasher === null ? undefined : part.valueAt(at));
        this.rowsDeleted++;
      }
      this.#seen.bytes += part.end - part.start;
      this.#lastRow = part.keyAt(part.length - 1);
    });
  }

  /**
   * Runs `work` over `length` rows in batches, and pauses after each full batch unless the sweep
   * lags. If `work` is slow, pass `yieldToLoop` to yield within a batch as well.
   */
  async #inBatches(
    length: number,
    run: Run,
    yieldToLoop: (() => Promise<void>) | null,
    work: (from: number, to: number) => void,
  ): Promise<void> {
    const { exclusive, batchRowsMax } = this.#deps;
    const stepRowsMax = yieldToLoop === null ? batchRowsMax : limits.stepKeysMax;
    for (let at = 0; at < length;) {
      run.signal.throwIfAborted();
      const count = Math.min(length - at, batchRowsMax - this.#batchRows, stepRowsMax);
      await exclusive.run(async () => work(at, at + count));
      at += count;
      this.#countStep(count);
      const isCatchingUp = this.#isBehind && this.#catchUpRows > 0;
      if (yieldToLoop !== null && !isCatchingUp) await yieldToLoop();
      // etcd: pauses only after a full batch, so a small compaction finishes, and has its hash,
      // right after it is requested.
      if (this.#batchRows < batchRowsMax) continue;
      this.#batchRows = 0;
      run.progress?.batchCompacted();
      if (!isCatchingUp) await (this.#isBehind ? this.#deps.yieldToLoop() : run.pause());
    }
  }

  #countStep(rows: number): void {
    this.#seen.rows += rows;
    this.#batchRows += rows;
    const written = this.#written.rows - (this.#writtenAtLastStep ?? this.#written.rows);
    this.#writtenAtLastStep = this.#written.rows;
    if (written > 0) this.#catchUpRows = Math.min(CATCH_UP_FACTOR * written, CATCH_UP_ROWS_MAX);
    this.#catchUpRows -= rows;
  }
}

function upTo(revision: Revision): { readonly from: RowKey; readonly to: RowKey } {
  return { from: buckets.key.letter as RowKey, to: firstRowOf(revision + 1) };
}
