/**
 * Physical compaction: forgetting, in the background, what a compaction has made unreachable. The
 * logical effect took place when the entry was applied; nothing here changes an answer.
 *
 * A job waits for reads that have begun before it. Then it trims the index and deletes rows
 * (`sweep.ts`). Afterwards it notes the finished revision, so that a job that was interrupted is
 * done again from the beginning.
 *
 * Invariant: jobs run one after the other in the order of their revisions; at most two wait, since
 * a later one makes one that has not begun superfluous.
 */

import { metaRows } from '../base/buckets.ts';
import { limits } from '../base/limits.ts';
import { EMPTY_KEY, type Key, type Revision } from '../base/types.ts';
import { type CompactionHashes, Hasher } from './hash.ts';
import { KeptRecords } from './kept-records.ts';
import { compactEntry, knows, mainAt, subAt } from './key-index.ts';
import { encodeRevisionMark } from './record.ts';
import { Sweep, type SweepDeps } from './sweep.ts';
import type { Tree } from './tree.ts';

export interface CompactionJob {
  readonly revision: Revision;
  /** The compact revision before; -1 if none. */
  readonly previous: Revision;
  /** It was interrupted, so the index may no longer know all the rows to delete. */
  readonly isResumed: boolean;
}

interface Scheduled extends CompactionJob {
  /** Whether the compaction before had finished, so that the hash covers exactly what it should. */
  readonly keepHash: boolean;
  readonly sweep: Sweep;
}

export interface CompactorDeps extends SweepDeps {
  readonly tree: Tree;
  readonly hashes: CompactionHashes;
}

export interface CompactionRun {
  /** Waits between two batches of rows (etcd: --compaction-sleep-interval). */
  readonly pause: () => Promise<void>;
  /** Stops between two batches; the job begins anew at the next run. */
  readonly signal: AbortSignal;
  readonly progress?: CompactionProgress;
}

/** What happens while a job is carried out, for whoever measures it. */
export interface CompactionProgress {
  began(revision: Revision): void;
  indexTrimmed(): void;
  /** A batch of rows was looked at, or what was left for the last one. */
  rowsSeen(): void;
  finished(job: FinishedCompaction): void;
}

export interface FinishedCompaction {
  readonly revision: Revision;
  readonly rowsDeleted: number;
  /** Of the rows that were there, before any was deleted; `null` if it is unavailable. */
  readonly hash: number | null;
  /** False when the compaction before had not finished, or this one was interrupted. */
  readonly hashKept: boolean;
}

interface Waiter {
  readonly revision: Revision;
  readonly resolve: () => void;
}

export class Compactor {
  readonly #deps: CompactorDeps;
  readonly #jobs: Scheduled[] = [];
  readonly #waiters = new Set<Waiter>();
  /** What long reads look at. */
  readonly #held = new Set<{ readonly revision: Revision }>();
  #onLetGo: (() => void) | null = null;
  #finished: Revision;
  #begun: Revision;
  #running: Promise<void> | null = null;

  constructor(deps: CompactorDeps, finished: Revision) {
    this.#deps = deps;
    this.#finished = finished;
    this.#begun = finished;
  }

  /** What is visible below is being deleted, or is gone. */
  get begun(): Revision {
    return this.#begun;
  }

  /** -1 if none. */
  get finished(): Revision {
    return this.#finished;
  }

  get pending(): boolean {
    return this.#jobs.length > 0;
  }

  schedule(job: CompactionJob): void {
    const superfluous = this.#jobs.length > 1 ? this.#jobs.pop() : undefined;
    const keepHash = !job.isResumed && this.#finished === job.previous;
    const sweep = superfluous?.sweep ?? new Sweep(this.#deps, this.#deps.tree.size);
    this.#jobs.push({ ...job, keepHash, sweep });
  }

  /** Jobs keep pace with what is written while they wait or run. */
  wrote(rows: number, bytes: number): void {
    for (const { sweep } of this.#jobs) sweep.wrote(rows, bytes);
  }

  /** Runs all jobs, including those scheduled meanwhile. A second call joins the first. */
  run(options: CompactionRun): Promise<void> {
    this.#running ??= this.#runAll(options).finally(() => {
      this.#running = null;
    });
    return this.#running;
  }

