// Learns from the unmutated code which tests reach which mutants, and judges a mutant by those tests.

import { basename, dirname } from 'node:path';
import type { Mutant } from './population.ts';
import type { Runner, Step } from './runner.ts';

export const SEEDS = 'test/project/mutants/seeds.ts';
const SEEDS_SHARE = 1 / 4;
const BASELINE_MS_MAX = 300_000;
/** Mutants are numbered in the order of the source, so this is about 20 lines. */
const NEARBY = 30;
/** What loading a test file costs, roughly. */
const LOAD_MS = 300;
/** A test has timed out after this long plus `SLOWDOWN_MAX` times its usual CPU time. */
const GRACE_MS = 3000;
const SLOWDOWN_MAX = 5;

interface Period {
  readonly cpuMs: number;
  readonly ms: number;
  readonly reached: readonly number[];
}

/** What a test file did on the unmutated code. */
export interface Baseline {
  readonly file: string;
  readonly tests: Readonly<Record<string, Period>>;
  /** The mutants that it reaches outside its tests: in imports, `describe` and `beforeAll`. */
  readonly shared: readonly number[];
}

export interface Verdict {
  readonly kind: 'caught' | 'timeout' | 'survived' | 'not reached' | 'equivalent';
  readonly detail: string;
}

/** @throws if a test fails, because it would seem to catch every mutant */
export async function baselineOf(runner: Runner, file: string): Promise<Baseline> {
  const outcome = await runner.run([{ file }], {
    isBaseline: true,
    limitMs: () => BASELINE_MS_MAX,
  });
  if (outcome.kind !== 'passed') {
    throw new Error(`${file} fails without a mutant: ${outcome.reason}`);
  }
  const tests: Record<string, Period> = {};
  const shared = new Set<number>();
  for (const [i, { reached, cpuMs, ms }] of outcome.notes.entries()) {
    const start = outcome.notes[i - 1];
    if (start?.test) tests[start.test] = { reached, cpuMs: cpuMs - start.cpuMs, ms: ms - start.ms };
    else for (const index of reached) shared.add(index);
  }
  return { file, tests, shared: [...shared] };
}

/**
 * Runs the tests that reach the mutant, until one fails. A failure counts only if the same tests
 * then pass without the mutant, within half the time limit.
 */
export async function judge(
  runner: Runner,
  baselines: readonly Baseline[],
  mutant: Mutant,
  budgetMs: number,
): Promise<Verdict> {
  const { steps, detail } = plan(baselines, mutant, budgetMs);
  if (steps.length === 0) return { kind: 'not reached', detail: '' };
  const usual = new Map(baselines.flatMap(({ tests }) => Object.entries(tests)));
  const limitMs = (test: string | null) => {
    const period = usual.get(test ?? '');
    if (period === undefined) return 10 * GRACE_MS;
    return GRACE_MS + SLOWDOWN_MAX * period.cpuMs + 2 * period.ms;
  };
  let left = steps;
  const unreliable: string[] = [];
  while (left.length > 0) {
    const outcome = await runner.run(left, { active: mutant.index, limitMs });
    if (outcome.kind === 'passed') break;
    const { step, kind, reason } = outcome;
    const control = await runner.run([step], { limitMs: (test) => limitMs(test) / 2 });
    if (control.kind === 'passed') {
      return { kind: kind === 'failed' ? 'caught' : kind, detail: `${step.file}: ${reason}` };
    }
    unreliable.push(`; ${step.file} failed without it too`);
    left = left.slice(left.indexOf(step) + 1);
  }
  return { kind: 'survived', detail: detail + unreliable.join('') };
}

/**
 * Chooses among the tests that reach the mutant, within the budget: the cheapest first, with a
 * preference for those beside its file. The simulator's seeds come last, with a share of their own.
 */
function plan(baselines: readonly Baseline[], mutant: Mutant, budgetMs: number) {
  const distance = (file: string) => {
    if (dirname(file) !== dirname(mutant.file)) return 10;
    return basename(file).startsWith(basename(mutant.file, '.ts')) ? 1 : 3;
  };
  const candidates = baselines
    .flatMap(({ file, tests, shared }) => {
      const isShared = shared.includes(mutant.index);
      return Object.entries(tests)
        .filter(([, { reached }]) => isShared || reached.includes(mutant.index))
        .map(([test, period]) => ({
          file,
          test,
          ...period,
          rank: (period.cpuMs + 20) * distance(file),
        }));
    })
    .sort((a, b) => a.rank - b.rank);
  // Hundreds of tests may take the same path, so those that add another nearby branch go first.
  const visits = new Map<number, number>();
  for (const candidate of candidates) {
    const nearby = candidate.reached.filter((index) => Math.abs(index - mutant.index) <= NEARBY);
    for (const index of nearby) visits.set(index, (visits.get(index) ?? 0) + 1);
    if (nearby.some((index) => (visits.get(index) ?? 0) <= 3)) candidate.rank /= 10;
  }
  candidates.sort((a, b) => a.rank - b.rank);
  const chosen = new Map<string, string[]>();
  let count = 0;
  for (const isSeed of [false, true]) {
    let leftMs = budgetMs * (isSeed ? SEEDS_SHARE : 1 - SEEDS_SHARE);
    for (const { file, test, cpuMs } of candidates) {
      if (leftMs <= 0 || (file === SEEDS) !== isSeed) continue;
      leftMs -= cpuMs + (chosen.has(file) ? 0 : LOAD_MS);
      chosen.set(file, [...(chosen.get(file) ?? []), test]);
      count++;
    }
  }
  const steps: Step[] = [...chosen].map(([file, tests]) => ({ file, tests }));
  return { steps, detail: `passed ${count} of the ${candidates.length} tests that reach it` };
}
