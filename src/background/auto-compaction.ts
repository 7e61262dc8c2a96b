/**
 * Auto-compaction (etcd's `v3compactor`): the leader compacts revisions older than a period, or
 * more than a number of revisions back. Every member samples the revision, so that a new leader can
 * continue; a restart loses the samples.
 *
 * It has no timer. The caller drives `tick`, which catches up on steps that fell between ticks.
 */

import { EtcdError, errors } from '../base/errors.ts';
import type { Revision } from '../base/types.ts';
import type { Compaction } from '../config/start.ts';
import { goDuration } from '../go-forms/duration.ts';
import type { Log, LogFields } from '../log/log.ts';

interface AutoCompactionDeps {
  readonly isLeader: () => boolean;
  readonly revision: () => Revision;
  /** Proposes a compaction; rejects if it fails. */
  readonly compact: (revision: Revision) => Promise<unknown>;
  readonly monotonic: () => number;
  readonly log: Log;
}

/** A running auto-compactor. Its times are monotonic milliseconds. */
export interface AutoCompaction {
  /** Resolves when the compaction that this tick started, if any, has finished. */
  tick(nowMs: number): Promise<void>;
}

/** The policy of a compaction mode: how often to check (a step), and which revision to compact. */
interface Schedule {
  readonly mode: 'periodic' | 'revision';
  readonly intervalMs: number;
  /** The most missed checks that are made up for after a long gap between calls of `tick`. */
  readonly stepsKept: number;
  /** Samples the store's revision, at startup and after each check for a due compaction. */
  record(revision: Revision): void;
  /** The revision to compact to now, or `null` if no compaction is due. */
  target(nowMs: number, revision: Revision): Revision | null;
  /** Called when a compaction starts. */
  started(): void;
  succeeded(nowMs: number, revision: Revision): void;
  readonly fields: LogFields;
}

const HOUR_MS = 3_600_000;
const NS_PER_MS = 1_000_000;
/** etcd: the number of revision samples per retention period, or per hour if that is shorter. */
const STEPS = 10;
/** etcd: the interval between checks in revision mode. */
const REVISION_INTERVAL_MS = 300_000;

/** Creates the auto-compactor for the configured mode, or returns `null` if the mode is `off`. */
export function startAutoCompaction(
  compaction: Compaction,
  deps: AutoCompactionDeps,
): AutoCompaction | null {
  switch (compaction.mode) {
    case 'off':
      return null;
    case 'periodic':
      return new Compactions(new Periodic(compaction.periodMs, deps.monotonic()), deps);
    case 'revision':
      return new Compactions(new ByRevision(compaction.revisions), deps);
  }
}

/**
 * Retains the revisions of the last `periodMs`. The first compaction runs one period after startup,
 * and later ones every period or every hour, whichever is shorter.
 */
class Periodic implements Schedule {
  readonly mode = 'periodic';
  readonly intervalMs: number;
  readonly stepsKept: number;
  readonly fields: LogFields;
  readonly #periodMs: number;
  /** The sampled revisions, oldest first. In a full list, the first is one retention period old. */
  readonly #revisions: Revision[] = [];
  #baseMs: number;
  #lastSuccessMs: number;
  #lastRevision: Revision = 0;

  constructor(periodMs: number, nowMs: number) {
    const spanNs = Math.round(Math.min(periodMs, HOUR_MS) * NS_PER_MS);
    const intervalNs = Math.max(1, Math.floor(spanNs / STEPS));
    this.#periodMs = periodMs;
    this.intervalMs = intervalNs / NS_PER_MS;
    this.stepsKept = Math.floor(Math.round(periodMs * NS_PER_MS) / intervalNs) + 1;
    this.fields = { 'compact-period': goDuration(periodMs) };
    this.#baseMs = periodMs;
    this.#lastSuccessMs = nowMs;
  }

  record(revision: Revision): void {
    this.#revisions.push(revision);
    if (this.#revisions.length > this.stepsKept) this.#revisions.shift();
  }

  target(nowMs: number): Revision | null {
    const revision = this.#revisions[0] ?? 0;
    const early = nowMs - this.#lastSuccessMs < this.#baseMs;
    return early || revision === this.#lastRevision ? null : revision;
  }

  started(): void {
    this.#baseMs = Math.min(this.#periodMs, HOUR_MS);
  }

  succeeded(nowMs: number, revision: Revision): void {
    this.#lastRevision = revision;
    this.#lastSuccessMs = nowMs;
  }
}

/** Retains a fixed number of revisions. */
class ByRevision implements Schedule {
  readonly mode = 'revision';
  readonly intervalMs = REVISION_INTERVAL_MS;
  readonly stepsKept = 1;
  readonly fields: LogFields;
  readonly #retention: number;
  #lastRevision: Revision = 0;

  constructor(retention: number) {
    this.#retention = retention;
    this.fields = { 'revision-compaction-retention': retention };
  }

  record(): void {}

  target(_nowMs: number, current: Revision): Revision | null {
    const revision = current - this.#retention;
    return revision <= 0 || revision === this.#lastRevision ? null : revision;
  }

  started(): void {}

  succeeded(_nowMs: number, revision: Revision): void {
    this.#lastRevision = revision;
  }
}

class Compactions implements AutoCompaction {
  readonly #schedule: Schedule;
  readonly #deps: AutoCompactionDeps;
  #dueMs: number;
  #isCompacting = false;

  constructor(schedule: Schedule, deps: AutoCompactionDeps) {
    this.#schedule = schedule;
    this.#deps = deps;
    this.#dueMs = deps.monotonic() + schedule.intervalMs;
    schedule.record(deps.revision());
  }

  async tick(nowMs: number): Promise<void> {
    const { intervalMs, stepsKept } = this.#schedule;
    this.#dueMs = Math.max(this.#dueMs, nowMs - intervalMs * stepsKept);
    while (!this.#isCompacting && this.#dueMs <= nowMs) {
      this.#dueMs += intervalMs;
      await this.#step(nowMs);
    }
  }

  async #step(nowMs: number): Promise<void> {
    const { isLeader, revision } = this.#deps;
    const target = isLeader() ? this.#schedule.target(nowMs, revision()) : null;
    if (target === null) {
      this.#schedule.record(revision());
      return;
    }
    this.#isCompacting = true;
    try {
      await this.#compact(target);
    } finally {
      // etcd: the next check is due one full interval after the compaction ends.
      this.#isCompacting = false;
      this.#dueMs = this.#deps.monotonic() + this.#schedule.intervalMs;
      this.#schedule.record(revision());
    }
  }

  async #compact(revision: Revision): Promise<void> {
    const { compact, monotonic, log } = this.#deps;
    const { mode, fields, intervalMs } = this.#schedule;
    const known = { revision, ...fields };
    log.info(`starting auto ${mode} compaction`, known);
    this.#schedule.started();
    const startedMs = monotonic();
    const failure = await outcome(compact(revision));
    if (failure === null || failure === errors.compacted) {
      const took = goDuration(monotonic() - startedMs);
      log.info(`completed auto ${mode} compaction`, { ...known, took });
      this.#schedule.succeeded(monotonic(), revision);
      return;
    }
    log.warn(`failed auto ${mode} compaction`, {
      ...known,
      'retry-interval': goDuration(intervalMs),
      error: failure.message,
    });
  }
}

async function outcome(compaction: Promise<unknown>): Promise<EtcdError | null> {
  try {
    await compaction;
    return null;
  } catch (error) {
    if (error instanceof EtcdError) return error;
    throw error;
  }
}
