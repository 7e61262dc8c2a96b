/** Distributes failures over labs, which run in parallel while CPU and memory allow. */

import { isDeepStrictEqual } from 'node:util';
import { errorMessage } from '../../../base/errors.ts';
import type { Blueprint } from '../../sandbox/build.ts';
import { labelOf } from '../../scenario/result.ts';
import type { Options } from '../../scenario/scenario.ts';
import { type Surroundings, withLab } from '../../scenario/temporary.ts';
import type { Reading } from '../classes.ts';
import { NotFormed } from '../sandboxed/formation.ts';
import { withSandbox } from '../sandboxed/sandboxed.ts';
import type { Failure } from './failures.ts';
import { type Demands, failedInLab } from './findings.ts';
import { hasRoom } from './strain.ts';
import { failedAt, runTrial, type Trial, type TrialRunner, unfinished } from './trial.ts';

export interface Job {
  /** Jobs with the same `options` object can share a lab. */
  readonly options: Options;
  /** The plan of the sandbox. Undefined if no sandbox is used. */
  readonly blueprint: Blueprint | undefined;
  readonly demands: Demands;
  readonly failure: Failure;
  readonly label: string;
  readonly onResult: (trial: Trial) => void;
}

interface Setup extends Omit<Surroundings, 'logPrefix'> {
  /** The path of the results, without an extension. */
  readonly base: string;
  readonly parallel: number;
  /** The estimated duration of one failure's run. */
  readonly trialMs: number;
}

const PROGRESS_MS = 30_000;
const BUSY_RUNS_MAX = 2;
const GAVE_UP = 'the check stopped, because the machine is too busy for even one lab';

/**
 * Whether a check failed in the `first` run but not in its retry, `second`. Safety: a retry must
 * not hide lost rows or a second primary that the first run found.
 */
export const hidesFailure = (second: Trial, first: Trial): boolean =>
  first.checks.some(({ text }) => failedInLab(first, text) && !failedInLab(second, text));

/**
 * Whether the lab can be reused. It cannot if a deposed primary took the leader key back, which may
 * leave Patroni's other keys wrong.
 */
export function hasRecovered({ verdict, record }: Trial): boolean {
  const primaries = record?.roles.filter(({ role }) => role === 'primary').map(({ node }) => node);
  if (new Set(primaries).size > 1 && verdict?.primary === primaries?.[0]) return false;
  return verdict?.isWritable === true && isDeepStrictEqual(verdict.notRejoined, []);
}

export class Runner {
  readonly #setup: Setup;
  readonly #labs = new Set<Promise<void>>();
  /** When each running job was taken from the queue. */
  readonly #running = new Map<Job, number>();
  /** The jobs that are retried because the machine was too busy, each with its first result. */
  readonly #retried = new Map<Job, Trial>();
  /** The options with which a lab has started. */
  readonly #proven = new Set<Options>();
  #queue: Job[] = [];
  #total = 0;
  #labsStarted = 0;
  /** The number of consecutive runs for which the machine was too busy even with a single lab. */
  #busyRuns = 0;
  #labsMax: number;

  constructor(setup: Setup) {
    this.#setup = setup;
    this.#labsMax = setup.parallel;
  }

  get hasGivenUp(): boolean {
    return this.#busyRuns >= BUSY_RUNS_MAX;
  }

