/** Groups the bad results by the change that may cure them, and plans the runs that test it. */

import { valueAt } from '../config/directory.ts';
import { namesOf, type Settings } from '../config/options.ts';
import { formatSites } from '../config/sites.ts';
import type { Options } from '../scenario/scenario.ts';
import { failuresOf } from './failures.ts';
import { type Remedy, remediesFor } from './remedies.ts';
import type { Job } from './runner.ts';
import { type Trial, unfinished } from './trial.ts';

export interface Advice {
  readonly diff: string;
  readonly prices: readonly string[];
  /** The failures that had a bad result, run with the change. */
  readonly reruns: Trial[];
  /** Other failures, run with the change to measure its price. */
  readonly priceRuns: Trial[];
  /** Where the unchanged file already loses writes or has two primaries. */
  readonly unsafeBefore: readonly string[];
}

const unsafeIn = ({ name, checks }: Trial): string[] =>
  checks
    .filter(({ text, status }) => status === 'failed' && /no-lost-writes|one-primary/.test(text))
    .map(({ text }) => `${name}: ${text}`);

/** The failures that passed with the change, if its price was measured and is not a new risk. */
export function curedBy({ reruns, priceRuns, unsafeBefore }: Advice): string[] {
  const isOpen = ({ status, wasTooBusy, checks }: Trial): boolean =>
    status === 'error' || wasTooBusy || checks.some((check) => check.status === 'unknown');
  if (priceRuns.some(isOpen)) return [];
  if (priceRuns.flatMap(unsafeIn).some((risk) => !unsafeBefore.includes(risk))) return [];
  return reruns.filter(({ status }) => status === 'passed').map(({ name }) => name);
}

/** The jobs fill in the runs of the advice. */
export function planAdvice(trials: readonly Trial[], file: Settings, base: Options) {
  const groups = new Map<string, { remedies: Remedy[]; bad: string[] }>();
  for (const trial of trials) {
    const remedies = [...remediesFor(trial, file, namesOf(base))];
    if (remedies.length === 0) continue;
    const key = JSON.stringify(remedies);
    groups.set(key, { remedies, bad: [...(groups.get(key)?.bad ?? []), trial.name] });
  }
  const jobs: Job[] = [];
  const advice = [...groups.values()].map(({ remedies, bad }, i): Advice => {
    const overrides = treeOf(remedies.flatMap(({ set }) => Object.entries(set)));
    const sites = remedies.find((remedy) => remedy.sites)?.sites;
    const options = { ...base, overrides, ...(sites && { sites, members: 3 }) };
    const [reruns, priceRuns]: [Trial[], Trial[]] = [[], []];
    for (const failure of failuresOf(namesOf(options), true)) {
      const isBad = bad.includes(failure.name);
      if (!isBad && !remedies.some(({ shownBy }) => shownBy === failure.name)) continue;
      const label = `${failure.name} with change ${i + 1}`;
      jobs.push(jobFor(isBad ? reruns : priceRuns, { options, failure, label }));
    }
    const layout = sites
      ? [`- --sites ${formatSites(namesOf(base).sites)}`, `+ --sites ${sites}`]
      : [];
    const diff = [...diffOf(file, overrides), ...layout].join('\n');
    const prices = [...new Set(remedies.map(({ price }) => price))];
    return { diff, prices, reruns, priceRuns, unsafeBefore: trials.flatMap(unsafeIn) };
  });
  return { advice, jobs };
}

/** Appends an error to `results`, which the job replaces with its result. */
export function jobFor(results: Trial[], job: Omit<Job, 'onResult'>): Job {
  const index = results.push(unfinished(job.failure, 'it has not run', '')) - 1;
  return { ...job, onResult: (trial) => void results.splice(index, 1, trial) };
}

function treeOf(values: readonly [path: string, value: unknown][]): Settings {
  const tree: Record<string, unknown> = {};
  for (const [path, value] of values) {
    const keys = path.split('.');
    let section = tree;
    for (const [i, key] of keys.entries()) {
      section[key] ??= i === keys.length - 1 ? value : {};
      section = Object(section[key]);
    }
  }
  return tree;
}

/** The only context is the enclosing keys, since other lines of the file may hold passwords. */
function diffOf(before: unknown, after: Settings, indent = ' '): string[] {
  return Object.entries(after).flatMap(([key, value]) => {
    const old = valueAt(before, key);
    if (typeof value === 'object') {
      const head = `${old === undefined ? '+' : ' '}${indent}${key}:`;
      return [head, ...diffOf(old, Object(value), `${indent}  `)];
    }
    return [
      ...(old === undefined ? [] : [`-${indent}${key}: ${old}`]),
      `+${indent}${key}: ${value}`,
    ];
  });
}
