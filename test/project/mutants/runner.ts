// Runs chosen tests on the instrumented code. Vitest stays loaded and keeps what it has compiled,
// but each run gets a new process, so that no mutant can affect the next.

import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, relative } from 'node:path';
import { BaseSequencer, createVitest, type TestSpecification, type Vitest } from 'vitest/node';
import type { Population } from './population.ts';

const WATCH_MS = 100;
const START_MS_MAX = 90_000;

/** What `probe.ts` is told. */
export interface Job {
  /** The index of a mutant, or -1. */
  readonly active: number;
  readonly mutantCount: number;
  readonly isBaseline: boolean;
  readonly journal: string;
}

/** What `probe.ts` writes when a test begins or ends. */
export interface Note {
  readonly pid: number;
  readonly test: string | null;
  readonly ms: number;
  readonly cpuMs: number;
  /** The mutants that were reached since the previous note. */
  readonly reached: readonly number[];
}

export interface Step {
  readonly file: string;
  /** Vitest's IDs of the tests to run. The default is all. */
  readonly tests?: readonly string[];
}

export type Outcome =
  | { readonly kind: 'passed'; readonly notes: readonly Note[] }
  | { readonly kind: 'failed' | 'timeout'; readonly step: Step; readonly reason: string };

export interface RunOptions {
  /** The index of the mutant to switch on. The default is none. */
  readonly active?: number;
  readonly isBaseline?: boolean;
  /** How long a test may take or, for null, what happens between two tests. */
  limitMs(test: string | null): number;
}

class InGivenOrder extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    return files;
  }
}

export class Runner {
  readonly #root: string;
  readonly #setupFiles: string[];
  readonly #population: Population;
  readonly #folder = mkdtempSync(join(tmpdir(), 'mutants-'));
  #vitest: Vitest | null = null;

  /** @param setupFiles absolute paths, the first of which is that of `probe.ts` */
  constructor(root: string, setupFiles: string[], population: Population) {
    this.#root = root;
    this.#setupFiles = setupFiles;
    this.#population = population;
  }

  async #load(): Promise<Vitest> {
    const [root, population, folder] = [this.#root, this.#population, this.#folder];
    const load = (id: string) => population.instrumented[relative(root, id)];
    const vitest = await createVitest(
      'test',
      {
        root,
        config: false,
        watch: false,
        cache: false,
        fsModuleCache: true,
        fsModuleCachePath: `${population.path}.modules`,
        reporters: [{}],
        isolate: false,
        maxWorkers: 1,
        bail: 1,
        execArgv: ['--max-old-space-size=2048'],
        // A process that is killed leaves its files behind.
        env: { MUTANT_JOB: join(folder, 'job'), TMPDIR: folder },
        setupFiles: this.#setupFiles,
        sequence: { setupFiles: 'list', sequencer: InGivenOrder },
        // Vitest's timeouts would turn a busy machine into a failed test.
        testTimeout: 0,
        hookTimeout: 0,
        expect: { poll: { timeout: 3_600_000, interval: 50 } },
      },
      { plugins: [{ name: 'mutants', enforce: 'pre', load }] },
    );
    await vitest.standalone();
    return vitest;
  }

