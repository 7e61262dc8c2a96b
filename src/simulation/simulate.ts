/** Deterministic simulation of the user's workers against a cluster, over many seeds. */

import { createHash } from 'node:crypto';
import { inspect, types } from 'node:util';
import { Escape } from './escapes.ts';
import { planOf, type SimulationFault, type SimulationOptions } from './options.ts';
import { type Outcome, Run } from './run.ts';

const LINES_SHOWN = 25;

export interface SimulationResult {
  /** How many seeds ran. All of them passed. */
  readonly seeds: number;
  /** Simulated time, over all seeds. */
  readonly simulatedMs: number;
  /** How often each enabled fault was injected. Zero means that it was not tested. */
  readonly faults: Readonly<Partial<Record<SimulationFault, number>>>;
  /** A hash of the events of all seeds. Equal hashes mean identical runs. */
  readonly traceHash: string;
  /** The last seed's faults, elections, calls and `log` lines; at least the last 4 000. */
  readonly timeline: readonly string[];
}

/** A seed failed. The message has a short timeline, and `cause` is the original error. */
export class SimulationError extends Error {
  override readonly name = 'SimulationError';
  readonly seed: number;
  /** The run depends on something other than its seed, so it may not replay. */
  readonly isNondeterministic: boolean;
  /** Faults, elections, calls and `log` lines; at least the last 4 000. */
  readonly timeline: readonly string[];

  constructor(seed: number, failure: Error, short: readonly string[], timeline: readonly string[]) {
    const isNondeterministic = failure instanceof Escape;
    const cause = 'cause' in failure ? failure.cause : failure;
    const detail =
      types.isNativeError(cause) || cause instanceof Error ? cause.message : inspect(cause);
    const reason = cause === failure ? detail : `${failure.message}: ${detail}`;
    const title = `seed ${seed}${isNondeterministic ? ' is nondeterministic' : ''}: ${reason}`;
    const replay = isNondeterministic ? [] : ['', `Replay it with the option { seed: ${seed} }.`];
    super([title.trimEnd(), '', ...short, ...replay].join('\n'), { cause });
    this.seed = seed;
    this.isNondeterministic = isNondeterministic;
    this.timeline = timeline;
    // Test runners print enumerable properties, and this one has thousands of lines.
    Object.defineProperty(this, 'timeline', { enumerable: false });
  }
}

/**
 * Runs `workers` against a cluster on simulated time, network and disks, once per seed, while
 * faults are injected. Rejects with a `SimulationError` at the first seed that fails. The first
 * seed and a failing seed run twice, to verify that they replay exactly.
 */
export async function simulate<State = undefined>(
  options: SimulationOptions<State>,
): Promise<SimulationResult> {
  const plan = planOf(options);
  const faults: Partial<Record<SimulationFault, number>> = {};
  const hash = createHash('sha256');
  let simulatedMs = 0;
  for (let seed = plan.seed; ; seed++) {
    const outcome = await new Run(plan, seed, false).play();
    if (seed === plan.seed || outcome.failure !== null) {
      const failure = failureOf(outcome, await new Run(plan, seed, true).play());
      if (failure !== null) {
        throw new SimulationError(seed, failure, shortTimeline(outcome), timelineOf(outcome));
      }
    }
    simulatedMs += outcome.simulatedMs;
    hash.update(outcome.trace.hash);
    for (const kind of plan.faults) {
      faults[kind] = (faults[kind] ?? 0) + (outcome.trace.counts.get(kind) ?? 0);
    }
    if (seed === plan.seed + plan.seeds - 1) {
      const traceHash = hash.digest('hex').slice(0, 16);
      return { seeds: plan.seeds, simulatedMs, faults, traceHash, timeline: timelineOf(outcome) };
    }
  }
}

function failureOf(first: Outcome, replay: Outcome): Error | null {
  if (replay.failure instanceof Escape) return replay.failure;
  if (first.failure instanceof Escape) return first.failure;
  const isSame =
    first.trace.hash === replay.trace.hash && first.failure?.message === replay.failure?.message;
  if (isSame) return first.failure;
  const replayed = timelineOf(replay);
  const line = timelineOf(first).find((text, i) => text !== replayed[i]);
  const failure = first.failure ?? replay.failure;
  const text =
    `two runs differ${line === undefined ? '' : ` at "${line.trim()}"`}; ` +
    'look for state that is not created in setup, or for real time, randomness or I/O';
  if (failure === null) return new Escape(text);
  return new Escape(`${text}. One run failed`, { cause: failure.cause ?? failure });
}

function timelineOf({ trace }: Outcome, withRoutine = true): string[] {
  return trace.notes
    .filter(({ isRoutine }) => withRoutine || !isRoutine)
    .map(({ atMs, text }) => `${(atMs / 1000).toFixed(3).padStart(9)} s  ${text}`);
}

function shortTimeline(outcome: Outcome): string[] {
  const lines = timelineOf(outcome, false);
  if (lines.length <= LINES_SHOWN) return lines;
  return ['(earlier events are in error.timeline)', ...lines.slice(-LINES_SHOWN)];
}