  /** Resolves when each job has had its result and all labs have stopped. */
  async run(jobs: readonly Job[], onRefusal?: (refusal: Reading) => void): Promise<void> {
    const { signal } = this.#setup;
    this.#queue = [...jobs];
    this.#total = jobs.length;
    const labels = () => [...this.#running.keys()].map(({ label }) => label).join(', ');
    const timer = setInterval(() => this.#say(`running ${labels() || 'the cleanup'}`), PROGRESS_MS);
    while (!signal.aborted && this.#queue.length + this.#labs.size > 0) {
      if (this.#queue.length === 0 || this.#labs.size >= this.#labsMax) {
        await Promise.race(this.#labs);
      } else if (this.#labs.size === 0 || (await hasRoom(signal))) {
        const lab: Promise<void> = this.#runLab(onRefusal).finally(() => this.#labs.delete(lab));
        this.#labs.add(lab);
      }
    }
    await Promise.all(this.#labs);
    clearInterval(timer);
    signal.throwIfAborted();
  }

  /**
   * Starts a lab, and reuses it for queued jobs as long as its cluster recovers after each job.
   * Starting a new lab takes more CPU time than running a job.
   */
  async #runLab(onRefusal?: (refusal: Reading) => void): Promise<void> {
    const { base, tmp, signal } = this.#setup;
    const isUnserved = ({ options }: Job): boolean =>
      !this.#running.keys().some((other) => other.options === options);
    let job = this.#take(isUnserved) ?? this.#take(() => true);
    if (job === undefined) return;
    const { options, blueprint } = job;
    const logPrefix = `${base}.lab${++this.#labsStarted}.`;
    const logs = `${logPrefix}*.log`;
    const work = async (run: TrialRunner, refusals: readonly Reading[] = []): Promise<void> => {
      for (const one of refusals) onRefusal?.(one);
      this.#proven.add(options);
      while (job !== undefined) {
        const labsBefore = this.#labs.size;
        const startedBefore = this.#labsStarted;
        const { trial, isFirstLeader, losesDcs } = await run(job.failure, job.demands, logs);
        const fits = (next: Job): boolean =>
          next.options === options && (!next.failure.needsFirstLeader || isFirstLeader);
        if (!trial.wasTooBusy) this.#busyRuns = 0;
        else if (labsBefore <= 1 && startedBefore === this.#labsStarted) this.#busyRuns++;
        this.#finish(job, trial);
        const isUsable = hasRecovered(trial) && !losesDcs && this.#labs.size <= this.#labsMax;
        job = isUsable ? this.#take(fits) : undefined;
      }
    };
    this.#say(`starting a lab for ${job.label}`);
    try {
      const around = { logPrefix, tmp, print: () => undefined, signal };
      if (blueprint !== undefined) await withSandbox(options, blueprint, around, work);
      else await withLab(options, around, (session) => work(runTrial.bind(null, session)));
    } catch (error) {
      if (job === undefined) this.#say(`cannot clean up a lab: ${errorMessage(error)}`);
      // If no lab has ever started with these options, fail the other jobs that use them too.
      const isDoomed = (next: Job) => next.options === options && !this.#proven.has(options);
      const isOfFiles = error instanceof NotFormed && !this.#proven.has(options);
      const failed =
        isOfFiles && failedAt('cluster-forms', `the cluster did not form: ${error.message}`);
      for (; job !== undefined; job = this.#take(isDoomed)) {
        this.#finish(job, { ...unfinished(job.failure, errorMessage(error), logs), ...failed });
      }
    }
  }

  #take(fits: (job: Job) => boolean): Job | undefined {
    const job = this.#queue.find(fits);
    this.#queue = this.#queue.filter((other) => other !== job);
    if (job !== undefined) this.#running.set(job, performance.now());
    return job;
  }

  #finish(job: Job, trial: Trial): void {
    this.#running.delete(job);
    const first = this.#retried.get(job);
    const result = first !== undefined && hidesFailure(trial, first) ? first : trial;
    job.onResult(result);
    if (trial.wasTooBusy) this.#labsMax = Math.min(this.#labsMax, Math.ceil(this.#labs.size / 2));
    if (this.hasGivenUp) {
      for (const rest of this.#queue.splice(0).filter((one) => !this.#retried.has(one))) {
        rest.onResult(unfinished(rest.failure, GAVE_UP, ''));
      }
      this.#say(GAVE_UP);
    } else if (trial.wasTooBusy && first === undefined) {
      this.#retried.set(job, trial);
      this.#queue.push(job);
      this.#say(`the machine was too busy for ${job.label}, which runs once more`);
    } else this.#say(`${labelOf(result)} ${job.label}`);
  }

  #say(text: string): void {
    const { trialMs, print, signal } = this.#setup;
    if (signal.aborted) return;
    const rests = [...this.#running.values()].map((startMs) =>
      Math.max(startMs + trialMs - performance.now(), trialMs / 10),
    );
    const workMs = rests.reduce((sum, ms) => sum + ms, this.#queue.length * trialMs);
    const done = this.#total - this.#queue.length - rests.length;
    const labs = done === 0 ? this.#labsMax : Math.max(this.#labs.size, 1);
    const minutes = Math.ceil(Math.max(workMs / labs, ...rests) / 60_000);
    print(`[${done}/${this.#total}${minutes > 0 ? `, about ${minutes} min left` : ''}] ${text}\n`);
  }
}