  /** Runs the steps in order, until a test fails or exceeds its limit. */
  async run(steps: readonly Step[], options: RunOptions): Promise<Outcome> {
    const { active = -1, isBaseline = false, limitMs } = options;
    const journal = join(this.#folder, 'journal');
    const job: Job = { active, isBaseline, journal, mutantCount: this.#population.mutants.length };
    writeFileSync(join(this.#folder, 'job'), JSON.stringify(job));
    writeFileSync(journal, '');
    const vitest = this.#vitest ?? (await this.#load());
    const project = vitest.getRootProject();
    const pathOf = (step: Step) => join(project.config.root, step.file);
    const specifications = steps.map((step) =>
      project.createSpecification(pathOf(step), step.tests && { testIds: [...step.tests] }),
    );
    vitest.state.clearErrors();
    vitest.state.filesMap.clear();
    const watchdog = watch(journal, limitMs);
    this.#vitest = vitest;
    const { testModules, unhandledErrors } = await Promise.race([
      vitest.runTestSpecifications(specifications),
      watchdog.neverStarted,
    ]).finally(watchdog.stop);
    // After its process has crashed, Vitest may never start another.
    if (unhandledErrors.length > 0) await this.#unload();

    const notes = notesIn(journal);
    for (const step of steps) {
      const module = testModules.find(({ moduleId }) => moduleId === pathOf(step));
      if (module?.state() === 'passed') continue;
      const [test] = module?.children.allTests('failed') ?? [];
      if (test !== undefined) {
        const reason = `${test.fullName}: ${test.result().errors?.[0]?.message}`;
        return { kind: 'failed', step, reason };
      }
      if (watchdog.hasKilled()) return { kind: 'timeout', step, reason: 'no end in time' };
      const suites = module === undefined ? [] : [module, ...module.children.allSuites()];
      const [error] = [...suites.flatMap((suite) => suite.errors()), ...unhandledErrors];
      if (error !== undefined) return { kind: 'failed', step, reason: messageOf(error) };
      if (module?.state() !== 'skipped') throw new Error(`${step.file} did not run`);
    }
    const [error] = unhandledErrors as { VITEST_TEST_PATH?: string }[];
    if (error === undefined) return { kind: 'passed', notes };
    const step = steps.find((step) => pathOf(step) === error.VITEST_TEST_PATH) ?? steps.at(-1);
    if (step === undefined) throw new Error(messageOf(error));
    return { kind: 'failed', step, reason: messageOf(error) };
  }

  async #unload(): Promise<void> {
    await this.#vitest?.close();
    this.#vitest = null;
  }

  async close(): Promise<void> {
    await this.#unload();
    rmSync(this.#folder, { recursive: true, force: true });
  }
}

function messageOf(error: unknown): string {
  return String((error as { message?: string }).message ?? error);
}

function notesIn(journal: string): Note[] {
  // What follows the last newline is still being written.
  const lines = readFileSync(journal, 'utf8').split('\n').slice(0, -1);
  return lines.map((line) => JSON.parse(line));
}

/** Kills the process that writes the journal once it has spent too long on one note. */
function watch(journal: string, limitMs: RunOptions['limitMs']) {
  let hasKilled = false;
  let seen = { count: 0, sinceMs: 0 };
  const timer = setInterval(() => {
    const notes = notesIn(journal);
    const last = notes.at(-1);
    const nowMs = last === undefined || hasKilled ? null : ownTimeMs(last.pid);
    if (last === undefined || nowMs === null) return;
    if (notes.length !== seen.count) seen = { count: notes.length, sinceMs: nowMs };
    if (nowMs - seen.sinceMs < limitMs(last.test)) return;
    hasKilled = true;
    process.kill(last.pid, 'SIGKILL');
  }, WATCH_MS);
  let startTimer: NodeJS.Timeout;
  const neverStarted = new Promise<never>((_, reject) => {
    startTimer = setTimeout(() => {
      if (notesIn(journal).length === 0) reject(new Error('Vitest has not started any test file'));
    }, START_MS_MAX);
  });
  const stop = () => {
    clearInterval(timer);
    clearTimeout(startTimer);
  };
  return { stop, neverStarted, hasKilled: () => hasKilled };
}

/** A clock that, on Linux, stands still while the process waits for a CPU. Null if it has ended. */
function ownTimeMs(pid: number): number | null {
  try {
    process.kill(pid, 0);
  } catch {
    return null;
  }
  try {
    const [, waitedNs] = readFileSync(`/proc/${pid}/schedstat`, 'utf8').split(' ');
    return performance.now() - Number(waitedNs) / 1e6;
  } catch {
    return performance.now();
  }
}