  /** Resolves when everything up to a compacted revision is deleted; rejects when aborted. */
  whenFinished(revision: Revision, signal: AbortSignal): Promise<void> {
    if (this.#finished >= revision) return Promise.resolve();
    return new Promise((resolve, reject) => {
      const onAbort = () => {
        this.#waiters.delete(waiter);
        reject(signal.reason);
      };
      const waiter: Waiter = {
        revision,
        resolve: () => {
          signal.removeEventListener('abort', onAbort);
          resolve();
        },
      };
      if (signal.aborted) {
        reject(signal.reason);
        return;
      }
      signal.addEventListener('abort', onAbort, { once: true });
      this.#waiters.add(waiter);
    });
  }

  /**
   * Until what is returned is called, nothing is deleted that a reader at `revision` sees. A
   * compaction takes effect at once all the same, for those who ask later.
   */
  hold(revision: Revision): () => void {
    const held = { revision };
    this.#held.add(held);
    return () => {
      this.#held.delete(held);
      this.#onLetGo?.();
    };
  }

  /** Resolves when nothing below `revision` is held, or the signal is aborted. */
  #whenFree(revision: Revision, signal: AbortSignal): Promise<void> {
    return new Promise((resolve) => {
      const look = (): void => {
        if (!signal.aborted && this.#isHeldBelow(revision)) return;
        this.#onLetGo = null;
        signal.removeEventListener('abort', look);
        resolve();
      };
      this.#onLetGo = look;
      signal.addEventListener('abort', look);
      look();
    });
  }

  #isHeldBelow(revision: Revision): boolean {
    for (const held of this.#held) if (held.revision < revision) return true;
    return false;
  }

  async #runAll(run: CompactionRun): Promise<void> {
    const { signal, progress } = run;
    for (let job = this.#jobs[0]; job !== undefined && !signal.aborted; job = this.#jobs[0]) {
      await this.#whenFree(job.revision, signal);
      if (signal.aborted) return;
      const { revision, keepHash: hashKept, sweep } = job;
      this.#begun = revision;
      // In case it does not come to its end.
      this.#jobs[0] = { ...job, isResumed: true, keepHash: false };
      progress?.began(revision);
      const hash = await this.#carryOut(job, run).catch((error: unknown) => {
        if (signal.aborted && error === signal.reason) return undefined;
        throw error;
      });
      if (hash === undefined) return;
      this.#finish(job, hash);
      progress?.finished({ revision, rowsDeleted: sweep.rowsDeleted, hash, hashKept });
    }
  }

  /** Resolves with the hash, if there is one. */
  async #carryOut(job: Scheduled, run: CompactionRun): Promise<number | null> {
    const { tree, breathe } = this.#deps;
    const { revision, sweep } = job;
    const kept = new KeptRecords(tree.size, revision, (main, sub, key) => {
      const entry = tree.get(key);
      return entry !== null && knows(entry, main, sub);
    });
    const dropped: Float64Array[] = [];
    const isAnyKept = await trimIndex(tree, revision, breathe, {
      kept,
      dropped,
      signal: run.signal,
    });
    run.progress?.indexTrimmed();
    run.signal.throwIfAborted();
    if (job.isResumed) {
      await sweep.byOutlines(revision, kept, run);
      return null;
    }
    const hasher = new Hasher({ compactRevision: job.previous, kept: isAnyKept ? kept : null });
    if (job.keepHash && (await sweep.hashing(revision, kept, hasher, run))) return hasher.sum();
    await sweep.byIndex(dropped, run);
    return null;
  }

  #finish({ revision, previous }: CompactionJob, hash: number | null): void {
    const { rows, hashes } = this.#deps;
    rows.put(metaRows.finishedCompactRev, encodeRevisionMark(revision));
    if (hash !== null) hashes.add({ hash, revision, compactRevision: previous });
    this.#jobs.shift();
    this.#finishedAt(revision);
  }

  #finishedAt(revision: Revision): void {
    this.#finished = revision;
    for (const waiter of this.#waiters) {
      if (waiter.revision > revision) continue;
      this.#waiters.delete(waiter);
      waiter.resolve();
    }
  }
}

interface TrimNotes {
  /** The records at or below the revision that survive. */
  readonly kept: Pick<KeptRecords, 'add'>;
  /** Those that do not, in the form of `KeyEntry.history`. */
  readonly dropped: Float64Array[];
  readonly signal: AbortSignal;
}

/** Forgets what a compaction makes unreachable. Whether a record at or below it survives. */
export async function trimIndex(
  tree: Tree,
  revision: Revision,
  breathe: () => Promise<void>,
  notes?: TrimNotes,
): Promise<boolean> {
  let from: Key | null = EMPTY_KEY;
  let kept = false;
  while (from !== null && notes?.signal.aborted !== true) {
    const empty: Key[] = [];
    const dropped: number[] = [];
    let left: number = limits.stepKeysMax;
    let next: Key | null = null;
    tree.scan(from, null, (entry) => {
      if (left-- === 0) {
        next = entry.key;
        return false;
      }
      const compacted = compactEntry(entry, revision, notes && dropped);
      if (compacted === 'empty') empty.push(entry.key);
      else if (compacted === 'kept') {
        kept = true;
        notes?.kept.add(mainAt(entry, 0), subAt(entry, 0));
      }
      return true;
    });
    for (const key of empty) tree.delete(key);
    if (dropped.length > 0) notes?.dropped.push(Float64Array.from(dropped));
    from = next;
    await breathe();
  }
  return kept;
}
