/** Combines the remedies for all bad results into one change, and plans the runs that test it. */

import { valueAt } from '../../config/directory.ts';
import { namesOf, type Settings } from '../../config/options.ts';
import { formatSites } from '../../config/sites.ts';
import { nested, patched } from '../../config/user-config.ts';
import type { Check } from '../../scenario/result.ts';
import { type ClusterFiles, DCS } from '../files/cluster-files.ts';
import { failuresFor, jobsFor, planned, type Subject } from '../plan.ts';
import type { Job } from '../trials/runner.ts';
import type { Trial } from '../trials/trial.ts';
import { type Remedy, remediesFor, type Terms } from './remedies.ts';

export interface Advice {
  readonly diff: string;
  readonly prices: readonly string[];
  /** What each part of the change needs and costs. */
  readonly parts: readonly (Terms & { readonly change: string })[];
  /** It makes the dynamic part of the change in a running cluster. Null if there is none. */
  readonly command: string | null;
  /** The changed copies of the user's files. */
  readonly files: { readonly original: string; readonly changed: string }[];
  /** The failures that had a bad result, run with the change. */
  readonly reruns: Trial[];
  /** The other failures, run with the change to measure its price. */
  readonly priceRuns: Trial[];
  /** Where the unchanged file already loses writes or has two primaries. */
  readonly unsafeBefore: readonly string[];
}

/** A change answers for what the lab ran, and not for the findings by reading. */
const inLab = ({ status, labStatus }: Check): Check['status'] => labStatus ?? status;

const unsafeIn = ({ name, checks }: Trial): string[] =>
  checks
    .filter((check) => inLab(check) === 'failed' && /no-lost-writes|one-primary/.test(check.text))
    .map(({ text }) => `${name}: ${text}`);

/** The failures that passed with the change, if its price was measured and is not a new risk. */
export function curedBy({ reruns, priceRuns, unsafeBefore }: Advice): string[] {
  const isOpen = ({ error, verdict, wasTooBusy, checks }: Trial): boolean =>
    error !== null ||
    verdict === null ||
    wasTooBusy ||
    checks.some((check) => inLab(check) === 'unknown');
  if (priceRuns.some(isOpen)) return [];
  const risks = [...reruns, ...priceRuns].flatMap(unsafeIn);
  if (risks.some((risk) => !unsafeBefore.includes(risk))) return [];
  return reruns
    .filter((trial) => !isOpen(trial) && trial.checks.every((check) => inLab(check) === 'passed'))
    .map(({ name }) => name);
}

interface Planned {
  readonly advice: Advice;
  readonly changed: ClusterFiles;
  /** They fill in the runs of the advice. */
  readonly jobs: readonly Job[];
}

/** Null if there is nothing to propose. Without `isPartial`, the change meets every failure. */
export function planAdvice(
  trials: readonly Trial[],
  subject: Subject,
  isPartial = false,
): Planned | null {
  const { cluster, options: base } = subject;
  const file = cluster.merged;
  const names = namesOf(planned(subject).options);
  const all = trials.flatMap((trial) => [...remediesFor(trial, file, names)]);
  const remedies = [...new Map(all.map((remedy) => [describe(remedy), remedy])).values()];
  if (remedies.length === 0) return null;
  const set: Settings = Object.assign({}, ...remedies.map((remedy) => remedy.set));
  const addsNode = remedies.some((remedy) => remedy.addsNode);
  const moved = remedies.find((remedy) => remedy.sites)?.sites;
  const layout = moved ?? formatSites(names.sites);
  const sites = addsNode && layout !== '' ? `${layout},pg3` : moved;
  const options = {
    ...base,
    ...(sites && { sites }),
    ...(moved && { members: 3 }),
    ...(addsNode && { nodes: 3 }),
  };
  const changed = { ...subject, cluster: cluster.changed(set), options, addsNode };

  const wasBad = (name: string): boolean =>
    trials.some(
      (trial) =>
        trial.name === name &&
        (trial.checks.some((check) => inLab(check) === 'failed') ||
          [...remediesFor(trial, file, names)].length > 0),
    );
  const failures = failuresFor(changed).flatMap((failure) => {
    if (!isPartial || trials.some(({ name }) => name === failure.name)) return failure;
    // Without a run to compare with, a rejoin that fails for lack of WAL would look like the price.
    const showsPrice = remedies.some(({ shownBy }) => shownBy === failure.name);
    return showsPrice ? { ...failure, writesWal: false } : [];
  });
  const reruns: Trial[] = [];
  const priceRuns: Trial[] = [];
  const into = (name: string): Trial[] => (wasBad(name) ? reruns : priceRuns);
  const tree = Object.entries(set).map(([path, value]) => nested(path.split('.'), value));
  const diff = [
    ...diffOf(file, tree.reduce(patched, {})),
    ...(addsNode ? ['- --nodes 2', '+ --nodes 3'] : []),
    ...(sites ? [`- --sites ${formatSites(names.sites)}`, `+ --sites ${sites}`] : []),
  ];
  const advice: Advice = {
    diff: diff.join('\n'),
    prices: [...new Set(remedies.map(({ price }) => price))],
    parts: [...new Set(remedies.map(({ price }) => price))].map((one) => partOf(one, remedies)),
    command: commandFor(set),
    files: [],
    reruns,
    priceRuns,
    unsafeBefore: trials.flatMap(unsafeIn),
  };
  const jobs = jobsFor(changed, failures, into, ' with the change');
  return { advice, changed: changed.cluster, jobs };
}

function describe({ set, sites, addsNode }: Remedy): string {
  if (addsNode) return 'a third node';
  if (sites) return 'three sites';
  const short = (path: string): string => path.replace(/.*(dcs|postgresql|parameters)\./, '');
  return Object.entries(set)
    .map(([path, value]) => `${short(path)}: ${value}`)
    .join(', ');
}

/** The remedies that have the same terms form one part. */
function partOf(price: string, remedies: readonly Remedy[]): Advice['parts'][number] {
  const own = remedies.filter((remedy) => remedy.price === price);
  const { precondition = '', verify = '', otherwise = '' } = own[0] ?? {};
  return { change: own.map(describe).join(', '), price, precondition, verify, otherwise };
}

function commandFor(set: Settings): string | null {
  const flags = Object.entries(set)
    .filter(([path]) => path.startsWith(`${DCS}.`))
    .map(([path, value]) => `--set ${path.slice(DCS.length + 1)}=${value}`);
  return flags.length === 0 ? null : `patronictl edit-config ${flags.join(' ')}`;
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
