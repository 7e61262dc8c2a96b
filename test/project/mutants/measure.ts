// Judges a sample of mutants and counts the verdicts. Each result is cached under a hash of the files
// that it depends on, so a measurement that was stopped continues where it was.

import { existsSync, readFileSync } from 'node:fs';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { CACHE, cached } from '../../support/cache.mjs';
import { type Baseline, baselineOf, judge, type Verdict } from './judge.ts';
import { digest, type Mutant, populationOf } from './population.ts';
import { Runner } from './runner.ts';

/** The share of the mutants that change behaviour that the tests must catch. */
const TARGET = 0.95;
const EQUIVALENT: Verdict = { kind: 'equivalent', detail: '' };

export interface Measurement {
  readonly root: string;
  /** The files to mutate, the test files, and the other files that tests load; all from `root`. */
  readonly sources: readonly string[];
  readonly tests: readonly string[];
  readonly others: readonly string[];
  /** Absolute paths, the first of which is that of `probe.ts`. */
  readonly setupFiles: string[];
  /** The IDs of the mutants that do not change behaviour. They are not run. */
  readonly equivalents: ReadonlySet<string>;
  /** The CPU time of the tests that one mutant meets at most. */
  readonly budgetMs: number;
  /** The time of `performance.now()` after which no more work begins. */
  readonly deadlineMs: number;
  choose(mutants: readonly Mutant[]): Mutant[];
  print(line: string): void;
}

class OutOfTime extends Error {}

/** @returns the exit code: 0 if the target is met, 1 if not, and 75 if time ran out */
export async function measure(options: Measurement): Promise<number> {
  const { root, sources, tests, others, budgetMs, print } = options;
  const read = (file: string) => readFileSync(join(root, file), 'utf8');
  const population = await populationOf(new Map(sources.map((file) => [file, read(file)])));
  const chosen = options.choose(population.mutants);
  print(`${chosen.length} of ${population.mutants.length} mutants, ${tests.length} test files`);
  const code = digest([...sources, ...others].map(read));
  const keys = new Map(tests.map((file) => [file, digest(code, file, read(file))]));

  async function remembered<T>(key: string, compute: () => Promise<T>): Promise<T> {
    const name = `etcd-node-mutants/${key}.json`;
    if (performance.now() > options.deadlineMs && !existsSync(join(CACHE, name))) {
      throw new OutOfTime();
    }
    const path = await cached(name, async (to) => writeFile(to, JSON.stringify(await compute())));
    return JSON.parse(await readFile(path, 'utf8'));
  }

  const runner = new Runner(root, options.setupFiles, population);
  try {
    const baselines: Baseline[] = [];
    for (const [file, key] of keys) {
      baselines.push(await remembered(`baseline-${key}`, () => baselineOf(runner, file)));
    }
    const counts = { caught: 0, timeout: 0, survived: 0, 'not reached': 0, equivalent: 0 };
    for (const mutant of chosen) {
      const key = `verdict-${digest([...keys], budgetMs, mutant.id)}`;
      const verdict = options.equivalents.has(mutant.id)
        ? EQUIVALENT
        : await remembered(key, () => judge(runner, baselines, mutant, budgetMs));
      counts[verdict.kind]++;
      print(describe(mutant, verdict));
    }
    const noticed = counts.caught + counts.timeout;
    const changing = chosen.length - counts.equivalent;
    print(
      Object.entries(counts)
        .map(([kind, count]) => `${kind}: ${count}`)
        .join(', '),
    );
    print(`The tests notice ${noticed} of the ${changing} mutants that change behaviour.`);
    return noticed >= TARGET * changing ? 0 : 1;
  } catch (error) {
    if (!(error instanceof OutOfTime)) throw error;
    print('Not finished. The same command continues from here.');
    return 75;
  } finally {
    await runner.close();
  }
}

function describe({ id, file, line, from, to }: Mutant, { kind, detail }: Verdict): string {
  const cut = (text: string, length: number) => text.replace(/\s+/g, ' ').slice(0, length);
  const change = `${cut(from, 70)} -> ${cut(to, 70)}`;
  return `${kind.padEnd(11)} ${id} ${file}:${line} ${change} | ${cut(detail, 200)}`;
}
